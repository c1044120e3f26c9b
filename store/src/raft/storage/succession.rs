//! Decides which incoming snapshot may go on: the newest offer of the latest term.
//!
//! A sender that has fallen silent would otherwise keep the receiver from the next leader. A second offer of one term means that
//! its leader has given up the first.

use std::io;
use std::sync::{Arc, Mutex};

use openraft::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::Replica;

/// The term of the newest offer, and what cancels its transfer.
#[derive(Default)]
pub(super) struct Succession(Mutex<(u64, CancellationToken)>);

impl Succession {
    /// Cancels the transfer of the last offer, unless that has a later term. Returns what cancels this one.
    fn offer(&self, term: u64) -> CancellationToken {
        let (mut newest, replaced) = (self.0.lock().expect("no holder panics"), CancellationToken::new());
        let mut loser = (term, replaced.clone());
        if term >= newest.0 {
            std::mem::swap(&mut *newest, &mut loser);
        }
        loser.1.cancel();
        replaced
    }

    pub(super) fn claim(&self, term: u64, replica: Arc<Replica>) -> Claim {
        Claim { term, replaced: self.offer(term), replica }
    }
}

/// One offer's right to go on.
pub(crate) struct Claim {
    term: u64,
    replaced: CancellationToken,
    replica: Arc<Replica>,
}

impl Claim {
    /// Runs `work` until another offer replaces this one, or this member enters a later term.
    pub(crate) async fn run<T>(&self, work: impl Future<Output = T>) -> io::Result<T> {
        let reason = tokio::select! {
            biased;
            () = self.replaced.cancelled() => "a newer offer has replaced it",
            () = self.term_ended() => "its sender no longer leads",
            done = work => return Ok(done),
        };
        tracing::info!(target: "raft", term = self.term, reason, "cancelled the transfer of a snapshot");
        Err(io::Error::other(format!("the transfer is cancelled: {reason}")))
    }

    /// Also returns when openraft has ended.
    async fn term_ended(&self) {
        let mut metrics = self.replica.raft.server_metrics();
        loop {
            let term = metrics.borrow_and_update().vote.leader_id.term;
            if term > self.term || metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_offer_of_the_latest_term_goes_on() {
        let succession = Succession::default();
        let offers = [2, 3, 3, 2].map(|term| succession.offer(term));
        assert_eq!(offers.map(|it| it.is_cancelled()), [true, true, false, true]);
    }
}
