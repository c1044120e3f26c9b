//! Moves the log up to the state after a crash that left the state ahead. `integrity` has checked that a crash explains it.

use crate::raft::base::error::Error;
use crate::storage::log::{Log, LogId};

/// Resets the log to `applied` unless it has that entry or has purged it. An entry that cannot be read is an error.
pub(crate) async fn align(log: &Log, applied: LogId) -> Result<(), Error> {
    let (known, LogId { term, index }) = (log.state(), applied);
    if known.purged.is_some_and(|purged| purged.index >= index)
        || log.read(index, index + 1, 1)?.first().is_some_and(|entry| entry.id == applied)
    {
        return Ok(());
    }
    tracing::warn!(target: "raft", term, index, "the raft log does not contain the applied entry; resetting the log to the applied index");
    Ok(log.reset(applied).await?)
}
