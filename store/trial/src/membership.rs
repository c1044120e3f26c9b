//! Adds the trial's member to etcd, and removes it.
//!
//! Guarantees: an error is never taken as proof that a change did not happen. Once the member may be a voter, [`leave`] does not
//! return before its removal is committed.

use std::time::Duration;

use fairlead_errors::chain;
use fairlead_etcd_client::pb;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Etcd;
use crate::directory::Record;
use crate::peer::client::Dialer;
use crate::shared::Shared;
use crate::{Console, Error, Settings};

const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// etcd rejects a new member until all voters have been connected for 5 s.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the removal of a learner is tried.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the members may take to apply the removal. Until they have, they count a voter's response toward a quorum.
const LINGER_MAX: Duration = Duration::from_secs(10);
const REMINDER_INTERVAL: Duration = Duration::from_secs(15);

/// A command that removes the trial's member through any other. Before it has an ID, that finds it by its peer URL.
pub(crate) fn removal_command(settings: &Settings, record: &Record) -> String {
    let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    let others = record.client_urls.iter().filter(|url| !settings.endpoints.contains(url));
    let urls = Vec::from_iter(settings.endpoints.iter().chain(others).map(String::as_str));
    let etcdctl = format!("{} --endpoints={}", settings.etcdctl, quoted(&urls.join(",")));
    if let Some(id) = record.member {
        return format!("{etcdctl} member remove {id:x}");
    }
    let pattern = quoted(&format!(", {}, ", record.peer_urls.join(",")));
    format!("id=$({etcdctl} member list | grep -F {pattern} | cut -d, -f1) && {etcdctl} member remove \"$id\"")
}

/// The member that an earlier request of this trial has added.
pub(crate) fn added(record: &Record, listed: &[pb::Member]) -> Option<u64> {
    let has_urls = |it: &pb::Member| record.peer_urls.iter().all(|url| it.peer_ur_ls.contains(url));
    listed.iter().find(|it| it.is_learner && it.name.is_empty() && has_urls(it)).map(|member| member.id)
}

/// Adds the learner, and returns its ID.
pub(crate) async fn join(etcd: &Etcd<'_>, record: &Record) -> Result<u64, Error> {
    let (deadline, mut is_unknown) = (Instant::now() + JOIN_TIMEOUT, false);
    loop {
        let error = match etcd.list(record.cluster).await {
            Ok((listed, client)) => {
                if let Some(id) = added(record, &listed).filter(|_| is_unknown) {
                    return Ok(id);
                }
                if listed.len() != record.peers.len() || listed.iter().any(|it| !record.peers.contains_key(&it.id)) {
                    "the members have changed since they were checked".to_owned()
                } else {
                    match client.member_add(record.peer_urls.clone(), true).await {
                        Ok(pb::MemberAddResponse { member: Some(member), .. }) => return Ok(member.id),
                        Ok(_) => return Err(Error::Unknown("etcd's response to MemberAdd has no member".to_owned())),
                        Err(error) => {
                            is_unknown |= error.is_outcome_unknown();
                            chain(&error)
                        }
                    }
                }
            }
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            return Err(match is_unknown {
                true => Error::Unknown(format!("the learner may have been added: {error}; run the same command again")),
                false => Error::Refused(format!("cannot add the learner: {error}")),
            });
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// One attempt at each member. "Not found" is decided when the request is applied, so it proves the removal too.
pub(crate) async fn remove(etcd: &Etcd<'_>, cluster: u64, id: u64) -> Result<(), String> {
    let mut last = String::new();
    for url in etcd.urls() {
        match etcd.list_at(&url).await {
            Ok((found, _, client)) if found == cluster => match client.member_remove(id).await {
                Err(error) if error.message() != "etcdserver: member not found" => last = chain(&error),
                _ => return Ok(()),
            },
            Ok((found, ..)) => last = format!("{url} belongs to cluster {found:x}, not to {cluster:x}"),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Removes the member while the follower goes on. Returns whether it is gone.
pub(crate) async fn leave(etcd: &Etcd<'_>, dialer: &Dialer, shared: &Shared, console: &dyn Console) -> bool {
    let removing = async {
        let mut remind_at = Instant::now() + Duration::from_secs(6);
        while let Err(error) = remove(etcd, shared.cluster, shared.id).await {
            if Instant::now() >= remind_at {
                remind_at = Instant::now() + REMINDER_INTERVAL;
                let warning = "; it is a voter, so do not kill this process";
                let warning = if shared.promoted.is_cancelled() { warning } else { "" };
                console.show(&format!("still trying to remove member {:x}{warning}: {error}", shared.id));
            }
            sleep(RETRY_PAUSE).await;
            let record = shared.lock().record.clone();
            etcd.learn(&record);
        }
    };
    let giving_up = async {
        timeout(LEAVE_TIMEOUT, console.aborted().cancelled()).await.ok();
        if shared.promoted.is_cancelled() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = shared.removed.cancelled() => {}
        () = removing => {}
        () = giving_up => return false,
    }
    let applied_everywhere = async {
        loop {
            let (lists, peers) = (dialer.survey(shared).await, shared.lock().record.peers.len());
            let is_listed = lists.iter().flat_map(|(_, members)| members).any(|member| member.id == shared.id);
            if !is_listed && (lists.len() == peers || !shared.promoted.is_cancelled()) {
                return;
            }
            sleep(RETRY_PAUSE / 5).await;
        }
    };
    timeout(LINGER_MAX, applied_everywhere).await.ok();
    true
}
