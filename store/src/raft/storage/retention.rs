//! Keeps the log short, in entries and in bytes.
//!
//! openraft counts entries, for its snapshots and for what it keeps behind them; but an entry of ours is a whole batch, so
//! five thousand may be 5 MB or 500. Its own purging is off, since two that purge can contradict each other.
//! This also bounds what is replayed after a crash, which is the log behind the last snapshot: in bytes by the log's own bound,
//! and in entries by [`REPLAYED_ENTRIES_MAX`], whatever `--snapshot-count` says.
//! Promises: the log is purged only behind a snapshot, that is behind what is flushed, and by openraft, which spares what a
//! live stream still sends; what follows a snapshot in transit stays too (`catch_up`). Both end at [`CATCH_UP_FACTOR`],
//! or at [`TIGHT_FACTOR`] when this member needs the space.
//! Does not: shorten a log whose entries are not applied.

use std::sync::Arc;
use std::time::Duration;

use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use tokio_util::sync::CancellationToken;

use super::Replica;
use super::catch_up::CatchUp;
use crate::base::config::Config;
use crate::raft::base::types::{LogId, TypeConfig};
use crate::storage::disk::Reserve;
use crate::storage::log::Log;

/// What is kept of a log that has become too long: followers that lag are spared a snapshot by that much.
const KEPT: u64 = 2;
/// A purge that is due by count alone waits until it removes so many entries: each is a record that has to be durable.
const ENTRIES_A_PURGE: u64 = 256;
/// Applied entries after which a snapshot is taken. etcd's users set `--snapshot-count` to 100,000 and more, as snapshots are
/// costly there; here one is a flush.
const REPLAYED_ENTRIES_MAX: u64 = 20_000;
/// For a member that is catching up, the log may grow to so many times its usual limit: 1 GiB by default.
const CATCH_UP_FACTOR: u64 = 32;
/// The same while this member's disk comes close to its reserve.
const TIGHT_FACTOR: u64 = 2;
/// The same for entries that are not yet archived: 256 MiB by default.
const ARCHIVE_FACTOR: u64 = 8;

/// Between two looks at the log. The metrics change several times for each entry.
const PAUSE: Duration = Duration::from_millis(20);

/// How long the log may become.
pub(crate) struct Retention {
    log: Log,
    /// Entries kept behind a snapshot, unless they have too many bytes.
    entries_kept: u64,
    bytes_max: u64,
    catch_up: Arc<CatchUp>,
    is_held: Hold,
    reserve: Reserve,
}

/// Whether nothing is to be purged for now, up to [`CATCH_UP_FACTOR`].
pub(crate) type Hold = Box<dyn Fn() -> bool + Send + Sync>;

impl Retention {
    pub(crate) fn new(config: &Config, log: Log, catch_up: Arc<CatchUp>, is_held: Hold, reserve: Reserve) -> Self {
        let (entries_kept, bytes_max) = (config.snapshot_catchup_entries, config.log_retained_bytes_max);
        Self { log, entries_kept, bytes_max, catch_up, is_held, reserve }
    }

    /// Has the log purged whenever it is too long, until `shutdown`.
    pub(crate) async fn run(self, replica: Arc<Replica>, shutdown: CancellationToken) {
        let mut metrics = replica.raft.metrics();
        let purging = async {
            let (mut requested, mut has_led) = (None, false);
            while metrics.changed().await.is_ok() {
                let reach = Reach::of(&metrics.borrow_and_update());
                let surplus = self.surplus(&reach);
                if let Some(upto) = reach.overdue_snapshot().max(surplus)
                    && !snapshot(&replica, upto).await
                {
                    return;
                }
                // A leader postpones a purge until every stream has passed it, so a target that kept rising might never be met.
                // If it stops leading meanwhile, only a higher target makes openraft go on.
                let (leads, postponed) = (metrics.borrow_watched().state.is_leader(), requested > reach.purged);
                has_led = leads || (has_led && postponed);
                let dropped = requested.filter(|_| has_led && !leads);
                let surplus = surplus.max(dropped.map(|index: u64| index + 1));
                let upto = self.purgeable(&replica, self.archived(&replica, surplus, reach), reach);
                if (!postponed || dropped.is_some())
                    && let Some(upto) = upto.filter(|upto| Some(*upto) > reach.purged.max(dropped))
                {
                    (requested, has_led) = (dropped.or(Some(upto)), leads);
                    if replica.raft.trigger().purge_log(upto).await.is_err() {
                        return;
                    }
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => {}
            () = purging => {}
        }
    }

    /// The part of `surplus` that is archived; all of it once the archive has a gap anyway, or is far behind.
    fn archived(&self, replica: &Replica, surplus: Option<u64>, reach: Reach) -> Option<u64> {
        let fits = |needed| self.log.bytes_from(needed) <= self.bytes_max.saturating_mul(ARCHIVE_FACTOR);
        match replica.archiving.needed_from() {
            Some(needed) if Some(needed) > reach.purged && Some(needed) <= surplus && fits(needed) => {
                needed.checked_sub(1)
            }
            _ => surplus,
        }
    }

    /// The part of `surplus` that no member needs for catching up; all of it once the log is far too long.
    fn purgeable(&self, replica: &Replica, surplus: Option<u64>, reach: Reach) -> Option<u64> {
        let matched =
            |member| Some((*replica.raft.metrics().borrow_watched().replication.as_ref()?.get(&member)?)?.index());
        let limit = self.catch_up.purge_limit(reach.applied.unwrap_or(0), matched);
        let surplus = surplus?;
        let factor = if self.reserve.is_tight() { TIGHT_FACTOR } else { CATCH_UP_FACTOR };
        let bytes_max = self.bytes_max.saturating_mul(factor);
        if self.log.excess(bytes_max, self.bytes_max / KEPT).is_none() {
            return (!(self.is_held)()).then(|| limit.map_or(surplus, |limit| limit.min(surplus)));
        }
        if self.catch_up.abandon_below(surplus) {
            tracing::warn!(target: "raft", bytes_max, "a member receives the log more slowly than it is written; it will need another snapshot");
        }
        Some(surplus)
    }

    /// Up to which entry the log is to go.
    fn surplus(&self, reach: &Reach) -> Option<u64> {
        let by_bytes =
            self.log.excess(self.bytes_max, self.bytes_max / KEPT).filter(|upto| Some(*upto) <= reach.applied);
        by_bytes.max(reach.behind_snapshot(self.entries_kept))
    }
}

/// How far a member is, as indices.
#[derive(Clone, Copy, Debug, Default)]
struct Reach {
    applied: Option<u64>,
    snapshot: Option<u64>,
    purged: Option<u64>,
}

impl Reach {
    fn of(metrics: &RaftMetrics<TypeConfig>) -> Self {
        let index = |id: &Option<LogId>| id.as_ref().map(|id| id.index());
        Self {
            applied: index(&metrics.last_applied),
            snapshot: index(&metrics.snapshot),
            purged: index(&metrics.purged),
        }
    }

    /// The entry that the next snapshot must reach, if too many have been applied since the last one.
    fn overdue_snapshot(self) -> Option<u64> {
        self.applied.filter(|applied| applied.saturating_sub(self.snapshot.unwrap_or(0)) >= REPLAYED_ENTRIES_MAX)
    }

    /// The last entry that is not among the `kept` newest of the snapshot, where a purge up to it is worth its while.
    fn behind_snapshot(self, kept: u64) -> Option<u64> {
        let upto = self.snapshot?.checked_sub(kept)?;
        let removed = upto.saturating_sub(self.purged.unwrap_or(0));
        (removed >= ENTRIES_A_PURGE).then_some(upto)
    }
}

/// Returns once a snapshot reaches the applied entry `upto`. `false`: openraft has ended.
async fn snapshot(replica: &Replica, upto: u64) -> bool {
    let mut metrics = replica.raft.metrics();
    let mut asked_behind = None;
    loop {
        let reached = Reach::of(&metrics.borrow_and_update()).snapshot;
        if reached >= Some(upto) {
            return true;
        }
        // One that was under way may end before `upto`: then it is asked for again.
        if asked_behind.replace(reached) != Some(reached) && replica.raft.trigger().snapshot().await.is_err() {
            return false;
        }
        if metrics.changed().await.is_err() {
            return false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_by_count_keeps_what_it_should_and_waits_until_it_is_worth_it() {
        let reach = |snapshot, purged| Reach { applied: Some(snapshot), snapshot: Some(snapshot), purged };
        assert_eq!(Reach::default().behind_snapshot(0), None);
        assert_eq!(reach(10_000, None).behind_snapshot(5_000), Some(5_000));
        assert_eq!(reach(5_100, None).behind_snapshot(5_000), None, "a hundred entries");
        assert_eq!(reach(4_000, None).behind_snapshot(5_000), None, "all are kept");
        assert_eq!(reach(20_000, Some(14_900)).behind_snapshot(5_000), None);
        assert_eq!(reach(20_000, Some(5_000)).behind_snapshot(5_000), Some(15_000));
    }

    #[test]
    fn a_snapshot_is_due_once_a_crash_would_replay_too_many_entries() {
        let due = |applied, snapshot| Reach { applied: Some(applied), snapshot, purged: None }.overdue_snapshot();
        assert_eq!(Reach::default().overdue_snapshot(), None);
        assert_eq!((due(19_999, None), due(20_000, None)), (None, Some(20_000)));
        assert_eq!((due(49_999, Some(30_000)), due(50_001, Some(30_000))), (None, Some(50_001)));
        assert_eq!(due(5, Some(30_000)), None, "a snapshot that is being installed");
    }
}
