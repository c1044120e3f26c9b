//! Compaction by the server itself: the leader proposes it, by age or by count of revisions.
//!
//! Every member samples its revision, so a change of leader delays nothing. One that lags samples lower revisions, and so never
//! removes what is younger than the retention. Source: etcd `server/etcdserver/api/v3compactor/{periodic,revision}.go`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use fairlead_proto::served::etcdserverpb::CompactionRequest;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::base::config::AutoCompaction;
use crate::base::flow::Client;
use crate::raft::Consensus;
use crate::raft::Trace;
use crate::state::apply::Proposal;
use crate::state::command::Unserved;
use crate::state::command::{Command, Refusal};
use crate::state::mvcc::Mvcc;

/// How often the mode by count looks (etcd's).
const REVISION_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The longest time between two samples of the mode by age (etcd's).
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(60 * 60);

/// Samples in one retention (etcd's).
const SAMPLES: u32 = 10;

/// Runs until shutdown.
pub(crate) async fn run(mode: AutoCompaction, consensus: Arc<dyn Consensus>, mvcc: Mvcc, shutdown: CancellationToken) {
    let interval = match mode {
        AutoCompaction::Off => return,
        AutoCompaction::Periodic(retention) => {
            (retention / SAMPLES).min(SAMPLE_INTERVAL_MAX).max(Duration::from_millis(1))
        }
        AutoCompaction::Revision(_) => REVISION_INTERVAL,
    };
    let mut plan = Plan::new(mode);
    let mut ticks = tokio::time::interval_at(Instant::now() + interval, interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let status = consensus.status();
        let leads = status.leader == Some(status.member);
        if let Some(revision) = plan.next(leads, Instant::now(), mvcc.revision())
            && compact(&*consensus, revision).await
        {
            plan.compacted = revision;
        }
    }
}

/// Returns whether the store is now compacted up to `revision`.
async fn compact(consensus: &dyn Consensus, revision: i64) -> bool {
    let request = CompactionRequest { revision, physical: false };
    let reply =
        consensus.replicate(Proposal::Command(Command::Compact(request)), &Client::Member, &Trace::default()).await;
    match reply.and_then(|reply| reply.into_outcome().ok_or(Unserved::Timeout)) {
        Ok(outcome) => match outcome {
            Ok(_) => {
                tracing::info!(target: "compaction", revision, "completed auto compaction");
                return true;
            }
            Err(Refusal::Compacted) => return true,
            Err(refusal) => tracing::warn!(target: "compaction", revision, %refusal, "auto compaction was rejected"),
        },
        Err(error) => tracing::warn!(target: "compaction", revision, %error, "auto compaction failed"),
    }
    false
}

/// What to compact to, and when: pure.
struct Plan {
    mode: AutoCompaction,
    /// (when, revision), oldest first; never more than a retention's worth.
    samples: VecDeque<(Instant, i64)>,
    /// The newest sample that is older than the retention.
    expired: i64,
    compacted: i64,
}

impl Plan {
    fn new(mode: AutoCompaction) -> Self {
        Self { mode, samples: VecDeque::new(), expired: 0, compacted: 0 }
    }

    fn next(&mut self, leads: bool, now: Instant, revision: i64) -> Option<i64> {
        let target = match self.mode {
            AutoCompaction::Off => return None,
            AutoCompaction::Revision(keep) => revision - keep,
            AutoCompaction::Periodic(retention) => {
                self.samples.push_back((now, revision));
                while let Some((_, revision)) = self.samples.front().filter(|(at, _)| *at + retention <= now) {
                    self.expired = *revision;
                    self.samples.pop_front();
                }
                self.expired
            }
        };
        (leads && target > self.compacted).then_some(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn by_age_the_revision_of_one_retention_ago_is_taken() {
        let hour = Duration::from_secs(3600);
        let mut plan = Plan::new(AutoCompaction::Periodic(hour));
        let start = Instant::now();
        for tick in 0..10 {
            assert_eq!(plan.next(true, start + hour / 10 * tick, 100 + i64::from(tick)), None, "nothing is old enough");
        }
        assert_eq!(plan.next(true, start + hour, 110), Some(100));
        assert_eq!(plan.next(true, start + hour + hour / 10, 111), Some(101));
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_uses_the_samples_that_it_took_as_a_follower() {
        let hour = Duration::from_secs(3600);
        let mut plan = Plan::new(AutoCompaction::Periodic(hour));
        let start = Instant::now();
        assert_eq!(plan.next(false, start, 100), None);
        assert_eq!(plan.next(false, start + hour, 110), None);
        assert_eq!(plan.next(true, start + hour + hour / 10, 120), Some(100));
        assert_eq!(plan.next(true, start + 2 * hour + hour / 10, 130), Some(120));
    }

    #[tokio::test(start_paused = true)]
    async fn by_count_the_last_revisions_are_kept_and_only_a_failure_is_repeated() {
        let mut plan = Plan::new(AutoCompaction::Revision(1000));
        let now = Instant::now();
        assert_eq!(plan.next(true, now, 900), None);
        assert_eq!(plan.next(true, now, 1500), Some(500));
        assert_eq!(plan.next(true, now, 1500), Some(500));
        plan.compacted = 500;
        assert_eq!(plan.next(true, now, 1500), None);
        assert_eq!(plan.next(true, now, 1600), Some(600));
    }
}
