//! Who leads, as this member may believe: a leader that has not been heard within its lease is none.
//!
//! openraft names the last leader for ever; etcd's health and `hasleader` rules want to know that it is gone. A follower
//! counts from the last message of the leader, the leader from its last quorum. While its disk hangs, openraft cannot take
//! up a later term, so the leader's messages are noted before they reach it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Leadership;
use crate::raft::base::consensus::MemberId;
use crate::raft::base::types::{TypeConfig, Vote};
use crate::raft::peers::messages::Term;

/// The bit of [`Heard::last`] that is set while nobody is believed to lead: the next message wakes the follower of leadership.
const SILENT: u64 = 1;

/// When the leader was last heard.
pub(crate) struct Heard {
    start: Instant,
    /// Twice the milliseconds since `start`, 0 for never, and [`SILENT`]. They are one word, so that no message can come between
    /// a check of the time and a change of the bit.
    last: AtomicU64,
    news: Notify,
    /// The highest term in a leader's message, and that leader.
    newest: watch::Sender<(u64, u64)>,
}

impl Heard {
    pub(crate) fn new() -> Self {
        let (news, newest) = Default::default();
        Self { start: Instant::now(), last: AtomicU64::new(SILENT), news, newest }
    }

    /// A message of a leader has come.
    pub(crate) fn now(&self) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX).max(1) << 1;
        let before = self.last.try_update(Ordering::AcqRel, Ordering::Acquire, |last| Some(now.max(last & !SILENT)));
        if before.is_ok_and(|before| before & SILENT != 0) {
            self.news.notify_one();
        }
    }

    /// Returns the result of `believe`. If that has no leader, any message from the start of this call on is news.
    fn judge(&self, believe: impl FnOnce() -> Belief) -> Belief {
        let before = self.last.load(Ordering::Acquire);
        let belief = believe();
        if belief.leader.is_some() {
            self.last.fetch_and(!SILENT, Ordering::AcqRel);
        } else if self.last.compare_exchange(before, before | SILENT, Ordering::AcqRel, Ordering::Acquire).is_err() {
            self.news.notify_one();
        }
        belief
    }

    /// Whether a leader has been heard since the start.
    pub(super) fn ever(&self) -> bool {
        self.at().is_some()
    }

    pub(super) fn uptime(&self) -> Duration {
        self.start.elapsed()
    }

    /// The time since a leader's last message, or since the start.
    pub(super) fn silent_for(&self) -> Duration {
        self.at().unwrap_or(self.start).elapsed()
    }

    fn at(&self) -> Option<Instant> {
        let at = self.last.load(Ordering::Acquire) >> 1;
        (at > 0).then(|| self.start + Duration::from_millis(at))
    }
}

impl Leadership {
    pub(crate) fn heard_leader(&self, vote: &Vote) {
        if !vote.committed {
            return;
        }
        let (heard, sender) = (&self.heard, (vote.leader_id.term, vote.leader_id.voted_for));
        // A deposed leader's message says nothing of the present one.
        if sender.0 < heard.newest.borrow().0.max(self.replica.observed.position().term) {
            return;
        }
        heard.now();
        if heard.newest.send_if_modified(|newest| std::mem::replace(newest, sender.max(*newest)) < sender) {
            heard.news.notify_one();
        }
    }

    /// A term that openraft has not taken up yet.
    fn later_term(&self) -> Option<Term> {
        let (number, leader) = *self.heard.newest.borrow();
        (number > self.replica.raft.server_metrics().borrow_watched().vote.leader_id.term)
            .then_some(Term { number, leader })
    }

    fn later_leader(&self) -> Option<u64> {
        self.later_term().map(|term| term.leader)
    }

    /// The last known term, if its leader is known, heard or not.
    pub(crate) fn named_term(&self) -> Option<Term> {
        self.later_term().or_else(|| {
            let metrics = self.replica.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            Some(Term { number: metrics.vote.leader_id.term, leader: metrics.current_leader? })
        })
    }

    /// The last known leader, heard or not.
    pub(crate) fn named_leader(&self) -> Option<u64> {
        self.named_term().map(|term| term.leader)
    }

    /// The leader for a reply's hint; 0 where none is known.
    pub(crate) fn leader_hint(&self) -> u64 {
        self.named_leader().unwrap_or(0)
    }

    /// Whether this member leads by its own account; only a round proves it.
    pub(crate) fn leads(&self) -> bool {
        self.later_leader().is_none()
            && self.replica.raft.server_metrics().borrow_watched().state == ServerState::Leader
    }

    /// Whether this member leads, and a quorum has responded within its lease. Exact also just after a pause of the process.
    pub(super) fn leads_quorum(&self) -> bool {
        let me = Some(self.replica.me);
        self.live_leader() == me && believe(self).leader == me
    }

    /// Waits until a leader is named.
    pub(crate) async fn wait_for_leader(&self) -> u64 {
        self.wait_for_term(&|_| true).await.leader
    }

    /// Waits until a leader is named that is not `leader`.
    pub(crate) async fn wait_for_leader_other_than(&self, leader: u64) -> u64 {
        self.wait_for_term(&|term| term.leader != leader).await.leader
    }

    /// Waits until the named term is a wanted one.
    pub(crate) async fn wait_for_term(&self, is_wanted: &(dyn Fn(&Term) -> bool + Sync)) -> Term {
        let (mut changes, mut heard) = (self.replica.role_changes(), self.heard.newest.subscribe());
        loop {
            if let Some(term) = self.named_term().filter(is_wanted) {
                return term;
            }
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return std::future::pending().await },
                _ = heard.changed() => {}
            }
        }
    }

    /// Waits for a change of leader, but no longer than `most`.
    pub(crate) async fn wait_for_news(&self, most: Duration) {
        self.news(most).await;
    }

    /// Resolves once the leader has changed since this call, or the first entry of a term has been applied: a new leader rejects
    /// requests until a quorum has responded. It waits no longer than `most` from its first poll.
    pub(crate) fn news(&self, most: Duration) -> impl Future<Output = ()> + use<> {
        let (mut changes, mut applied) = (self.replica.raft.server_metrics(), self.replica.answers.watch_term());
        let mut heard = self.heard.newest.subscribe();
        changes.borrow_and_update();
        async move {
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                _ = applied.changed() => {}
                _ = heard.changed() => {}
                () = tokio::time::sleep(most) => {}
            }
        }
    }
}

/// What is believed, and until when without further news.
struct Belief {
    leader: Option<u64>,
    /// The term of `leader`, which openraft may not have taken up yet.
    term: u64,
    until: Option<Instant>,
}

fn believe(leadership: &Leadership) -> Belief {
    let (later, metrics) = (leadership.later_term(), leadership.replica.raft.metrics());
    let metrics = metrics.borrow_watched();
    let (leader, term) =
        later.map_or((metrics.current_leader, metrics.current_term), |later| (Some(later.leader), later.number));
    let lease = leadership.replica.timing.lease();
    let me = leadership.replica.me;
    let proof = match metrics.state {
        _ if later.is_some() => leadership.heard.at(),
        // A lone voter needs no quorum but its own.
        ServerState::Leader if metrics.membership_config.voter_ids().all(|voter| voter == me) => {
            return Belief { leader: Some(me), term, until: None };
        }
        ServerState::Leader => metrics.last_quorum_acked.map(|acked| Instant::now() - acked.elapsed()),
        _ => leadership.heard.at(),
    };
    let until = proof.map(|at| at + lease);
    match until.filter(|until| *until > Instant::now()) {
        Some(until) => Belief { leader, term, until: Some(until) },
        None => Belief { leader: None, term, until: None },
    }
}

/// What others follow.
pub(crate) struct Followed {
    /// The leader, as it may be believed.
    pub(crate) leader: watch::Sender<Option<MemberId>>,
    /// The term that this member leads, by its own account.
    pub(crate) leading: watch::Sender<Option<u64>>,
}

/// Keeps both up to date until shutdown.
pub(crate) async fn follow(leadership: Arc<Leadership>, followed: Followed, shutdown: CancellationToken) {
    let Followed { leader, leading } = followed;
    let (mut changes, server) = (leadership.replica.role_changes(), leadership.replica.raft.server_metrics());
    let mut metrics = leadership.replica.raft.metrics();
    let mut seen = None;
    loop {
        catch_up(&mut metrics, &server).await;
        let belief = leadership.heard.judge(|| believe(&leadership));
        let believed = belief.leader.map(MemberId);
        if leader.send_if_modified(|known| std::mem::replace(known, believed) != believed) {
            leadership.note_leader(believed, belief.term);
        }
        if believed.is_some() && seen != believed {
            if let Some(MemberId(deposed)) = std::mem::replace(&mut seen, believed) {
                leadership.fitness.deposed(deposed);
            }
            leadership.replica.metrics.server.leader_changes_seen_total.inc();
        }
        if let Some(term) = leadership.named_term() {
            leadership.fitness.elected(term.number, term.leader);
        }
        if believed.is_some() {
            leadership.fitness.has_leader(belief.term);
        }
        let leads = {
            let metrics = leadership.replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state == ServerState::Leader).then_some(metrics.current_term)
        };
        let leads = leads.filter(|_| leadership.later_leader().is_none());
        leading.send_if_modified(|known| std::mem::replace(known, leads) != leads);
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = leadership.heard.news.notified() => {}
            // A leader without a quorum hears of its return only here.
            changed = metrics.changed(), if leads.is_some() && believed.is_none() => if changed.is_err() { return },
            () = at(belief.until) => {}
        }
    }
}

/// Waits until `metrics` has the role that `server` has, or openraft has ended.
///
/// openraft publishes the two one after the other, `server` first. Whoever wakes for `server` and reads `metrics` at once may get
/// the former role, and is not woken again.
async fn catch_up(
    metrics: &mut WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    server: &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) {
    while is_behind(metrics, server) && metrics.changed().await.is_ok() {}
}

fn is_behind(
    metrics: &WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>,
    server: &WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>,
) -> bool {
    // `server` second, so that it is never the older one.
    let metrics = metrics.borrow_watched();
    let server = server.borrow_watched();
    (metrics.state, metrics.current_leader, &metrics.vote, metrics.membership_config.log_id())
        != (server.state, server.current_leader, &server.vote, server.membership_config.log_id())
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use openraft::async_runtime::watch::WatchSender as _;
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_message_is_news_if_it_comes_during_or_after_a_belief_in_no_leader() {
        let heard = Heard::new();
        let has_news = || heard.news.notified().now_or_never().is_some();
        let belief = |leader| Belief { leader, term: 1, until: None };
        heard.judge(|| belief(Some(1)));
        heard.now();
        assert!(!has_news(), "a known leader's message");

        tokio::time::advance(Duration::from_secs(1)).await;
        heard.judge(|| {
            heard.now();
            belief(None)
        });
        assert!(has_news(), "during");

        heard.judge(|| belief(None));
        assert!(!has_news());
        heard.now();
        assert!(has_news(), "after");
    }

    #[tokio::test]
    async fn a_new_role_is_read_only_once_both_metrics_have_it() {
        let old = RaftMetrics::<TypeConfig>::new_initial(1);
        let new = RaftMetrics { state: ServerState::Leader, current_leader: Some(1), ..old.clone() };
        let (_sender, server) = TypeConfig::watch_channel(RaftServerMetrics::<TypeConfig> {
            id: 1,
            vote: new.vote,
            state: new.state,
            current_leader: new.current_leader,
            last_leader_contact: None,
            membership_config: Arc::clone(&new.membership_config),
            committed_membership_config: Arc::clone(&new.committed_membership_config),
        });
        let (sender, mut metrics) = TypeConfig::watch_channel(old);
        let mut caught_up = pin!(catch_up(&mut metrics, &server));
        assert!(caught_up.as_mut().now_or_never().is_none());
        assert!(sender.send(new).is_ok());
        assert!(caught_up.now_or_never().is_some());
    }
}
