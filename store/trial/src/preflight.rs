//! The checks before a trial joins. They only read.

use std::net::IpAddr;

use fairlead_errors::chain;
use fairlead_etcd_client::pb::alarm_request::AlarmAction;
use fairlead_etcd_client::{kv, pb};
use fairlead_store::base::config::Url;

use crate::Settings;
use crate::cluster::{Etcd, Member, Version, count};
use crate::directory::{Directory, Record};
use crate::peer::client::Dialer;
use crate::report::size;
use crate::shared::FREE_BYTES_MIN;

/// With fewer, the cluster would have no quorum without the trial once that is promoted.
const VOTERS_MIN: usize = 3;
/// Committed entries that a healthy member has yet to apply. etcd rejects writes from 5,000 on.
const BACKLOG_MAX: u64 = 5_000;
/// The snapshot, the state, and room for the engine to rewrite the state.
const DATABASE_COPIES: u64 = 3;

/// A cluster that the trial may join.
pub(crate) struct Plan {
    pub(crate) record: Record,
    /// What the trial will do, for the user.
    pub(crate) description: String,
}

pub(crate) async fn check(
    settings: &Settings,
    etcd: &Etcd<'_>,
    dialer: &Dialer,
    directory: &Directory,
) -> Result<Plan, String> {
    let unhealthy = |cause: String| format!("the cluster is not healthy, or the user is not root: {cause}");
    let mut clusters = Vec::new();
    for url in &settings.endpoints {
        clusters.push(etcd.list_at(url).await.map_err(|error| format!("cannot list the members: {error}"))?.0);
    }
    clusters.dedup();
    let [cluster] = clusters[..] else { return Err("--endpoints must belong to one cluster".to_owned()) };
    let (listed, client) = etcd.list(cluster).await.map_err(unhealthy)?;
    for program in ["k3s", "rke2"] {
        for keys in [kv::key(format!("{program}/apiaddresses")), kv::prefix(format!("{program}/etcd/"))] {
            if count(&client, keys).await.map_err(unhealthy)? > 0 {
                return Err(format!("this etcd has keys of {program}, which promotes every learner to a voter"));
            }
        }
    }
    check_members(&listed)?;
    let members = etcd.voters(&listed, 0).await.map_err(unhealthy)?;
    let version = check_health(&members).await.map_err(unhealthy)?;
    if let Some(member) =
        members.iter().find(|it| !Version::parse(&it.status.version).is_some_and(Version::is_supported))
    {
        return Err(format!(
            "member {} runs etcd {:?}; the trial supports 3.4 to 3.7",
            member.label, member.status.version
        ));
    }
    let database = members.iter().map(|member| member.status.db_size.unsigned_abs()).max().unwrap_or(0);
    let needed = database.saturating_mul(DATABASE_COPIES).saturating_add(2 * FREE_BYTES_MIN);
    let free = directory.free_bytes().map_err(|error| format!("cannot read the free space of --data-dir: {error}"))?;
    if free < needed {
        return Err(format!(
            "--data-dir has {} free, but a database of {} needs {}",
            size(free),
            size(database),
            size(needed)
        ));
    }
    check_urls(settings, &listed)?;
    check_peers(settings, dialer, cluster, &listed).await?;

    let peer_urls: Vec<String> = settings.advertise_peer_urls.iter().map(Url::to_string).collect();
    let names: Vec<&str> = members.iter().map(|member| member.label.as_str()).collect();
    let description = format!(
        "Cluster {cluster:x} runs etcd {version} on {}. The trial will:\n\
         - add a learner with the peer URL {}; meanwhile etcd may accept no other learner\n\
         - take the leader's snapshot or log ({}), keep that copy of all data in {}, and delete it at the end\n\
         - follow the log for {} s, and have one member after another hash its keys at the start, every {} s and at the end\n\
         - remove the learner",
        names.join(", "),
        peer_urls.join(","),
        size(database),
        settings.data_dir.display(),
        settings.length.as_secs(),
        settings.interval.as_secs(),
    );
    let peers = listed.into_iter().map(|member| (member.id, member.peer_ur_ls)).collect();
    let mut record = Record::new(cluster, peer_urls, peers, version);
    record.client_urls.extend(members.into_iter().map(|member| member.url));
    Ok(Plan { record, description })
}

fn check_members(listed: &[pb::Member]) -> Result<(), String> {
    if let Some(pb::Member { id, peer_ur_ls, .. }) = listed.iter().find(|member| member.is_learner) {
        return Err(format!(
            "the learner's seat is taken by member {id:x} at {peer_ur_ls:?}; if an earlier trial has left it, run that \
             command again, or `etcdctl member remove {id:x}`"
        ));
    }
    if listed.len() < VOTERS_MIN {
        return Err(format!(
            "the trial needs {VOTERS_MIN} voters, and the cluster has {}: if the trial were promoted and then failed, there \
             would be no quorum to remove it",
            listed.len()
        ));
    }
    Ok(())
}

/// Returns the newest version.
async fn check_health(members: &[Member]) -> Result<Version, String> {
    for member in members {
        let (label, status) = (&member.label, &member.status);
        let alarms = member.client.alarm(pb::AlarmRequest { action: AlarmAction::Get.into(), ..Default::default() });
        if let Some(alarm) = alarms.await.map_err(|error| member.failed("Alarm", &error))?.alarms.first() {
            return Err(format!("the alarm {} is active", alarm.alarm().as_str_name()));
        }
        if status.leader == 0 || status.leader != members[0].status.leader {
            return Err(format!("member {label} has no leader, or another one than {}", members[0].label));
        }
        let backlog = status.raft_index.saturating_sub(status.raft_applied_index);
        if backlog > BACKLOG_MAX {
            return Err(format!("member {label} has {backlog} entries to apply"));
        }
        count(&member.client, kv::key("health")).await?;
        // Only root may list users, as only root may remove the member.
        member.client.user_list().await.map_err(|error| member.failed("UserList", &error))?;
    }
    let versions = members.iter().filter_map(|member| Version::parse(&member.status.version));
    versions.max().ok_or_else(|| "no member reports a version".to_owned())
}

fn is_loopback(url: &Url) -> bool {
    url.host() == "localhost" || url.host().parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn check_urls(settings: &Settings, listed: &[pb::Member]) -> Result<(), String> {
    let theirs: Vec<Url> = listed.iter().flat_map(|it| &it.peer_ur_ls).filter_map(|url| Url::parse(url).ok()).collect();
    for url in &settings.advertise_peer_urls {
        if theirs.iter().any(|theirs| theirs.address() == url.address()) {
            return Err(format!("{url} is the peer URL of a member; the trial needs its own"));
        }
        if url.host().parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
            || (is_loopback(url) && !theirs.iter().all(is_loopback))
        {
            return Err(format!(
                "the members cannot reach {url}; give this machine's address in --initial-advertise-peer-urls"
            ));
        }
    }
    let plain = settings.advertise_peer_urls.iter().chain(&settings.listen_peer_urls).find(|url| !url.is_tls());
    match plain.filter(|_| theirs.iter().all(Url::is_tls)) {
        Some(url) => Err(format!("the members use TLS among themselves, but would send all data to {url} without it")),
        None => Ok(()),
    }
}

/// Every member must accept the trial's certificate, and the trial's own URL must work with it.
async fn check_peers(settings: &Settings, dialer: &Dialer, cluster: u64, listed: &[pb::Member]) -> Result<(), String> {
    let advice = "check the address, --peer-cert-file and --peer-trusted-ca-file";
    for member in listed {
        let mut reached = Err("it has no peer URL".into());
        for url in &member.peer_ur_ls {
            if reached.is_err() {
                let probed = dialer.get(url, "/raft/probing").await;
                reached = dialer.members(url, cluster).await.and(probed).map(|(_, body)| body);
            }
        }
        let failed = |cause| format!("member {:?} does not respond as an etcd peer: {cause}; {advice}", member.name);
        let probed = reached.map_err(|error| failed(chain(&*error)))?;
        // A gRPC server responds to every path with status 200.
        if !serde_json::from_slice::<serde_json::Value>(&probed).is_ok_and(|it| it["OK"] == true) {
            let name = &member.name;
            return Err(format!("member {name:?} is not etcd; if it runs Fairlead already, there is nothing to try"));
        }
    }
    for url in &settings.advertise_peer_urls {
        let failed = |cause| format!("the trial cannot reach itself at {url}: {cause}; {advice}");
        dialer.get(&url.to_string(), "/raft/probing").await.map_err(|error| failed(chain(&*error)))?;
    }
    Ok(())
}
