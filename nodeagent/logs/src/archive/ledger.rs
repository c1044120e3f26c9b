//! What one destination has received, and what it never will.
//!
//! The file may lag, and lines are then sent again. Counts and cursors are saved together, so a repeated line counts once.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use fairlead_sync::Mutex;
use serde::{Deserialize, Serialize};

use super::{Source, Stream};
use crate::destination::Filter;
use crate::report::{Progress, Reason};
use crate::{SECOND, files, now};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Saved {
    name: String,
    filter: Filter,
    /// By stream, the number of the first line that is not settled.
    cursors: HashMap<String, u64>,
    /// By stream, the first line of a stack trace that began in the last block and ended in memory.
    #[serde(default)]
    restarts: HashMap<String, u64>,
    sent: u64,
    dropped: BTreeMap<Reason, u64>,
}

/// Why lines need not be sent any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Sent,
    Dropped(Reason),
    NotSelected,
}

#[derive(Debug, Default)]
struct State {
    saved: Saved,
    /// By stream, the starts and ends of the settled lines beyond its cursor. The gaps are at most one request's lines.
    ahead: HashMap<String, BTreeMap<u64, u64>>,
    /// Why unsent lines were last deleted.
    deleted_for: Option<Reason>,
    oldest_time: Option<i64>,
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

    /// The lines before `end` that are not settled.
    fn unsent(&self, stream: &Stream, end: u64) -> impl Iterator<Item = Range<u64>> {
        let settled = self.ahead.get(&stream.id).into_iter().flatten().map(|(start, end)| (*start, *end));
        let gap =
            move |next: &mut u64, (start, after): (u64, u64)| Some(std::mem::replace(next, after)..start.min(end));
        settled.chain([(end, end)]).scan(self.cursor(stream), gap).filter(|gap| !gap.is_empty())
    }

    fn count_unsent(&self, stream: &Stream, end: u64) -> u64 {
        self.unsent(stream, end).map(|gap| gap.end - gap.start).sum()
    }

    /// Settles lines, and returns how many of them were not settled before.
    fn mark(&mut self, stream: &Stream, numbers: Range<u64>) -> u64 {
        let (cursor, mut ahead) = (self.cursor(stream), self.ahead.remove(&stream.id).unwrap_or_default());
        let numbers = numbers.start.max(cursor)..numbers.end.max(cursor);
        let (mut merged, mut count) = (numbers.clone(), numbers.end - numbers.start);
        while let Some((&start, &end)) =
            ahead.range(..=numbers.end).next_back().filter(|(_, end)| **end >= numbers.start)
        {
            ahead.remove(&start);
            count -= end.min(numbers.end) - start.max(numbers.start);
            merged = merged.start.min(start)..merged.end.max(end);
        }
        if merged.start > cursor {
            ahead.insert(merged.start, merged.end);
        }
        self.saved.cursors.insert(stream.id.clone(), if merged.start > cursor { cursor } else { merged.end });
        self.ahead.extend((!ahead.is_empty()).then(|| (stream.id.clone(), ahead)));
        self.is_dirty = true;
        count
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
                let restart = saved.restarts.get(&stream.id).filter(|_| *cursor > stream.end());
                let resumed = stream.end().min(*restart.unwrap_or(cursor));
                saved.sent = saved.sent.saturating_sub(cursor.saturating_sub(resumed));
                saved.cursors.insert(stream.id.clone(), resumed);
            }
        }
        Ledger {
            path,
            state: Mutex::new(State { is_dirty: saved.cursors != earlier, saved, ..State::default() }),
            notes: Mutex::default(),
            writing: Mutex::default(),
        }
    }

    /// Hands the ledger to a new shipper. Returns its epoch.
    pub(crate) fn begin(&self, name: &str, filter: Filter) -> u64 {
        let mut state = self.state.lock();
        (state.saved.name, state.saved.filter, state.is_dirty) = (name.to_owned(), filter, true);
        state.epoch += 1;
        state.epoch
    }

    pub(super) fn wants(&self, source: Source) -> bool {
        self.state.lock().saved.filter.sources.contains(&source)
    }

    pub(super) fn sent(&self) -> u64 {
        self.state.lock().saved.sent
    }

    /// The first line of the stream that waits for this destination.
    pub(crate) fn first_unsent(&self, stream: &Stream) -> Option<u64> {
        let state = self.state.lock();
        Some(state.cursor(stream))
            .filter(|cursor| *cursor < stream.end() && state.saved.filter.selects(&stream.metadata))
    }

    /// The lines before `end` that are not settled, in order.
    pub(crate) fn unsent(&self, stream: &Stream, end: u64) -> Vec<Range<u64>> {
        self.state.lock().unsent(stream, end).collect()
    }

    pub(crate) fn set_oldest_time(&self, time: Option<i64>) {
        self.state.lock().oldest_time = time;
    }

    /// Takes the lines of records, in order.
    pub(crate) fn settle(&self, epoch: u64, stream: &Stream, records: &[(Range<u64>, Fate)]) {
        let state = &mut *self.state.lock();
        if state.epoch != epoch {
            return;
        }
        let stored = stream.stored();
        if let Some((numbers, _)) = records.iter().find(|(numbers, _)| numbers.contains(&stored)) {
            state.saved.restarts.remove(&stream.id);
            state.saved.restarts.extend((numbers.start < stored).then(|| (stream.id.clone(), numbers.start)));
        }
        for run in records.chunk_by(|(a, first), (b, second)| a.end == b.start && first == second) {
            let numbers = run[0].0.start..run[run.len() - 1].0.end;
            let (lines, new) = (numbers.end - numbers.start, state.mark(stream, numbers));
            match run[0].1 {
                Fate::Sent => {
                    state.saved.sent += lines;
                    // The others were deleted, and counted, while their request was under way.
                    if let Some(dropped) = state.deleted_for.and_then(|reason| state.saved.dropped.get_mut(&reason)) {
                        *dropped = dropped.saturating_sub(lines - new);
                    }
                }
                Fate::Dropped(reason) => state.add_dropped(reason, new),
                Fate::NotSelected => {}
            }
        }
    }

    /// Counts the unsent lines before `number` as dropped.
    pub(crate) fn skip(&self, stream: &Stream, number: u64, reason: Reason) {
        let mut state = self.state.lock();
        let is_unknown = stream.metadata.source.is_none();
        if state.cursor(stream) < number && (is_unknown || state.saved.filter.selects(&stream.metadata)) {
            let lines = state.mark(stream, 0..number);
            state.add_dropped(if is_unknown { Reason::Damaged } else { reason }, lines);
            state.deleted_for = Some(reason);
        }
    }

    /// Counts lines that never reached the archive.
    pub(super) fn miss(&self, stream: &Stream, lines: u64) {
        let mut state = self.state.lock();
        if state.saved.filter.selects(&stream.metadata) {
            state.add_dropped(Reason::NotCollected, lines);
        }
    }

    pub(super) fn forget(&self, stream: &Stream) {
        let mut state = self.state.lock();
        state.saved.cursors.remove(&stream.id);
        state.saved.restarts.remove(&stream.id);
        state.ahead.remove(&stream.id);
    }

    /// The destination's name and progress.
    pub(crate) fn progress(&self, streams: &[Arc<Stream>]) -> (String, Progress) {
        let (mut notes, state) = (self.notes.lock().clone(), self.state.lock());
        let selected = streams.iter().filter(|stream| state.saved.filter.selects(&stream.metadata));
        let pending_lines = selected.clone().map(|stream| state.count_unsent(stream, stream.end())).sum();
        if notes.error.is_empty()
            && let Some((stream, error)) = selected.filter_map(|stream| Some((stream, stream.failure()?))).next_back()
        {
            notes.error = format!("cannot collect the log of {}: {error}", stream.metadata);
        }
        let unknown = streams.iter().filter(|stream| stream.metadata.source.is_none());
        if let lines @ 1.. = unknown.map(|stream| stream.end().saturating_sub(state.cursor(stream))).sum::<u64>() {
            notes.warning = format!("{lines} lines are not shipped, because their pod's metadata is damaged");
        }
        let age = state.oldest_time.map_or(0, |time| now().saturating_sub(time) / SECOND);
        let progress = Progress {
            sent_lines: state.saved.sent,
            pending_lines,
            lag_seconds: age.try_into().unwrap_or(0),
            dropped_lines: state.saved.dropped.clone(),
            ..notes
        };
        (state.saved.name.clone(), progress)
    }

    pub(super) fn save(&self) {
        let _writing = self.writing.lock();
        let saved = {
            let mut state = self.state.lock();
            (std::mem::take(&mut state.is_dirty) && !state.is_deleted).then(|| state.saved.clone())
        };
        if let Some(Err(error)) = saved.map(|saved| files::save(&self.path, &saved)) {
            self.state.lock().is_dirty = true;
            tracing::warn!(path = %self.path.display(), %error, "cannot save a log destination's position");
        }
    }

    pub(super) fn delete(&self) {
        let _writing = self.writing.lock();
        self.state.lock().is_deleted = true;
        if let Err(error) = files::if_present(std::fs::remove_file(&self.path)) {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a log destination's position");
        }
    }
}
