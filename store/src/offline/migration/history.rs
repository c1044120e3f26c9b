//! The entries before the imported state that our log keeps, so that a member that lags catches up without a snapshot.
//!
//! An entry is converted with the members, users and roles of its time. Only those of the state are known, so the history
//! begins after their last change. It has no entry that a member which catches up might apply differently than etcd did.

use std::collections::VecDeque;

use fairlead_etcdfile::wal::Entries;

use super::Error;
use super::entries::Converter;
use super::source::Source;
use crate::storage::log::{self, LogId};

/// Bounds the time that a start spends on the history.
pub(super) const ENTRIES_MAX: u64 = 50_000;

/// The beginning of our log.
pub(super) struct History<'a> {
    /// The entry before the first one, unless the log begins with the first of all.
    pub(super) purged: Option<LogId>,
    /// They end with the state's entry.
    pub(super) entries: VecDeque<log::Entry>,
    /// The WAL's entries after that.
    pub(super) tail: Entries<'a>,
}

/// `converter` must be at the state's entry. The entries have about `bytes_max` at most.
pub(super) fn read<'a>(source: &'a Source, converter: &Converter, bytes_max: u64) -> Result<History<'a>, Error> {
    let applied = source.applied.index;
    let first = source.wal.first_without_gap(applied).filter(|_| source.has_tail);
    let first = if converter.doubts.has_alarm() || may_have_had_alarm(source)? { None } else { first };
    let before = first.map_or(applied, |first| (first - 1).max(applied.saturating_sub(ENTRIES_MAX)));
    let (mut tail, mut earlier, mut bytes) = (source.wal.entries_after(before)?, VecDeque::new(), 0);
    for entry in tail.by_ref().take((applied - before) as usize) {
        let entry = entry?;
        bytes += entry.data.len() as u64;
        earlier.push_back(entry);
        while bytes > bytes_max
            && let Some(oldest) = earlier.pop_front()
        {
            bytes -= oldest.data.len() as u64;
        }
    }
    let (mut purged, mut entries) = (source.applied_id(), VecDeque::new());
    while let Some(entry) = earlier.pop_back() {
        let id = LogId { term: entry.term, index: entry.index - 1 };
        purged = Some(id);
        // The oldest one only says where the log begins.
        if earlier.is_empty() || Converter::reconfigures(&entry) || Converter::changes_alarms(&entry) {
            break;
        }
        let Ok(payload) = converter.convert_earlier(&entry) else { break };
        entries.push_front(log::Entry { id, payload });
    }
    Ok(History { purged, entries, tail })
}

/// etcd 3.4 saves a change of the alarms without its index, so its database may lack an alarm that was active at that index.
fn may_have_had_alarm(source: &Source) -> Result<bool, Error> {
    if source.has_tail && source.backend.term == 0 {
        for entry in source.wal.entries_after(source.applied.index)? {
            if Converter::changes_alarms(&entry?) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
