//! A series of segments, bounded in bytes and age.
//!
//! A segment is complete from its start to its last mark, and the next one starts there. Any time that no segment covers is a
//! gap, whatever lost it: a crash, a full disk, a damaged or deleted file.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use fairlead_client::planted::{self, Bug};
use fairlead_journal::{ENTRIES_MAX, Gap, GapReason, Page, Query};
use fairlead_sync::Mutex;

use crate::files::Files;
use crate::segment::{self, Decoded, Draft, Encoder};

const SEGMENT_BYTES_MAX: u64 = 128 << 10;
/// Even a small log must hold a burst until the next flush.
const MEMORY_BYTES_MIN: u64 = 1 << 20;
/// An idle log is marked this often, in microseconds, which bounds the gap before a crash.
const IDLE_MARK_INTERVAL: u64 = 30_000_000;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) disk_bytes: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) age_micros: u64,
}

impl Limits {
    pub(crate) fn new(disk_bytes: u64, age_micros: u64) -> Limits {
        Limits { disk_bytes, memory_bytes: (disk_bytes / 8).max(MEMORY_BYTES_MIN).min(disk_bytes), age_micros }
    }
}

#[derive(Clone, Debug, Default)]
struct Segment {
    start: u64,
    /// Empty once a full segment is in its file.
    memory: Arc<Vec<u8>>,
    /// How much of `memory` is in the file.
    flushed: usize,
    file_bytes: u64,
}

#[derive(Debug, Default)]
struct State {
    full: VecDeque<Segment>,
    active: Segment,
    encoder: Encoder,
    /// The highest position given out.
    position: u64,
}

#[derive(Debug)]
pub(crate) struct Log {
    limits: Limits,
    files: Option<Files>,
    state: Mutex<State>,
}

impl State {
    fn advance(&mut self, now: u64) -> u64 {
        self.position = now.max(self.position + 1);
        self.position
    }

    fn mark(&mut self, now: u64) {
        segment::mark(self.advance(now), Arc::make_mut(&mut self.active.memory));
    }
}

impl Log {
    pub(crate) fn in_memory(limits: Limits, now: u64) -> Log {
        let state = State { active: Segment { start: now, ..Segment::default() }, position: now, ..State::default() };
        Log { limits, files: None, state: Mutex::new(state) }
    }

    /// Reads only the newest file.
    pub(crate) fn open(files: Files, limits: Limits, now: u64) -> io::Result<Log> {
        let segments =
            files.list()?.into_iter().map(|(start, file_bytes)| Segment { start, file_bytes, ..Segment::default() });
        let full: VecDeque<Segment> = segments.collect();
        let end = full.back().map_or(0, |last| Decoded::new(files.read(last.start)).until.max(last.start + 1));
        let is_complete = files.take_stop()? == Some(end) || planted::is(Bug::JournalHidesCrash) && end > 0;
        let start = if is_complete { end } else { now.max(end + 1) };
        let state =
            State { full, active: Segment { start, ..Segment::default() }, position: start, ..State::default() };
        Ok(Log { limits, files: Some(files), state: Mutex::new(state) })
    }

    pub(crate) fn append(&self, draft: &Draft<'_>) {
        let state = &mut *self.state.lock();
        let position = state.advance(draft.time);
        state.encoder.append(draft, position, Arc::make_mut(&mut state.active.memory));
        if state.active.memory.len() as u64 >= (self.limits.memory_bytes / 8).min(SEGMENT_BYTES_MAX) {
            self.rotate(state, position);
        }
    }

    /// Starts a new segment, and drops the oldest from memory if they exceed its limit.
    fn rotate(&self, state: &mut State, now: u64) {
        state.mark(now);
        Arc::make_mut(&mut state.active.memory).shrink_to_fit();
        let next = Segment { start: state.position, ..Segment::default() };
        state.full.push_back(std::mem::replace(&mut state.active, next));
        state.encoder = Encoder::default();
        let mut bytes = 0;
        for segment in state.full.iter_mut().rev().take_while(|segment| !segment.memory.is_empty()) {
            bytes += segment.memory.len() as u64;
            if bytes > self.limits.memory_bytes {
                segment.memory = Arc::default();
            }
        }
        state.full.retain(|segment| segment.file_bytes > 0 || !segment.memory.is_empty());
    }

    /// Applies the limits and writes what is new. Blocks, but not while it holds the lock. Calls must not overlap.
    pub(crate) fn flush(&self, now: u64, is_last: bool) -> io::Result<()> {
        let expired = self.expire(now);
        let Some(files) = &self.files else { return Ok(()) };
        let removed: Vec<_> = expired.into_iter().map(|start| files.remove(start)).collect();
        let (pending, position) = {
            let state = &mut *self.state.lock();
            let has_news = state.active.flushed < state.active.memory.len();
            if has_news || is_last || now > state.position + IDLE_MARK_INTERVAL {
                state.mark(now);
            }
            let pending = state.full.iter().chain([&state.active]).filter(|each| each.flushed < each.memory.len());
            (pending.cloned().collect::<Vec<_>>(), state.position)
        };
        for written in pending {
            let file_bytes = files.write(written.start, written.file_bytes, &written.memory[written.flushed..])?;
            if !self.note_flushed(&written, file_bytes) {
                files.remove(written.start)?;
            }
        }
        if is_last {
            files.write_stop(position)?;
        }
        removed.into_iter().collect()
    }

    /// Returns whether the segment is still in the log.
    fn note_flushed(&self, written: &Segment, file_bytes: u64) -> bool {
        let state = &mut *self.state.lock();
        let is_full = written.start != state.active.start;
        let mut segments = state.full.iter_mut().chain([&mut state.active]);
        let Some(segment) = segments.rfind(|each| each.start == written.start) else { return false };
        (segment.flushed, segment.file_bytes) = (written.memory.len(), file_bytes);
        if is_full && segment.flushed == segment.memory.len() {
            segment.memory = Arc::default();
        }
        true
    }

    /// Removes the segments that are too old or too many, and returns their starts.
    fn expire(&self, now: u64) -> Vec<u64> {
        let state = &mut *self.state.lock();
        if !state.active.memory.is_empty() && now.saturating_sub(state.active.start) > self.limits.age_micros / 16 {
            self.rotate(state, now);
        }
        let size = |segment: &Segment| segment.file_bytes.max(segment.memory.len() as u64);
        let (mut bytes, mut expired) = (state.full.iter().chain([&state.active]).map(size).sum::<u64>(), Vec::new());
        while let Some(oldest) = state.full.front() {
            let end = state.full.get(1).unwrap_or(&state.active).start;
            if bytes <= self.limits.disk_bytes && now.saturating_sub(end) <= self.limits.age_micros {
                break;
            }
            bytes -= size(oldest);
            expired.push(oldest.start);
            state.full.pop_front();
        }
        expired
    }

    /// The newest [`ENTRIES_MAX`] matching entries, whatever the query's limit. Blocks, but not while it holds the lock.
    pub(crate) fn read(&self, query: &Query, apiserver: &str) -> Page {
        let segments: Vec<Segment> = {
            let state = self.state.lock();
            state.full.iter().chain([&state.active]).cloned().collect()
        };
        let (mut page, wanted, mut next_start) = (Page::default(), query.positions(), None);
        for Segment { start, memory, .. } in segments.into_iter().rev() {
            if start < wanted.end {
                let decoded = Decoded::new(match &self.files {
                    Some(files) if memory.is_empty() && next_start.is_some() => files.read(start),
                    _ => Arc::unwrap_or_clone(memory),
                });
                let end = decoded.until.max(start);
                if let Some(next_start) = next_start.filter(|next_start| end < wanted.end.min(*next_start)) {
                    page.gaps.push(Gap::new(apiserver, GapReason::Lost, end, next_start));
                }
                page.entries.extend(decoded.entries(query, apiserver).take(ENTRIES_MAX - page.entries.len()));
                page.next = page.entries.get(ENTRIES_MAX - 1).map_or(0, |last| last.position);
            }
            if page.next != 0 || start <= wanted.start {
                return page;
            }
            next_start = Some(start);
        }
        page.gaps.push(Gap::new(apiserver, GapReason::Expired, 0, next_start.unwrap_or_default()));
        page
    }
}
