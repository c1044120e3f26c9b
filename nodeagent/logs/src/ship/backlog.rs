//! Reads the lines of a request. Streams take turns, so a flood delays no other pod's lines.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::item::{Item, Origin};
use super::{bulk, join, push};
use crate::archive::{Content, Fate, Ledger, Piece, Source, Stream};
use crate::destination::Spec;
use crate::report::Reason;
use crate::{Archive, SECOND};

/// How long a runtime may take to write a line that it has given a time.
const WRITE_TIME_MAX: u64 = SECOND.unsigned_abs();

/// One destination's view of the archive.
#[derive(Debug)]
pub(super) struct Backlog {
    pub(super) archive: Arc<Archive>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) epoch: u64,
    pub(super) spec: Spec,
}

/// Reads the items of one stream in order. It blocks.
pub(super) struct Reader<'a> {
    backlog: &'a Backlog,
    origin: Arc<Origin>,
    /// The lines that are left, last first.
    left: Vec<Range<u64>>,
    /// When `end` was the end of the runtime's file too; 0 if it was not.
    collected_until: i64,
    end: u64,
    /// An item that the next line may continue.
    open: Option<Item>,
}

impl Backlog {
    /// Reads the unsent lines, or all from line `first` on.
    pub(super) fn reader(&self, stream: &Arc<Stream>, first: Option<u64>) -> Reader<'_> {
        let (collected_until, end) = (stream.collected_until(), stream.end());
        let collected_until = if stream.collected_until() == collected_until { collected_until } else { 0 };
        let mut left = match first {
            Some(first) => (first < end).then_some(first..end).into_iter().collect(),
            None => self.ledger.unsent(stream, end),
        };
        left.reverse();
        let (metadata, node) = (&stream.metadata, &self.archive.settings.node);
        let fields = match self.spec.protocol.is_bulk() {
            true => bulk::fields(metadata, &self.spec, node, bulk::Form::Labels),
            false => push::fields(metadata, &self.spec, node),
        };
        let origin = Arc::new(Origin { stream: stream.clone(), fields });
        Reader { backlog: self, origin, left, collected_until, end, open: None }
    }

    /// About `bytes_max` of unsent lines, with each stream's together and in the order of `streams`. It blocks.
    pub(super) fn read(&self, streams: &[Arc<Stream>], bytes_max: usize) -> Vec<Item> {
        let (mut free, mut turns) = (bytes_max, Vec::new());
        let mut waiting = streams.iter();
        let mut next = 0;
        while free > 0 {
            turns.extend(waiting.next().map(|stream| (self.reader(stream, None), Vec::new())));
            let Some(index) = (next..turns.len()).chain(0..next).find(|index| !turns[*index].0.is_done()) else {
                break;
            };
            let (reader, items) = &mut turns[index];
            reader.read_piece(items, &mut free);
            next = index + 1;
        }
        turns.into_iter().flat_map(|(_, items)| items).collect()
    }

    pub(super) fn warn(&self, warning: String) {
        self.ledger.notes.lock().warning = warning;
    }
}

impl Reader<'_> {
    pub(super) fn is_done(&self) -> bool {
        self.left.is_empty()
    }

    fn skip_to(&mut self, number: u64) {
        while self.left.pop_if(|range| range.end <= number).is_some() {}
        if let Some(range) = self.left.last_mut() {
            range.start = range.start.max(number);
        }
    }

    /// Adds the items that one piece completes, until `free` is used up.
    pub(super) fn read_piece(&mut self, items: &mut Vec<Item>, free: &mut usize) {
        let Backlog { archive, ledger, epoch, spec } = self.backlog;
        let Some(wanted) = self.left.last().cloned() else { return };
        let stream = self.origin.stream.clone();
        let path = stream.metadata.path.display();
        let joins = spec.joins_stack_traces && stream.metadata.source != Some(Source::Events);
        match stream.read(wanted.start, &(i64::MIN..=i64::MAX)) {
            Ok(Piece { numbers, content: Content::Lines(lines) }) => {
                for (number, line) in numbers.clone().zip(lines.iter()) {
                    self.skip_to(number);
                    if *free == 0 {
                        return;
                    } else if self.left.last().is_none_or(|range| range.start > number) {
                        continue;
                    }
                    let Some(item) = Item::new(&self.origin, number, &line, spec) else {
                        ledger.settle(*epoch, &stream, &[(number..number + 1, Fate::NotSelected)]);
                        continue;
                    };
                    if !self.open.as_mut().is_some_and(|open| join::append(open, &item)) {
                        let whole = if joins { self.open.replace(item) } else { Some(item) };
                        *free = free.saturating_sub(whole.as_ref().map_or(0, Item::size));
                        items.extend(whole);
                    }
                }
                self.skip_to(numbers.end.max(wanted.start + 1));
            }
            // Deleted just now, or just before a crash, which took the count with it.
            Ok(Piece { numbers, content: Content::Absent }) => {
                ledger.skip(&stream, numbers.end, Reason::BufferFull);
                self.skip_to(numbers.end.max(wanted.start + 1));
            }
            Ok(Piece { numbers, content: Content::Damaged }) => {
                let damaged = wanted.start..wanted.end.min(numbers.end);
                tracing::warn!(log = %path, lines = ?damaged, "skipping a damaged block of retained logs");
                archive.counters.errors.fetch_add(1, Relaxed);
                self.skip_to(damaged.end);
                ledger.settle(*epoch, &stream, &[(damaged, Fate::Dropped(Reason::Damaged))]);
            }
            Err(error) => {
                archive.counters.errors.fetch_add(1, Relaxed);
                self.backlog.warn(format!("cannot read the retained log of {path}: {error}"));
                (self.left, self.open) = Default::default();
            }
        }
        let (is_done, end, until) = (self.is_done(), self.end, self.collected_until);
        let is_whole = |item: &Item| {
            // After a step of the clock, the line's time may lie in the future.
            let is_quiet = until > 0 && until.abs_diff(item.last_time) > join::PAUSE_MAX + WRITE_TIME_MAX;
            item.numbers.end < end || is_quiet
        };
        if let Some(last) = self.open.take_if(|item| is_done && *free > 0 && is_whole(item)) {
            *free = free.saturating_sub(last.size());
            items.push(last);
        }
    }
}
