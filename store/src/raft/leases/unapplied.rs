//! The leases that committed entries will change once they are applied.
//!
//! A renewal has to follow every committed entry that concerns its lease. It need not wait for the others, and a delete of a
//! million keys keeps apply busy for longer than many leases last. Responses on a stream come in order, but a renewal that
//! waits during such a delete is overtaken. A follower goes on allowing that after its own delete, because the leader may finish later.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use tokio::sync::Mutex;

use crate::base::simulated;
use crate::state::apply::Proposal;
use crate::state::command::{Command, decode_header};
use crate::storage::log::Log;

/// With more entries to apply, a renewal waits.
const ENTRIES_MAX: u64 = 4096;
const READ_BYTES: usize = 1 << 20;

pub(super) struct Unapplied {
    log: Log,
    seen: Mutex<Seen>,
}

/// What was read of the log. Committed entries never change, so it holds in any term.
#[derive(Default)]
struct Seen {
    end: u64,
    /// The last entry that concerns each lease; `None` stands for all.
    last: HashMap<Option<i64>, u64>,
}

impl Unapplied {
    pub(super) fn new(log: Log) -> Self {
        Self { log, seen: Mutex::default() }
    }

    /// Whether none of these committed entries, which begin with the first that is not applied, concerns the lease `id`.
    pub(super) async fn spare(&self, id: i64, entries: Range<u64>) -> bool {
        if entries.end.saturating_sub(entries.start) > ENTRIES_MAX {
            return false;
        }
        let mut seen = self.seen.lock().await;
        if seen.end < entries.end {
            // No caller needs applied entries, not even one that began before they were.
            seen.last.retain(|_, index| *index >= entries.start);
            seen.end = seen.end.max(entries.start);
        }
        while seen.end < entries.end {
            let (log, from) = (self.log.clone(), seen.end);
            let read = move || {
                let read = log.read(from, entries.end, READ_BYTES).ok().filter(|read| !read.is_empty())?;
                Some(read.into_iter().map(|entry| (entry.id.index, concerned(entry.payload))).collect::<Vec<_>>())
            };
            let Ok(Some(read)) = simulated::blocking(read).await else { return false };
            for (index, leases) in read {
                match leases {
                    Some(leases) => seen.last.extend(leases.into_iter().map(|id| (Some(id), index))),
                    None => seen.last.extend([(None, index)]),
                }
                seen.end = index + 1;
            }
        }
        [None, Some(id)].iter().all(|lease| seen.last.get(lease).is_none_or(|index| *index < entries.start))
    }
}

/// The leases that an entry concerns; `None` if it may concern any.
fn concerned(mut entry: Bytes) -> Option<Vec<i64>> {
    let (mut leases, (_, count)) = (Vec::new(), decode_header(&mut entry).ok()?);
    for _ in 0..count {
        let command = match Proposal::decode(&mut entry).ok()? {
            Proposal::Command(command) | Proposal::Stamped(_, command) | Proposal::Once(_, _, command) => command,
            Proposal::Auth(_) | Proposal::Cluster(_) => continue,
            Proposal::Fence(_) | Proposal::Jump(_) => return None,
        };
        match command {
            Command::LeaseGrant(grant) => leases.push(grant.id),
            Command::LeaseRevoke(revoke) => leases.push(revoke.id),
            Command::LeaseExpire { id, .. } => leases.push(id),
            Command::LeaseCheckpoint(request) => leases.extend(request.checkpoints.iter().map(|it| it.id)),
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact(_)
            | Command::Alarm(_)
            | Command::MemberPublish { .. } => {}
        }
    }
    Some(leases)
}
