//! Whether an intact identity, log and state belong together.
//!
//! A crash can leave the state ahead of the log, or on another branch than the log's uncommitted tail: a flush and the install
//! of a snapshot do not wait for the log. Nothing that is rejected here can result from a crash.

use std::path::Path;

use super::state::State;
use super::{Kind, Part, Problem};
use crate::raft::seed;
use crate::state::data_dir::Identity;
use crate::storage::log::Verified;

/// For an IDENTITY without a checksum: the state has the incarnation that each member has published.
pub(super) fn identity_and_state(identity: &Identity, path: &Path, state: &State) -> Result<(), Problem> {
    let agrees = |(id, incarnation): (&u64, &u64)| (*id == identity.member) == (*incarnation == identity.incarnation);
    if state.incarnations.iter().all(agrees) {
        return Ok(());
    }
    Err(Problem::new(Part::Identity, Kind::Mismatch, path, "the database has another member id or incarnation"))
}

pub(super) fn log_and_state(log: &Verified, state: &State) -> Result<(), Problem> {
    let of_state = |reason: String| Problem::new(Part::State, Kind::Mismatch, &state.manifest, reason);
    if let Some(purged) = log.state.purged
        && state.applied.is_none_or(|applied| applied.index < purged.index)
    {
        let (from, to) = (state.applied.map_or(0, |applied| applied.index + 1), purged.index);
        return Err(of_state(format!(
            "entries {from} to {to} are in neither the database nor the raft log; this file is cut short or an old copy"
        )));
    }
    if let Some(applied) = state.applied
        && let Some(logged) = log.id_at(applied.index).filter(|id| *id != applied && log.is_committed(id.index))
    {
        return Err(of_state(format!(
            "the database has applied entry {applied}, but the raft log has committed {logged}"
        )));
    }
    let of_log = |kind, reason: &str| Problem::new(Part::Log, kind, &log.path, reason).at(log.end);
    // A vote is durable before anything of its term is accepted.
    let has_lost_vote = seed::is_vote_before(log.state.vote.clone(), state.applied.map_or(0, |applied| applied.term));
    if has_lost_vote.map_err(|error| of_log(Kind::Corrupt, &error.to_string()))? || log.is_old_copy {
        return Err(of_log(
            Kind::Mismatch,
            "the raft log is an old copy or has lost its end: it lacks later votes and entries",
        ));
    }
    Ok(())
}
