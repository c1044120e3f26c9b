//! Wakes the tasks that follow the vote, the role, the leader or the membership, and only when one of these has changed.
//!
//! openraft's server metrics also have the time of the leader's last message, so on a follower they change with every append.
//! The signal carries no value, because it lags: whoever wakes reads the metrics itself. A change that this task misses because it
//! was undone at once comes with a new vote, and so is followed by a signal.

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use tokio::sync::watch;

use crate::raft::base::types::TypeConfig;

type Metrics = RaftServerMetrics<TypeConfig>;

/// Runs until openraft has ended, and then closes `signal`.
pub(crate) async fn signal_changes(mut metrics: WatchReceiverOf<TypeConfig, Metrics>, signal: watch::Sender<()>) {
    let mut known = None;
    loop {
        let current = Metrics { last_leader_contact: None, ..metrics.borrow_and_update().clone() };
        if current.state == ServerState::Shutdown {
            return;
        }
        if known.as_ref() != Some(&current) {
            known = Some(current);
            signal.send_replace(());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::Arc;

    use futures::FutureExt as _;
    use openraft::async_runtime::watch::WatchSender as _;
    use openraft::metrics::SerdeInstant;
    use openraft::type_config::TypeConfigExt as _;

    use super::*;
    use crate::raft::base::types::Vote;

    #[tokio::test]
    async fn only_a_message_of_the_same_leader_gives_no_signal() {
        let follower = Metrics {
            id: 1,
            vote: Vote::new_committed(1, 2),
            state: ServerState::Follower,
            current_leader: Some(2),
            last_leader_contact: None,
            membership_config: Arc::default(),
            committed_membership_config: Arc::default(),
        };
        let (sender, metrics) = TypeConfig::watch_channel(follower.clone());
        let (signal, mut changes) = watch::channel(());
        let mut task = pin!(signal_changes(metrics, signal).fuse());
        let mut after = |metrics| {
            assert!(sender.send(metrics).is_ok());
            task.as_mut().now_or_never();
            let has_changed = changes.has_changed().ok();
            changes.mark_unchanged();
            has_changed
        };
        assert_eq!(after(follower.clone()), Some(true), "the first value");
        let last_leader_contact = Some(SerdeInstant::new(TypeConfig::now()));
        assert_eq!(after(Metrics { last_leader_contact, ..follower.clone() }), Some(false));
        assert_eq!(after(Metrics { vote: Vote::new_committed(2, 2), ..follower.clone() }), Some(true));
        assert_eq!(after(Metrics { state: ServerState::Shutdown, ..follower }), None);
    }
}
