//! Checkpoints: what is left of leases, written into the state now and then, so that a cluster which changes leaders
//! often does not keep them for ever (etcd#13508).
//!
//! Does not: answer anybody. A checkpoint that fails is made again at the next interval.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_proto::served::etcdserverpb as pb;
use tokio::time::Instant;

use super::expiry::Leadership;
use super::lessor::Lessor;
use crate::state::command::Command;

/// Checkpoints and notes that are written in one second.
const PER_SECOND_MAX: u32 = 10_000;

/// Proposes every checkpoint that is due, at most `per_entry_max` in an entry, one entry after another.
pub(super) async fn propose_due(lessor: &Mutex<Lessor>, leadership: &Arc<dyn Leadership>, per_entry_max: usize) {
    let checkpointing = lessor.lock().expect("no holder panics").checkpointing();
    loop {
        let (began, until_applied) = (Instant::now(), checkpointing.write().await);
        let due = lessor.lock().expect("no holder panics").due_checkpoints(Instant::now(), per_entry_max);
        if due.is_empty() {
            return;
        }
        let checkpoints = due.iter().map(|&(id, remaining_ttl)| pb::LeaseCheckpoint { id, remaining_ttl }).collect();
        let command = Command::LeaseCheckpoint(pb::LeaseCheckpointRequest { checkpoints });
        if let Err(error) = leadership.checkpoint(command).await {
            tracing::warn!(target: "lease", leases = due.len(), %error, "failed to write lease checkpoints");
            return;
        }
        drop(until_applied);
        let count = u32::try_from(due.len()).unwrap_or(u32::MAX);
        tokio::time::sleep_until(began + Duration::from_secs(1) * count / PER_SECOND_MAX).await;
    }
}
