//! Turns the state that was converted ahead into that of the import, once etcd has stopped.
//!
//! The import gets hard links to its files, so a start that is interrupted can adopt it again.

use std::path::Path;
use std::sync::Arc;

use fairlead_etcdfile::wal::{self, Wal};

use super::Ahead;
use super::tip::Tip;
use crate::base::config::Config;
use crate::offline::migration::backend::Backend;
use crate::offline::migration::directory::{Converted, failed};
use crate::offline::migration::history::ENTRIES_MAX;
use crate::offline::migration::layout::Layout;
use crate::offline::migration::replica::{RECORD, digest};
use crate::offline::migration::source::{Source, about};
use crate::offline::migration::{Error, Replica};
use crate::raft;
use crate::storage::engine::open::OpenEngine;
use crate::storage::engine::rocks::RocksEngine;
use crate::storage::engine::{Batch, Family};

/// Bytes of entries that are held before they are applied.
const APPLY_BYTES: usize = 1 << 20;

/// Every error is a reason to import in full.
pub(in crate::offline::migration) fn adopt(
    ahead: &Ahead,
    layout: &Layout,
    wal_dir: &Path,
    config: &Config,
    open: OpenEngine,
) -> Result<Converted, Error> {
    let mut replica = Replica::open(&ahead.state()).map_err(failed)?;
    let (path, prepared) = (layout.member.join("snap/db"), replica.applied().index);
    let mut backend = Backend::open(&path).map_err(about(&path))?;
    let tip = Tip::read(&mut backend, config.election_timeout).map_err(about(&path))?;
    let wal = open_end(wal_dir, prepared)?;
    catch_up(&mut replica, &wal, &backend)?;
    tip.check(&replica)?;
    fail::fail_point!("import::caught_up");

    let converted = Arc::clone(&replica.engine);
    let link: OpenEngine = Arc::new(move |directory| {
        converted.checkpoint(directory)?;
        // What every start verifies, while a full import is still possible.
        RocksEngine::open_read_only(directory)?.verify(true)?;
        open(directory)
    });
    let engine = raft::open_state(&layout.staged.join("state"), link).map_err(failed)?;
    let mut batch = Batch::default();
    batch.delete(Family::Meta, RECORD);
    engine.write(batch)?;
    fail::fail_point!("import::linked");
    replica.converter.load(&engine)?;
    let applied = replica.applied();
    let replayed = applied.index - prepared;
    tracing::info!(target: "migration", index = applied.index, replayed, "using the state that was converted ahead");
    Ok(Converted { source: Source { backend, wal, applied, has_tail: true }, converter: replica.converter, engine })
}

/// The WAL from the file with entry `index` on, and the file before it if the log that we keep may begin there.
fn open_end(wal_dir: &Path, index: u64) -> Result<Wal, Error> {
    let purged = || Error::Invalid(format!("etcd has purged the WAL file with entry {index}, the last converted one"));
    let needed = wal::file_with(wal_dir, index)?.ok_or_else(purged)?;
    let wanted = wal::file_with(wal_dir, index.saturating_sub(ENTRIES_MAX))?;
    Ok(Wal::open_from(wal_dir, needed.saturating_sub(u64::from(wanted != Some(needed))))?)
}

/// Checks that `replica` is on the committed part of `wal`, and applies what `backend` has beyond it.
fn catch_up(replica: &mut Replica, wal: &Wal, backend: &Backend) -> Result<(), Error> {
    let (prepared, stored, commit) = (replica.applied(), backend.consistent_index, wal.hard_state.commit);
    let (index, target) = (prepared.index, prepared.index.max(stored));
    let doubt = |reason: String| Err(Error::Invalid(reason));
    if replica.provenance.owner != Some((wal.owner.cluster, wal.owner.member)) {
        return doubt("it was converted from another member or cluster".to_owned());
    }
    if index > commit.max(stored) {
        return doubt(format!("it is at entry {index}, but etcd has committed only {}", commit.max(stored)));
    }
    let has_gap = target > index && wal.first_without_gap(target).is_none_or(|first| first > index + 1);
    if has_gap || wal.snapshots.iter().any(|at| at.index > target) || commit > wal.last_index().max(target) {
        return doubt(format!("the WAL lacks entries after {index}, as when etcd has received a snapshot"));
    }
    // A crash can leave the database ahead of the WAL, whose entry at that index was then never committed.
    if (index > 0 && wal.term_at(index) != Some(prepared.term))
        || (backend.term > 0 && stored >= index && wal.term_at(stored).is_none_or(|term| term < backend.term))
    {
        return doubt(format!("the WAL has another term than the state at entry {index} or {stored}"));
    }
    // All restores of a member have the same ids, and the same entries in term 1.
    let Some(expected) = replica.provenance.digest.filter(|_| prepared.term > 1) else {
        return doubt(
            "it ends at a snapshot or a restore, so no entry shows that it is from this directory".to_owned(),
        );
    };
    let (mut entries, mut group, mut bytes) = (wal.entries_after(index.saturating_sub(1))?, Vec::new(), 0);
    if entries.next().transpose()?.map(|entry| digest(&entry)) != Some(expected) {
        return doubt(format!("the WAL has another entry {index} than was converted, as after a restore"));
    }
    for entry in entries.take((target - index) as usize) {
        let entry = entry?;
        bytes += entry.data.len() + size_of_val(&entry);
        group.push(entry);
        if bytes >= APPLY_BYTES {
            replica.apply(&std::mem::take(&mut group)).map_err(failed)?;
            bytes = 0;
        }
    }
    replica.apply(&group).map_err(failed)
}
