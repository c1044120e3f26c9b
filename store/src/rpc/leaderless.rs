//! Calls whose client would rather be rejected or cut off than wait on a member without a leader (`hasleader`).
//!
//! Source: etcd `server/etcdserver/api/v3rpc/interceptor.go` (monitorLeader).

use std::sync::Mutex;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use super::Context;
use crate::raft::MemberId;

/// Election timeouts without a leader after which such a stream ends.
const ELECTION_TIMEOUTS: u32 = 3;

const HANDOVER_POLL: Duration = Duration::from_millis(50);
/// How long a missing leader is taken for the election after a crash.
pub(super) const LEADER_WAIT_MAX: Duration = Duration::from_millis(500);

/// Holds new calls while the leader changes. A member that stays without a leader rejects them at once.
pub(super) struct LeaderWait {
    /// With the end of the wait, which the first call after each loss of the leader sets.
    state: Mutex<(watch::Receiver<Option<MemberId>>, Instant)>,
}

impl LeaderWait {
    pub(super) fn new(mut leader: watch::Receiver<Option<MemberId>>) -> LeaderWait {
        leader.mark_changed();
        LeaderWait { state: Mutex::new((leader, Instant::now())) }
    }

    /// Returns when there is a leader, or the wait is over.
    pub(super) async fn wait(&self, is_handing_over: impl Fn() -> bool) {
        let (mut leader, until) = {
            let (leader, until) = &mut *self.state.lock().expect("no holder of the lock panics");
            if leader.borrow_and_update().has_changed() {
                *until = Instant::now() + LEADER_WAIT_MAX;
            }
            (leader.clone(), *until)
        };
        // The caller looks at the leader in either case.
        has_leader_by(&mut leader, until, is_handing_over).await;
    }
}

/// Resolves once this member has had no leader for three election timeouts; never where the client did not ask for it.
pub(super) fn leaderless(ctx: &Context, metadata: &MetadataMap) -> BoxFuture<'static, ()> {
    if metadata.get("hasleader").is_none_or(|value| value != "true") {
        return Box::pin(std::future::pending());
    }
    let patience = ELECTION_TIMEOUTS * ctx.limits.election_timeout;
    Box::pin(without_leader(ctx.consensus.watch_leader(), patience, || false))
}

/// Waits until `until`, and beyond it during a handover. A member that stops counts as having a leader.
async fn has_leader_by(
    leader: &mut watch::Receiver<Option<MemberId>>,
    mut until: Instant,
    is_handing_over: impl Fn() -> bool,
) -> bool {
    while tokio::time::timeout_at(until, leader.wait_for(Option::is_some)).await.is_err() {
        if !is_handing_over() {
            return false;
        }
        until = Instant::now() + HANDOVER_POLL;
    }
    true
}

pub(super) async fn without_leader(
    mut leader: watch::Receiver<Option<MemberId>>,
    patience: Duration,
    is_handing_over: impl Fn() -> bool,
) {
    while leader.wait_for(Option::is_none).await.is_ok() {
        if !has_leader_by(&mut leader, Instant::now() + patience, &is_handing_over).await {
            return;
        }
        if leader.has_changed().is_err() {
            break;
        }
    }
    // The member stops, which ends its streams by itself.
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_wait_for_a_new_leader_only_shortly_after_each_loss() {
        let leader = watch::Sender::new(None);
        let calls = LeaderWait::new(leader.subscribe());
        let waited = async || {
            let start = Instant::now();
            calls.wait(|| false).await;
            start.elapsed()
        };
        assert_eq!((waited().await, waited().await), (LEADER_WAIT_MAX, Duration::ZERO));
        leader.send_replace(Some(MemberId(1)));
        leader.send_replace(None);
        let election = async {
            sleep(LEADER_WAIT_MAX / 5).await;
            leader.send_replace(Some(MemberId(2)));
        };
        assert_eq!(tokio::join!(waited(), election).0, LEADER_WAIT_MAX / 5);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_time_without_a_leader_counts() {
        let leader = watch::Sender::new(Some(MemberId(1)));
        let waiting = fairlead_task::spawn(without_leader(leader.subscribe(), Duration::from_secs(3), || false));
        leader.send_replace(None);
        sleep(Duration::from_millis(2900)).await;
        leader.send_replace(Some(MemberId(2)));
        sleep(Duration::from_secs(60)).await;
        assert!(!waiting.is_finished());
        leader.send_replace(None);
        let start = Instant::now();
        waiting.await.unwrap();
        assert_eq!(start.elapsed().as_secs(), 3);
    }
}
