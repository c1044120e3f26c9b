//! The revision bump of a restore: moves the revision forward and marks the new revision as compacted.
//!
//! Clients that saw later revisions of the old cluster then get "compacted" for them, and read the store again.
//! Guarantees: keys keep their values and revisions. Does not: remove history; the state must have been loaded without it.
//! Source: etcd `etcdutl/snapshot/v3_snapshot.go`.

use bytes::Bytes;

use super::compact::Progress;
use super::revision::{Compaction, Revision};
use super::store::read_state;
use crate::storage::engine::{Batch, Engine, Error, Family, schema};

use crate::state::jump::REVISION_MAX;

/// Adds the records of a bump by `amount` to `batch`. History and Graves of `engine` must be empty, and Base may
/// have only the large values of live keys.
pub(crate) fn bump_revision(engine: &dyn Engine, amount: u64, batch: &mut Batch) -> Result<(), Error> {
    let failed = |reason: String| Error::Io { operation: "revision bump", reason };
    let mut state = read_state(|key| engine.get(Family::Meta, key)).map_err(|error| failed(error.to_string()))?;
    let Some(revision) = state.revision.checked_add_unsigned(amount).filter(|sum| *sum <= REVISION_MAX) else {
        return Err(failed(format!("revision {} plus {amount} is above {REVISION_MAX}", state.revision)));
    };
    state.revision = revision;
    state.compaction = Compaction { revision, ceiling: revision, prior: state.compaction.revision };
    state.account.compact(state.account.written, state.account.live);
    state.account.defragment();
    batch.put(Family::Meta, schema::META_MVCC, state.encode());
    batch.put(Family::Meta, schema::META_BUMPED, Bytes::copy_from_slice(&revision.to_be_bytes()));
    Progress { base: revision, removed: revision, running: None, next: Revision::default() }.save(batch);
    Ok(())
}
