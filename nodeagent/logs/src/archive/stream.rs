//! The lines of one run of a container: blocks on disk, followed by a head in memory.
//!
//! The runtime's file is the head's durable copy. A checkpoint is written after blocks, and only while the head is empty.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64};
use std::time::{Duration, Instant};

use fairlead_log_format::lines::{Line, Lines};
use fairlead_sync::Mutex;
use serde::{Deserialize, Serialize};

use super::losses::Cause;
use super::metadata::{Metadata, Source};
use super::pool;
use super::segments::{Content, Piece, Segments};
use super::tail::{Step, Tail};
use crate::report::Counters;
use crate::{SECOND, files, now};

/// The head becomes a block at this size or age.
const HEAD_BYTES: usize = 64 << 10;
const HEAD_AGE: Duration = Duration::from_secs(60);
const CHECKPOINT_PERIOD: Duration = Duration::from_secs(5);
const METADATA: &str = "metadata";
const CHECKPOINT: &str = "checkpoint";
const SET_ASIDE: &str = ".unreadable-";
/// The end of a line in which the runtime or the agent reports a gap; see `fairlead_cri::log_gap`.
const GAP: &[u8] = b"[fairlead: log lines are missing here]";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Checkpoint {
    tail: Tail,
    /// The number of the next line that `tail` yields.
    number: u64,
    /// The runtime's files are deleted.
    is_closed: bool,
    /// The container has exited, and `tail` is at the end of its log.
    #[serde(default)]
    is_at_exit: bool,
    /// Only in the file: a copy, for when the file `metadata` is damaged.
    metadata: Option<Box<Metadata>>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) segments: Segments,
    position: Checkpoint,
    head: Lines,
    head_since: Option<Instant>,
    saved_at: Option<Instant>,
    /// A required checkpoint has not been written. Each step retries it.
    owes_checkpoint: bool,
    /// Without a checkpoint or the last stored line to go by, the times of the stored lines that are yet to be read again. A line outside them is new, even
    /// an earlier one: the clock may be behind after a power failure.
    skip: Option<RangeInclusive<i64>>,
    has_metadata: bool,
    /// The directory holds a stream that could not be opened, whose blocks would hide new ones with the same numbers.
    is_occupied: bool,
    /// The container has exited, and all its lines are stored.
    is_complete: bool,
}

#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) id: String,
    pub(crate) metadata: Metadata,
    pub(super) has_exited: AtomicBool,
    /// In how many upkeeps in a row the pod's log directory was missing.
    pub(super) absences: AtomicU64,
    /// Copies for async code, which must not wait for `state`.
    is_closed: AtomicBool,
    start: AtomicU64,
    stored: AtomicU64,
    end: AtomicU64,
    collected_until: AtomicI64,
    last_time: AtomicI64,
    failure: Mutex<Option<String>>,
    pub(super) state: Mutex<State>,
}

/// How many of the lines in a log's files are stored, if those files still have the last stored one. Times alone do not tell after a
/// step of the clock.
fn count_stored(segments: &Segments, log: &Path) -> Option<u64> {
    let piece = segments.read(segments.end.checked_sub(1)?, &(i64::MIN..=i64::MAX)).ok()?;
    let Content::Lines(lines) = piece.content else { return None };
    let (last, mut tail) = (lines.iter().last()?, Tail::default());
    let (mut count, mut is_found) = (0, false);
    while !is_found {
        let mut emit = |line: Line<'_>| {
            count += u64::from(!is_found);
            is_found |= (line.time, line.text) == (last.time, last.text);
        };
        if !tail.step(log, true, &mut emit).ok()?.may_have_more() {
            break;
        }
    }
    (is_found && count <= segments.end).then_some(count)
}

impl Stream {
    fn with_state(id: String, metadata: Metadata, state: State) -> Stream {
        Stream {
            id,
            metadata,
            has_exited: false.into(),
            absences: 0.into(),
            is_closed: state.position.is_closed.into(),
            start: state.segments.start().into(),
            stored: state.segments.end.into(),
            end: state.segments.end.into(),
            collected_until: 0.into(),
            last_time: 0.into(),
            failure: Mutex::default(),
            state: Mutex::new(state),
        }
    }

    pub(super) fn new(id: String, directory: PathBuf, metadata: Metadata, is_occupied: bool) -> Stream {
        Stream::with_state(id, metadata, State { segments: Segments::new(directory), is_occupied, ..State::default() })
    }

    pub(super) fn open(id: String, directory: &Path, counters: &Counters) -> io::Result<Stream> {
        if id.contains(SET_ASIDE) {
            return Err(io::Error::other("it was set aside after a read error; delete the directory"));
        }
        let metadata: Option<Metadata> = files::load(&directory.join(METADATA))?;
        let mut checkpoint: Option<Checkpoint> = files::load(&directory.join(CHECKPOINT))?;
        let copy = checkpoint.as_mut().and_then(|it| it.metadata.take()).map(|copy| *copy);
        let mut has_metadata = metadata.is_some();
        if !has_metadata {
            counters.errors.fetch_add(1, SeqCst);
            has_metadata = copy.as_ref().is_some_and(|copy| files::save(&directory.join(METADATA), copy).is_ok());
            tracing::warn!(path = %directory.display(), repaired = has_metadata, "the metadata of a retained log is damaged or missing");
        }
        let mut segments = Segments::open(directory)?;
        let last = if checkpoint.as_ref().is_some_and(|it| it.is_closed) { None } else { segments.last_block()? };
        segments.end = segments.end.max(last.map_or(0, |(end, _)| end));
        let log = metadata.as_ref().filter(|_| checkpoint.is_none()).map(|metadata| &metadata.path);
        let stored = log.and_then(|log| count_stored(&segments, log));
        let skip = last.filter(|_| checkpoint.is_none() && stored.is_none()).map(|(_, time)| i64::MIN..=time);
        let number = segments.end - stored.unwrap_or(0);
        let position = checkpoint.unwrap_or_else(|| Checkpoint { number, ..Checkpoint::default() });
        segments.end = segments.end.max(position.number);
        let state = State { segments, position, skip, has_metadata, ..State::default() };
        Ok(Stream::with_state(id, metadata.or(copy).unwrap_or_default(), state))
    }

    /// Moves the lines into a stream with intact metadata.
    pub(super) fn repaired(&self, metadata: Metadata) -> Stream {
        Stream::with_state(self.id.clone(), metadata, std::mem::take(&mut *self.state.lock()))
    }

    pub(crate) fn start(&self) -> u64 {
        self.start.load(SeqCst)
    }

    pub(crate) fn end(&self) -> u64 {
        self.end.load(SeqCst)
    }

    /// The number after the last line that is in a block.
    pub(super) fn stored(&self) -> u64 {
        self.stored.load(SeqCst)
    }

    /// A time at which the runtime's file had no further line; 0 while collection is behind.
    pub(crate) fn collected_until(&self) -> i64 {
        if self.is_closed() { i64::MAX } else { self.collected_until.load(SeqCst) }
    }

    /// A time that no uncollected line is before.
    pub(crate) fn uncollected_since(&self) -> i64 {
        self.collected_until().max(self.last_time.load(SeqCst))
    }

    /// Reports the last lines of a container that was running. A component goes on in its file, which may have lost its end, so
    /// that neither the checkpoint's offset nor its number tells which lines are new.
    pub(super) fn recover_from_power_failure(&self, counters: &Counters) {
        let state = &mut *self.state.lock();
        if state.position.is_closed || state.position.is_at_exit {
            return;
        }
        counters.losses.add(self, Cause::NotSynced, now().max(state.segments.newest().unwrap_or(0)));
        if self.metadata.source != Some(Source::Pods)
            && let Ok(Some((_, time))) = state.segments.last_block()
        {
            state.position.tail.rewind();
            (state.position.number, state.skip) = (state.segments.end, Some(i64::MIN..=time));
        }
    }

    /// Why lines are not collected now.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone().filter(|_| !self.is_closed())
    }

    /// Whether it gets no more lines.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst) || self.metadata.source.is_none()
    }

    /// Whether it has lines from `since` on that no query finds, because both copies of its metadata are damaged. It blocks.
    pub(crate) fn hides_lines(&self, since: i64) -> bool {
        self.metadata.source.is_none()
            && self.state.lock().segments.newest().is_some_and(|written| written.saturating_add(SECOND) >= since)
    }

    /// Reads one piece of the runtime's file, and returns whether there may be more. Failures are logged and tried again.
    pub(crate) fn collect(&self, counters: &Counters) -> bool {
        if self.is_closed() {
            return false;
        }
        let mut state = self.state.lock();
        let result = self.step(&mut state, counters);
        self.check(result, counters).unwrap_or(false)
    }

    fn check<T>(&self, result: io::Result<T>, counters: &Counters) -> Option<T> {
        let earlier = std::mem::replace(&mut *self.failure.lock(), result.as_ref().err().map(io::Error::to_string));
        if let Err(error) = &result {
            counters.errors.fetch_add(1, SeqCst);
            if earlier.is_none() {
                tracing::warn!(path = %self.metadata.path.display(), %error, "cannot retain a log");
            }
        }
        result.ok()
    }

    fn step(&self, state: &mut State, counters: &Counters) -> io::Result<bool> {
        let has_exited = self.has_exited.load(SeqCst);
        if state.position.is_closed || has_exited && state.is_complete {
            return Ok(false);
        }
        // While the disk is full, further lines wait in the runtime's file.
        if !state.has_metadata || state.head.size() >= HEAD_BYTES {
            self.store(state, false, counters)?;
        }
        let State { segments, position: Checkpoint { tail, number, .. }, head, skip, .. } = state;
        let (mut fresh, mut gap_at, mut last_time) = (pool::LINES.take(), None, None);
        let mut emit = |line: Line<'_>| {
            *skip = skip.take().filter(|times| times.contains(&line.time)).map(|times| line.time..=*times.end());
            if skip.is_some() {
                return;
            }
            (*number, last_time) = (*number + 1, Some(line.time));
            if line.is_stderr && line.text.ends_with(GAP) {
                gap_at = gap_at.max(last_time);
            }
            if *number > segments.end {
                counters.count(&line);
                fresh.push(line);
            }
        };
        let begun = now();
        let step = tail.step(&self.metadata.path, has_exited, &mut emit)?;
        let is_complete = has_exited && !step.may_have_more();
        if is_complete {
            tail.joiner.finish(&mut emit);
        }
        // A flood bypasses the head, which would be allocated for each block. After a failure, storing the head reports it.
        let is_stored = head.count() == 0 && fresh.size() >= HEAD_BYTES && segments.append(&fresh).is_ok();
        if !is_stored {
            head.append(&fresh);
        }
        if step == Step::Skipped {
            *number = segments.end + head.count();
            counters.missed_files.fetch_add(1, SeqCst);
            tracing::warn!(path = %self.metadata.path.display(), "a log file was deleted or truncated while it was being collected");
        }
        if let Some(time) = gap_at {
            counters.losses.add(self, Cause::NotWritten, time);
        }
        if let Some(time) = last_time {
            self.last_time.store(time, SeqCst);
        }
        match step {
            Step::Skipped => {
                counters.losses.add(self, Cause::NotCollected, begun.min(tail.first_time().saturating_sub(1)))
            }
            Step::Missing if tail.has_lost_file() => counters.losses.add(self, Cause::NotCollected, begun),
            _ => {}
        }
        self.collected_until.store(0, SeqCst);
        self.stored.store(segments.end, SeqCst);
        self.end.store(segments.end + head.count(), SeqCst);
        if !step.may_have_more() {
            self.collected_until.store(if is_complete { i64::MAX } else { begun }, SeqCst);
        }
        let is_old = state.head.count() > 0 && state.head_since.get_or_insert_with(Instant::now).elapsed() >= HEAD_AGE;
        (state.is_complete, state.position.is_at_exit) = (false, is_complete);
        let needs_checkpoint = match step {
            // Unless the checkpoint names the file, a restart would take another file's lines for those already stored.
            Step::Began | Step::Skipped => true,
            // With their file gone, the head is the only copy of its lines.
            Step::Missing => is_complete || state.head.count() > 0,
            Step::Advanced | Step::AtEnd => is_complete,
        };
        if needs_checkpoint || state.owes_checkpoint || is_stored || is_old || state.head.size() >= HEAD_BYTES {
            self.store(state, needs_checkpoint, counters)?;
        }
        state.is_complete = is_complete;
        Ok(step.may_have_more())
    }

    /// Turns the head into a block, and writes a checkpoint if one is due.
    fn store(&self, state: &mut State, needs_checkpoint: bool, counters: &Counters) -> io::Result<()> {
        let directory = state.segments.directory.clone();
        state.owes_checkpoint |= needs_checkpoint;
        if needs_checkpoint {
            // Once the checkpoint is past a gap, only this file tells of it.
            counters.losses.save();
        }
        if state.is_occupied {
            let aside = directory.with_file_name(format!("{}{SET_ASIDE}{}", self.id, now()));
            files::if_present(std::fs::rename(&directory, aside))?;
            state.is_occupied = false;
        }
        if !state.has_metadata || !directory.exists() {
            files::save(&directory.join(METADATA), &self.metadata)?;
            // After a power failure, only this tells whose lines may be missing.
            files::sync(&directory.join(METADATA))?;
            state.has_metadata = true;
        }
        if state.head.count() > 0 {
            state.segments.append(&state.head)?;
            self.stored.store(state.segments.end, SeqCst);
            (state.head, state.head_since) = Default::default();
        }
        let is_due = state.owes_checkpoint || state.saved_at.is_none_or(|at| at.elapsed() >= CHECKPOINT_PERIOD);
        if is_due && (state.skip.is_none() || state.position.is_closed) {
            let metadata = Some(Box::new(self.metadata.clone()));
            files::save(&directory.join(CHECKPOINT), &Checkpoint { metadata, ..state.position.clone() })?;
            state.saved_at = Some(Instant::now());
        }
        state.owes_checkpoint = false;
        Ok(())
    }

    pub(super) fn flush(&self, counters: &Counters) {
        let mut state = self.state.lock();
        if state.head.count() > 0 || state.owes_checkpoint {
            let result = self.store(&mut state, true, counters);
            self.check(result, counters);
        }
    }

    /// Stores the rest of a rotated file, or else of the whole log. Returns how many lines it had to leave.
    pub(super) fn drain(&self, rotated: Option<&Path>, deadline: Instant, counters: &Counters) -> u64 {
        let path = &self.metadata.path;
        let is_unread = |tail: &Tail| rotated.is_none_or(|rotated| tail.needs(path, rotated).unwrap_or(true));
        if rotated.is_none() {
            self.has_exited.store(true, SeqCst);
            self.state.lock().is_complete = false;
        }
        while is_unread(&self.state.lock().position.tail) && Instant::now() < deadline && self.collect(counters) {}
        let (mut guard, mut left) = (self.state.lock(), 0);
        let state = &mut *guard;
        if state.position.is_closed {
            return 0;
        }
        let tail = &mut state.position.tail;
        let mut step = Ok(Step::Advanced);
        while is_unread(tail) && step.as_ref().is_ok_and(|step| step.may_have_more()) {
            step = tail.step(path, true, &mut |_| left += 1);
        }
        if left > 0 || step.is_err() {
            counters.losses.add(self, Cause::NotCollected, now());
        }
        if let Some(rotated) = rotated {
            tail.release(rotated);
        }
        if rotated.is_none() {
            state.position = Checkpoint { number: self.end(), is_closed: true, ..Checkpoint::default() };
            self.is_closed.store(true, SeqCst);
        }
        let result = self.store(state, true, counters);
        self.check(result, counters);
        left
    }

    /// The piece that has line `number`, which is below [`Stream::end`]. Blocks outside `times` are not decompressed.
    pub(crate) fn read(&self, number: u64, times: &RangeInclusive<i64>) -> io::Result<Piece> {
        let state = self.state.lock();
        let stored = state.segments.end;
        if number < stored {
            return state.segments.read(number, times);
        }
        let mut head = pool::LINES.take();
        head.append(&state.head);
        Ok(Piece { numbers: stored..self.end(), content: Content::Lines(head) })
    }

    /// Deletes the oldest segment, or else a head that could not be stored, and returns the bytes freed. `before` gets the
    /// new start, and a time that no deleted line is after, before any reader can see the change.
    pub(super) fn delete_oldest(&self, before: &dyn Fn(u64, i64)) -> u64 {
        let mut state = self.state.lock();
        let (bytes, until) = (state.segments.bytes(), state.segments.oldest().unwrap_or_else(now));
        if bytes == 0 {
            state.segments.end += std::mem::take(&mut state.head).count();
        } else if let Err(error) = state.segments.delete_oldest() {
            tracing::warn!(path = %state.segments.directory.display(), %error, "cannot delete retained logs");
        }
        before(state.segments.start(), until);
        self.start.store(state.segments.start(), SeqCst);
        bytes - state.segments.bytes()
    }
}
