//! The log entries that members need after their snapshot.
//!
//! openraft purges the log while a snapshot is sent. Over a slow link the entries after it would be gone when it arrives, and
//! the member would need one snapshot after another.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tokio::time::Instant;

/// After its snapshot, a member that acknowledges nothing new for this long is not waited for.
const STALL_MAX: Duration = Duration::from_secs(60);

/// Shared by the network and the log's retention.
#[derive(Default)]
pub(crate) struct CatchUp {
    members: Mutex<BTreeMap<u64, Progress>>,
    abandoned_below: AtomicU64,
}

struct Progress {
    /// The member needs the entries after this one.
    index: u64,
    transfer: Weak<()>,
    /// When it installed its snapshot, or last acknowledged a new entry.
    advanced: Option<Instant>,
}

/// A snapshot on its way. If this is dropped before [`CatchUp::installed`], it has failed.
pub(crate) struct Transfer {
    member: u64,
    _alive: Arc<()>,
}

impl CatchUp {
    /// Begins to keep the entries after `index` for `member`.
    pub(crate) fn sending(&self, member: u64, index: u64) -> Transfer {
        let alive = Arc::new(());
        let progress = Progress { index, transfer: Arc::downgrade(&alive), advanced: None };
        self.members.lock().expect("no holder panics").insert(member, progress);
        Transfer { member, _alive: alive }
    }

    pub(crate) fn installed(&self, transfer: &Transfer) {
        if let Some(progress) = self.members.lock().expect("no holder panics").get_mut(&transfer.member) {
            progress.advanced = Some(Instant::now());
        }
    }

    /// The last entry that may be purged, if a member is catching up. `matched` gives a member's last acknowledged entry.
    pub(super) fn purge_limit(&self, applied: u64, matched: impl Fn(u64) -> Option<u64>) -> Option<u64> {
        let mut members = self.members.lock().expect("no holder panics");
        members.retain(|member, progress| {
            let Some(advanced) = &mut progress.advanced else { return progress.transfer.strong_count() > 0 };
            if let Some(index) = matched(*member).filter(|index| *index > progress.index) {
                (progress.index, *advanced) = (index, Instant::now());
            }
            progress.index < applied && advanced.elapsed() < STALL_MAX
        });
        members.values().map(|progress| progress.index.max(self.abandoned_below.load(Ordering::Relaxed))).min()
    }

    /// Ends the append streams that have not reached `index`: openraft purges nothing that a stream still has to send.
    /// Returns whether that is news.
    pub(super) fn abandon_below(&self, index: u64) -> bool {
        self.abandoned_below.fetch_max(index, Ordering::Relaxed) < index
    }

    pub(crate) fn is_abandoned(&self, matched: u64) -> bool {
        matched < self.abandoned_below.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn entries_are_kept_until_the_member_fails_stalls_or_has_caught_up() {
        let catch_up = CatchUp::default();
        let limit = |matched| catch_up.purge_limit(100, |_| matched);
        let transfer = catch_up.sending(1, 10);
        tokio::time::advance(2 * STALL_MAX).await;
        assert_eq!(limit(None), Some(10));
        drop(transfer);
        assert_eq!(limit(None), None);

        catch_up.installed(&catch_up.sending(1, 10));
        assert_eq!([None, Some(50), Some(100)].map(limit), [Some(10), Some(50), None]);

        catch_up.installed(&catch_up.sending(1, 10));
        tokio::time::advance(STALL_MAX).await;
        assert_eq!(limit(Some(10)), None);
    }
}
