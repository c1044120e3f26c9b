//! Polls each member at its own pace, so that one that hangs does not delay what the others report.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use fairlead_etcd_client::pb::StatusResponse;
use fairlead_store_health::{Health, Quorum};
use fairlead_task::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::sleep;

use super::{Member, Metrics, Role, Store};
use crate::lock;
use crate::problem::{Cause, Result};
use crate::view::REFRESH;

pub(crate) const STATUS_INTERVAL: Duration = Duration::from_millis(500);

/// The latest responses, while [`Observer::run`] runs.
#[derive(Default)]
pub(crate) struct Observer(Mutex<Latest>);

#[derive(Default)]
struct Latest {
    /// By URL.
    statuses: BTreeMap<String, Result<StatusResponse>>,
    metrics: BTreeMap<String, Result<Metrics>>,
    /// Of a linearizable read, while the statuses do not settle whether there is a quorum.
    read: Option<Result<()>>,
}

/// The store at one moment.
pub(crate) struct Observation {
    pub(crate) members: Vec<Member>,
    pub(crate) quorum: Quorum,
}

impl Observer {
    /// Never returns. Without `wants_metrics`, only members whose status cannot be read are scraped.
    pub(crate) async fn run(&self, store: &Store, wants_metrics: bool) {
        store.list_members().await;
        let list = async {
            loop {
                sleep(REFRESH).await;
                store.list_members().await;
            }
        };
        let scraped = || {
            let (mut urls, latest) = (store.urls(), lock(&self.0));
            urls.retain(|url| wants_metrics || latest.statuses.get(url).is_some_and(Result::is_err));
            urls
        };
        let (all, status, scrape) =
            (|| store.urls(), |url| self.read_status(store, url).boxed(), |url| self.scrape(store, url).boxed());
        tokio::join!(list, poll(&all, &status), poll(&scraped, &scrape), self.keep_reading(store));
    }

    async fn read_status(&self, store: &Store, url: String) {
        let status = store.status(&url).await;
        {
            let mut latest = lock(&self.0);
            // Earlier metrics must not stand in for a member that has just gone.
            if let (Err(problem), Some(Ok(_))) = (&status, latest.statuses.get(&url)) {
                latest.metrics.insert(url.clone(), Err(problem.clone()));
            }
            latest.statuses.insert(url, status);
        }
        sleep(STATUS_INTERVAL).await;
    }

    async fn scrape(&self, store: &Store, url: String) {
        let metrics = store.metrics(&url).await;
        lock(&self.0).metrics.insert(url, metrics);
        sleep(REFRESH).await;
    }

    async fn keep_reading(&self, store: &Store) {
        loop {
            let is_needed = self.members(store).is_some_and(|members| evident(&members, store.voters()).is_none());
            let read = if is_needed { Some(store.check_quorum().await) } else { None };
            lock(&self.0).read = read;
            sleep(STATUS_INTERVAL).await;
        }
    }

    fn members(&self, store: &Store) -> Option<Vec<Member>> {
        let (urls, latest) = (store.urls(), lock(&self.0));
        let member = |url: String| {
            let status = latest.statuses.get(&url)?.clone();
            let unread = status.is_ok().then(|| Err(Cause::Unavailable.with("its metrics are still being read")));
            let metrics = latest.metrics.get(&url).cloned().or(unread)?;
            Some(store.member(url, status, metrics))
        };
        Some(store.complete(urls.into_iter().map(member).collect::<Option<_>>()?))
    }

    /// `None` until every member has responded or failed to.
    pub(crate) fn observation(&self, store: &Store) -> Option<Observation> {
        let members = self.members(store)?;
        let quorum = evident(&members, store.voters()).unwrap_or_else(|| match lock(&self.0).read.clone() {
            None => Quorum::Unknown(format!("{}, and a linearizable read is in flight", count(&members))),
            Some(Ok(())) => Quorum::Present,
            Some(Err(problem)) => {
                let text = format!("{}, and a linearizable read fails: {}", count(&members), problem.message);
                if problem.cause == Cause::Unavailable { Quorum::Lost(text) } else { Quorum::Unknown(text) }
            }
        });
        Some(Observation { members, quorum })
    }
}

/// Keeps one probe of each URL in flight.
async fn poll<'a>(urls: &(dyn Fn() -> BTreeSet<String> + Sync), probe: &(dyn Fn(String) -> BoxFuture<'a, ()> + Sync)) {
    let (mut probes, mut pending) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        for url in urls() {
            if pending.insert(url.clone()) {
                probes.push(probe(url.clone()).map(move |()| url));
            }
        }
        tokio::select! {
            Some(url) = probes.next() => drop(pending.take(&url)),
            () = sleep(STATUS_INTERVAL) => {}
        }
    }
}

pub(crate) fn statuses(members: &[Member]) -> impl Iterator<Item = &StatusResponse> {
    members.iter().filter_map(|member| member.status.as_ref().ok())
}

pub(crate) fn count(members: &[Member]) -> String {
    format!("{} of {} known members respond", members.iter().filter(|member| member.responds()).count(), members.len())
}

/// What the members' own reports prove.
fn evident(members: &[Member], voters: usize) -> Option<Quorum> {
    let has_majority = |member: &Member| {
        let followers = statuses(members).filter(|status| !status.is_learner && Some(status.leader) == member.id);
        member.responds() && followers.count() > voters / 2
    };
    let may_have_leader =
        |member: &Member| member.responds() && member.state().is_none_or(|state| state.role != Role::Leaderless);
    if voters > 0 && members.iter().any(has_majority) {
        Some(Quorum::Present)
    } else if members.iter().any(may_have_leader) {
        None
    } else {
        Some(Quorum::Lost(format!("{}, and none has a leader", count(members))))
    }
}

impl Observation {
    /// The leader of the newest term. Metrics have no term, and tell only whether their own member leads. Followers go on naming
    /// a leader that has gone, so one that does not respond counts only with a quorum.
    pub(crate) fn leader(&self) -> Option<&Member> {
        let members = &self.members;
        let named = match statuses(members).filter(|status| status.leader != 0).max_by_key(|status| status.raft_term) {
            Some(status) => members.iter().find(|member| member.id == Some(status.leader)),
            None => members.iter().find(|member| member.state().is_some_and(|state| state.role == Role::Leader)),
        };
        named.filter(|member| member.responds() || self.quorum == Quorum::Present)
    }

    pub(crate) fn health(&self) -> Health {
        // A member that is cut off may still have an alarm that the others have cleared.
        let mut current = statuses(&self.members).filter(|status| status.leader != 0).peekable();
        let errors = match current.peek() {
            Some(_) => Ok(current.flat_map(|status| &status.errors).map(String::as_str).collect()),
            None => Err("the alarms need the status of a member that has a leader".to_owned()),
        };
        let name = |id| self.members.iter().find(|member| member.id == Some(id)).map(|member| member.name.clone());
        Health::of(self.quorum.clone(), errors, &name)
    }
}

#[cfg(test)]
mod tests {
    use fairlead_etcd_client::pb::ResponseHeader;

    use super::*;

    /// Each member with the leader that it names, or `None` if it does not respond.
    fn members(leaders: [Option<u64>; 3]) -> Vec<Member> {
        let member = |(id, leader): (u64, Option<u64>)| {
            let (header, gone) = (ResponseHeader { member_id: id, ..Default::default() }, Cause::Unavailable.with(""));
            let status = leader.map(|leader| StatusResponse { header: Some(header), leader, ..Default::default() });
            let (name, url) = (format!("n{id}"), String::new());
            Member { name, id: Some(id), url, status: status.ok_or(gone.clone()), metrics: Err(gone) }
        };
        (1..).zip(leaders).map(member).collect()
    }

    #[test]
    fn a_quorum_is_evident_only_while_its_leader_responds() {
        assert_eq!(evident(&members([Some(1), Some(1), None]), 3), Some(Quorum::Present));
        assert_eq!(evident(&members([None, Some(1), Some(1)]), 3), None);
        assert_eq!(evident(&members([Some(1), None, None]), 3), None);
        assert!(matches!(evident(&members([Some(0), None, None]), 3), Some(Quorum::Lost(_))));
    }

    #[test]
    fn a_leader_that_does_not_respond_is_named_only_with_a_quorum() {
        let leader = |quorum| Observation { members: members([None, Some(1), Some(1)]), quorum }.leader()?.id;
        assert_eq!([Quorum::Present, Quorum::Unknown(String::new())].map(leader), [Some(1), None]);
    }

    #[test]
    fn an_alarm_counts_unless_only_a_member_without_a_leader_has_it() {
        for (index, is_failing) in [(0, true), (2, false)] {
            let mut members = members([Some(1), Some(1), Some(0)]);
            members[index].status.as_mut().unwrap().errors.push("memberID:2 alarm:NOSPACE".to_owned());
            let health = Observation { members, quorum: Quorum::Present }.health();
            assert_eq!((health.is_failing(), health.cause().contains("member n2")), (is_failing, is_failing));
        }
    }
}
