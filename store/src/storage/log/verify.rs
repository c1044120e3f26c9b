//! The read-only check of a log before a start: every record of every segment, and the sync mark.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::Disk;
use super::record::{Flaw, Kind};
use super::recovery::{self, Found, clamp_committed};
use super::segment::{self, PREAMBLE_BYTES, Scan};
use super::sync_mark::{self, SyncMark};
use super::tail::next_index;
use super::{Error, LogId, State};

/// A log whose records are all intact.
pub(crate) struct Verified {
    pub(crate) state: State,
    /// The newest segment.
    pub(crate) path: PathBuf,
    /// The end of the last record in the newest segment.
    pub(crate) end: u64,
    /// Whether the sync mark is from a later run than the segments.
    pub(crate) is_old_copy: bool,
    /// The committed mark as written. It may be ahead of the entries.
    committed: Option<LogId>,
    /// The first entry of each term, in the order of indexes.
    terms: Vec<LogId>,
}

impl Verified {
    /// The id at `index`, from the last purged entry to the last one.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        if !(next_index(self.state.purged)..next_index(self.state.last)).contains(&index) {
            return self.state.purged.filter(|purged| purged.index == index);
        }
        self.terms.iter().rfind(|first| first.index <= index).map(|first| LogId { term: first.term, index })
    }

    /// Whether this log's entry at `index` is known to be committed.
    pub(crate) fn is_committed(&self, index: u64) -> bool {
        let marked = self.committed.filter(|id| self.id_at(id.index) == Some(*id));
        index < next_index(marked).max(next_index(self.state.purged))
    }
}

/// Returns the first damage, or `None` if `dir` has no segment.
pub(crate) fn verify(disk: &dyn Disk, dir: &Path) -> Result<Option<Verified>, Error> {
    let mark = sync_mark::read(disk, dir)?;
    let names = disk.list(dir).map_err(Error::io("list", dir))?;
    let Some(found) = recovery::read(disk, dir, &names)? else {
        return mark.map_or(Ok(None), |mark| Err(Error::Missing { path: dir.join(segment::name(mark.segment)) }));
    };
    let terms = read_terms(&found)?;
    let is_old_copy = mark.map_or(Ok(false), |mark| check_end(&found, dir, mark))?;
    let path = found.segments.back().expect("a log has a segment").path.clone();
    let mut state = found.replay.state;
    let committed = state.committed;
    clamp_committed(&mut state);
    Ok(Some(Verified { state, path, end: found.end, is_old_copy, committed, terms }))
}

fn read_terms(found: &Found) -> Result<Vec<LogId>, Error> {
    let mut terms: Vec<LogId> = Vec::new();
    for segment in &found.segments {
        let end = segment.end.get().copied().unwrap_or(found.end);
        let mut scan = Scan::new(Arc::clone(segment), PREAMBLE_BYTES as u64, end);
        while scan.offset() < end {
            let offset = scan.offset();
            let met = scan.next()?.map_err(|flaw| recovery::damaged(segment, offset, flaw.to_string()))?;
            if let (Kind::Entry, Some(id)) = (met.header.kind, met.header.id) {
                // After a truncation, an entry replaces those from its index on.
                terms.truncate(terms.partition_point(|first| first.index < id.index));
                if terms.last().is_none_or(|first| first.term != id.term) {
                    terms.push(id);
                }
            }
        }
    }
    Ok(terms)
}

/// Fails if the log ends before the mark, unless it is an intact copy from an earlier run. Returns whether it is one.
fn check_end(found: &Found, dir: &Path, mark: SyncMark) -> Result<bool, Error> {
    let newest = found.segments.back().expect("a log has a segment");
    if mark.segment > newest.number {
        return Err(Error::Missing { path: dir.join(segment::name(newest.number + 1)) });
    }
    if mark.segment < newest.number || mark.offset <= found.end {
        return Ok(false);
    }
    let flaw = Scan::new(Arc::clone(newest), found.end, newest.bytes).next()?.err().unwrap_or(Flaw::Header);
    if mark.life > found.replay.life && flaw != Flaw::Payload {
        return Ok(true);
    }
    Err(recovery::damaged(newest, found.end, format!("{flaw}; the file had been synced up to offset {}", mark.offset)))
}
