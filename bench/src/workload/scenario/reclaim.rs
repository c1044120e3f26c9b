//! Measures the size of a member's state on disk, and the time that a compaction needs to free it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use fairlead_proto::etcd::etcdserverpb as pb;
use tokio::time::{Instant, sleep};

use super::calls::patient_client;
use crate::Error;
use crate::target::Running;
use crate::workload::footprint::disk_bytes;

/// The directories of a member's state, without its Raft log. etcd has only the second.
const STATE_DIRECTORIES: [&str; 2] = ["member/state", "member/snap"];
const POLL: Duration = Duration::from_millis(50);
/// The disk is free when the state is at most this many times its least size after the compaction.
const TOLERANCE: f64 = 1.05;
/// The size is polled for at most this many times the quiet period.
const QUIET_PERIODS_MAX: u32 = 12;

/// A moment after a compaction has responded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// The time since the request.
    pub(super) elapsed: Duration,
    /// The updates that were acknowledged since the request.
    pub(super) updates: u64,
    state_bytes: u64,
}

/// The bytes that the state of the first member takes on disk.
pub(super) fn state_bytes(running: &Running) -> Result<u64, Error> {
    let root = running.cluster()?.members()[0].data_dir();
    let directories: Vec<_> = STATE_DIRECTORIES.iter().map(|name| root.join(name)).filter(|it| it.exists()).collect();
    if directories.is_empty() {
        return Err(Error::Unable(format!("{} has none of {STATE_DIRECTORIES:?}", root.display())));
    }
    directories.iter().map(|directory| disk_bytes(directory).map_err(Error::files("a member's state"))).sum()
}

/// Compacts physically at `revision`, and returns the moment at which the disk is free. That is the response, unless the state
/// shrinks after it. Returns once the state has not shrunk for `quiet`. `updates` is the counter of a concurrent load.
pub(super) async fn compact(
    running: &Running,
    revision: i64,
    updates: &AtomicU64,
    quiet: Duration,
) -> Result<Moment, Error> {
    let mut kv = patient_client(running).await?;
    let (begun, updates_before) = (Instant::now(), updates.load(Ordering::Relaxed));
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.map_err(Error::request("compact"))?;
    let (deadline, mut moments) = (Instant::now() + quiet * QUIET_PERIODS_MAX, Vec::new());
    loop {
        let (elapsed, updates) = (begun.elapsed(), updates.load(Ordering::Relaxed) - updates_before);
        moments.push(Moment { elapsed, updates, state_bytes: state_bytes(running)? });
        let free = first_free(&moments);
        if elapsed >= free.elapsed + quiet {
            return Ok(free);
        }
        if Instant::now() >= deadline {
            return Err(Error::Unable(format!("the state still shrinks {elapsed:?} after the compaction's request")));
        }
        sleep(POLL).await;
    }
}

/// The first of `moments`, which is not empty, at which the state has about its least size.
fn first_free(moments: &[Moment]) -> Moment {
    let least = moments.iter().map(|moment| moment.state_bytes).min().unwrap_or_default();
    *moments.iter().find(|moment| moment.state_bytes as f64 <= least as f64 * TOLERANCE).expect("one is the least")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_free_at_the_response_unless_the_state_shrinks_later() {
        let free_at = |sizes: &[u64]| {
            let moment = |(updates, size): (u64, &u64)| Moment { elapsed: Duration::ZERO, updates, state_bytes: *size };
            first_free(&(0..).zip(sizes).map(moment).collect::<Vec<_>>()).updates
        };
        assert_eq!(free_at(&[100, 100, 99]), 0);
        assert_eq!(free_at(&[100, 150, 120]), 0);
        assert_eq!(free_at(&[200, 250, 102, 100, 130]), 2);
    }
}
