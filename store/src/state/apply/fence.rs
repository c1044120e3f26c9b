//! What is applied while the [fence](crate::state::fence) is set, and the proposal that sets or cancels it.

use prost::Message as _;

use super::{Proposal, Tables};
use crate::state::command::Command;
use crate::state::fence::{Fence, KEY};
use crate::state::jump::Jump;
use crate::state::member::Answer;
use crate::storage::engine::{Batch, Family};

/// Whether `proposal` is applied while the fence is set. None of these changes anything that etcd's directory holds.
pub(crate) fn admits(proposal: &Proposal) -> bool {
    match proposal {
        Proposal::Fence(_) | Proposal::Jump(_) => true,
        Proposal::Command(command) => admits_command(command),
        // Root has to log in to cancel.
        Proposal::Auth(change) => change.is_login(),
        Proposal::Cluster(change) => change.is_archive_record(),
        Proposal::Stamped(..) | Proposal::Once(..) => false,
    }
}

/// A member cannot start without publishing itself.
fn admits_command(command: &Command) -> bool {
    matches!(command, Command::MemberPublish { .. } | Command::Alarm(_))
}

/// Keeps a jump for the cancellation.
pub(crate) fn defer(jump: Jump, tables: &Tables, batch: &mut Batch) {
    let next = tables.members.fence().get().deferring(jump);
    batch.put(Family::Meta, KEY, next.encode_to_vec());
    tables.members.fence().replace(next);
}

/// Applies the proposal `next`, which is in the entry at `index`.
pub(crate) fn apply(next: Fence, index: u64, tables: &Tables, batch: &mut Batch) -> Answer {
    let mirror = tables.members.fence();
    let next = Fence { index, ..next };
    if !next.follows(mirror.get()) {
        return Answer::Conflict;
    }
    batch.put(Family::Meta, KEY, next.encode_to_vec());
    mirror.replace(next);
    if next.is_set() {
        // The next sample of the leader's fitness would stop the clock too, but renewals fail from now on.
        let mut lessor = tables.lessor.lock().expect("no holder panics");
        lessor.age_for(tokio::time::Instant::now(), std::time::Duration::ZERO);
        tracing::warn!(target: "apply", index, "set the fence for the move back to etcd; rejecting writes, lease renewals and linearizable reads");
    } else {
        tracing::info!(target: "apply", index, "cancelled the fence");
    }
    Answer::Accepted
}
