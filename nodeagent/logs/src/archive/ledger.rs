//! What one destination has received, and what it never will.
//!
//! The file may lag, and lines are then sent again. Counts and cursors are saved together, so a repeated line counts once.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::{Source, Stream};
use crate::destination::Filter;
use crate::report::{Progress, Reason};
use crate::{SECOND, files, lock, now};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Saved {
    name: String,
    filter: Filter,
    /// By stream, the number of the first line that is not settled.
    cursors: HashMap<String, u64>,
    sent: u64,
    dropped: BTreeMap<Reason, u64>,
}

/// The lines that a shipper has taken and not yet settled.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// By stream, the lowest number.
    pub(crate) first: HashMap<String, u64>,
    pub(crate) lines: u64,
    pub(crate) oldest_time: Option<i64>,
}

#[derive(Debug, Default)]
struct State {
    /// Here the cursors are past the lines in flight.
    saved: Saved,
    in_flight: InFlight,
    /// Counts the shippers, so that a cancelled one changes nothing.
    epoch: u64,
    is_dirty: bool,
    is_deleted: bool,
}

#[derive(Debug)]
pub(crate) struct Ledger {
    path: PathBuf,
    state: Mutex<State>,
    /// The part of the report that is not saved.
    pub(crate) notes: Mutex<Progress>,
    writing: Mutex<()>,
}

impl State {
    fn cursor(&self, stream: &Stream) -> u64 {
        self.saved.cursors.get(&stream.id).copied().unwrap_or_else(|| stream.start())
    }

    fn settled(&self) -> Saved {
        let mut saved = self.saved.clone();
        for (id, first) in &self.in_flight.first {
            saved.cursors.entry(id.clone()).and_modify(|cursor| *cursor = *first);
        }
        saved
    }

    fn add_dropped(&mut self, reason: Reason, lines: u64) {
        if lines > 0 {
            *self.saved.dropped.entry(reason).or_default() += lines;
            self.is_dirty = true;
        }
    }
}

impl Ledger {
    /// A ledger that cannot be read starts empty, so that everything is sent again.
    pub(super) fn open(path: PathBuf, streams: &[Arc<Stream>]) -> Ledger {
        let loaded = files::load(&path).inspect_err(
            |error| tracing::warn!(path = %path.display(), %error, "cannot read a log destination's position"),
        );
        let mut saved: Saved = loaded.ok().flatten().unwrap_or_default();
        // Lines past a stream's end were only in memory. If the runtime's file has lost them too, their numbers go to other lines.
        let earlier = std::mem::take(&mut saved.cursors);
        for stream in streams {
            if let Some(cursor) = earlier.get(&stream.id) {
                saved.sent = saved.sent.saturating_sub(cursor.saturating_sub(stream.end()));
                saved.cursors.insert(stream.id.clone(), stream.end().min(*cursor));
            }
        }
        Ledger {
            path,
            state: Mutex::new(State { is_dirty: saved.cursors != earlier, saved, ..State::default() }),
            notes: Mutex::default(),
            writing: Mutex::default(),
        }
    }

    /// Hands the ledger to a new shipper, which takes the lines in flight again. Returns its epoch.
    pub(crate) fn begin(&self, name: &str, filter: Filter) -> u64 {
        let mut state = lock(&self.state);
        state.saved = Saved { name: name.to_owned(), filter, ..state.settled() };
        (state.in_flight, state.is_dirty) = (InFlight::default(), true);
        state.epoch += 1;
        state.epoch
    }

    pub(super) fn wants(&self, source: Source) -> bool {
        lock(&self.state).saved.filter.sources.contains(&source)
    }

    pub(super) fn sent(&self) -> u64 {
        lock(&self.state).saved.sent
    }

    /// The next line to take, if the stream has one for this destination.
    pub(crate) fn next(&self, stream: &Stream) -> Option<u64> {
        let state = lock(&self.state);
        Some(state.cursor(stream))
            .filter(|cursor| *cursor < stream.end() && state.saved.filter.selects(&stream.metadata))
    }

    /// Whether lines of the stream wait for this destination, or are in flight.
    pub(super) fn has_unsent(&self, stream: &Stream) -> bool {
        self.next(stream).is_some() || lock(&self.state).in_flight.first.contains_key(&stream.id)
    }

    /// Marks lines as in flight. Fails if they were dropped meanwhile, or the shipper was replaced.
    pub(crate) fn take(&self, epoch: u64, stream: &Stream, numbers: std::ops::Range<u64>) -> bool {
        let mut state = lock(&self.state);
        let is_current = state.epoch == epoch && state.cursor(stream) == numbers.start;
        if is_current {
            state.saved.cursors.insert(stream.id.clone(), numbers.end);
            state.in_flight.first.entry(stream.id.clone()).or_insert(numbers.start);
            state.in_flight.lines += numbers.end - numbers.start;
        }
        is_current
    }

    pub(crate) fn settle(&self, epoch: u64, in_flight: InFlight, sent: u64, dropped: &[Reason]) {
        let mut state = lock(&self.state);
        if state.epoch == epoch {
            state.is_dirty |= sent > 0 || state.in_flight.first != in_flight.first;
            state.in_flight = in_flight;
            state.saved.sent += sent;
            dropped.iter().for_each(|reason| state.add_dropped(*reason, 1));
        }
    }

    /// Counts the lines before `number` that have not been taken as dropped.
    pub(crate) fn skip(&self, stream: &Stream, number: u64, reason: Reason) {
        let mut state = lock(&self.state);
        let cursor = state.cursor(stream);
        let is_unknown = stream.metadata.source.is_none();
        if cursor < number && (is_unknown || state.saved.filter.selects(&stream.metadata)) {
            state.add_dropped(if is_unknown { Reason::Damaged } else { reason }, number - cursor);
            state.saved.cursors.insert(stream.id.clone(), number);
        }
    }

    /// Counts lines that never reached the archive.
    pub(super) fn miss(&self, stream: &Stream, lines: u64) {
        let mut state = lock(&self.state);
        if state.saved.filter.selects(&stream.metadata) {
            state.add_dropped(Reason::NotCollected, lines);
        }
    }

    pub(super) fn forget(&self, stream: &Stream) {
        lock(&self.state).saved.cursors.remove(&stream.id);
    }

    /// The destination's name and progress.
    pub(crate) fn progress(&self, streams: &[Arc<Stream>]) -> (String, Progress) {
        let (mut notes, state) = (lock(&self.notes).clone(), lock(&self.state));
        let selected = streams.iter().filter(|stream| state.saved.filter.selects(&stream.metadata));
        let waiting: u64 = selected.map(|stream| stream.end().saturating_sub(state.cursor(stream))).sum();
        let unknown = streams.iter().filter(|stream| stream.metadata.source.is_none());
        if let lines @ 1.. = unknown.map(|stream| stream.end().saturating_sub(state.cursor(stream))).sum::<u64>() {
            notes.warning = format!("{lines} lines are not shipped, because their pod's metadata is damaged");
        }
        let age = state.in_flight.oldest_time.map_or(0, |time| now().saturating_sub(time) / SECOND);
        let progress = Progress {
            sent_lines: state.saved.sent,
            pending_lines: waiting + state.in_flight.lines,
            lag_seconds: age.try_into().unwrap_or(0),
            dropped_lines: state.saved.dropped.clone(),
            ..notes
        };
        (state.saved.name.clone(), progress)
    }

    pub(super) fn save(&self) {
        let _writing = lock(&self.writing);
        let saved = {
            let mut state = lock(&self.state);
            (std::mem::take(&mut state.is_dirty) && !state.is_deleted).then(|| state.settled())
        };
        if let Some(Err(error)) = saved.map(|saved| files::save(&self.path, &saved)) {
            lock(&self.state).is_dirty = true;
            tracing::warn!(path = %self.path.display(), %error, "cannot save a log destination's position");
        }
    }

    pub(super) fn delete(&self) {
        let _writing = lock(&self.writing);
        lock(&self.state).is_deleted = true;
        if let Err(error) = files::if_present(std::fs::remove_file(&self.path)) {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a log destination's position");
        }
    }
}
