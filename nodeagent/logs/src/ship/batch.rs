//! The lines of the next request. Streams take turns, so a flood delays no other pod's lines.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use fairlead_log_format::lines::Line;

use super::{bulk, push};
use crate::Archive;
use crate::archive::{Content, InFlight, Ledger, Piece, Source, Stream};
use crate::cluster::EventRecord;
use crate::destination::Spec;
use crate::report::Reason;

/// About what a line adds to a request, besides its text and its stream's fields.
const ITEM_OVERHEAD: usize = 200;

/// A stream with its fields in the destination's encoding.
#[derive(Debug)]
pub(super) struct Origin {
    pub(super) stream: Arc<Stream>,
    pub(super) fields: String,
}

#[derive(Debug)]
pub(super) struct Item {
    pub(super) origin: Arc<Origin>,
    pub(super) number: u64,
    pub(super) time: i64,
    pub(super) is_stderr: bool,
    pub(super) is_truncated: bool,
    pub(super) text: String,
    pub(super) event: Option<Box<EventRecord>>,
    /// How often the server has rejected the document. Each time it is sent with fewer fields.
    pub(super) rejections: u8,
}

/// What became of one line in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Sent,
    Retry(String),
    /// To be sent again with fewer fields.
    Simplify(String),
    Dropped(Reason, String),
}

impl Item {
    /// `None` for an Event that the destination does not select.
    fn new(origin: &Arc<Origin>, number: u64, line: &Line<'_>, spec: &Spec) -> Option<Item> {
        let event = match origin.stream.metadata.source {
            Some(Source::Events) => Some(
                serde_json::from_slice::<Box<EventRecord>>(line.text)
                    .ok()
                    .filter(|it| spec.filter.has_namespace(&it.namespace))?,
            ),
            _ => None,
        };
        Some(Item {
            origin: origin.clone(),
            number,
            time: event.as_ref().map_or(line.time, |event| event.time),
            is_stderr: line.is_stderr,
            is_truncated: line.is_truncated,
            text: str::from_utf8(line.text)
                .map_or_else(|_| String::from_utf8_lossy(line.text).into_owned(), str::to_owned),
            event,
            rejections: 0,
        })
    }

    pub(super) fn size(&self) -> usize {
        self.text.len() + self.origin.fields.len() + ITEM_OVERHEAD
    }

    pub(super) fn output(&self) -> &'static str {
        if self.is_stderr { "stderr" } else { "stdout" }
    }
}

pub(super) fn push_string(body: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(body, text).expect("a vector takes all writes");
}

#[derive(Debug)]
pub(super) struct Batch {
    pub(super) archive: Arc<Archive>,
    pub(super) ledger: Arc<Ledger>,
    pub(super) epoch: u64,
    pub(super) spec: Spec,
    pub(super) items: Vec<Item>,
    /// The ID of the stream that had the last turn.
    pub(super) turn: String,
}

impl Batch {
    /// Adds lines until the batch has about `bytes_max`. It blocks.
    pub(super) fn fill(&mut self, bytes_max: usize) {
        let mut free = bytes_max.saturating_sub(self.items.iter().map(Item::size).sum());
        let mut streams = self.archive.streams();
        let next = streams.partition_point(|stream| stream.id <= self.turn);
        streams.rotate_left(next);
        while free > 0 && !streams.is_empty() {
            streams.retain(|stream| free > 0 && self.take(stream, &mut free));
        }
        self.settle(0, &[]);
    }

    /// Takes lines from one piece of the stream, and returns whether to come back for more.
    fn take(&mut self, stream: &Arc<Stream>, free: &mut usize) -> bool {
        let Some(first) = self.ledger.next(stream) else { return false };
        self.turn.clone_from(&stream.id);
        let path = stream.metadata.path.display();
        let (start, lines) = match stream.read(first, &(i64::MIN..=i64::MAX)) {
            Ok(Piece { numbers, content: Content::Lines(lines) }) => (numbers.start, lines),
            // Deleted just before a crash, which took the count with it.
            Ok(Piece { numbers, content: Content::Absent }) => {
                self.ledger.skip(stream, numbers.end, Reason::BufferFull);
                return true;
            }
            Ok(Piece { numbers, content: Content::Damaged }) => {
                tracing::warn!(log = %path, lines = numbers.end - first, "skipping a damaged block of retained logs");
                self.archive.counters.errors.fetch_add(1, Relaxed);
                self.ledger.skip(stream, numbers.end, Reason::Damaged);
                return true;
            }
            Err(error) => {
                self.archive.counters.errors.fetch_add(1, Relaxed);
                crate::lock(&self.ledger.notes).warning = format!("cannot read the retained log of {path}: {error}");
                return false;
            }
        };
        let (metadata, node) = (&stream.metadata, &self.archive.settings.node);
        let fields = match self.spec.protocol.is_bulk() {
            true => bulk::fields(metadata, node, false),
            false => push::fields(self.spec.protocol, metadata, node),
        };
        let (origin, count, mut end) = (Arc::new(Origin { stream: stream.clone(), fields }), self.items.len(), first);
        for (number, line) in (start..).zip(lines.iter()).skip_while(|(number, _)| *number < first) {
            let item = Item::new(&origin, number, &line, &self.spec);
            (*free, end) = (free.saturating_sub(item.as_ref().map_or(0, Item::size)), number + 1);
            self.items.extend(item);
            if *free == 0 {
                break;
            }
        }
        let is_taken = end > first && self.ledger.take(self.epoch, stream, first..end);
        if !is_taken {
            self.items.truncate(count);
        }
        is_taken
    }

    /// Tells the ledger which lines are left.
    pub(super) fn settle(&self, sent: u64, dropped: &[Reason]) {
        let oldest_time = self.items.iter().map(|item| item.time).min();
        let mut in_flight = InFlight { lines: self.items.len() as u64, oldest_time, ..InFlight::default() };
        for run in self.items.chunk_by(|a, b| Arc::ptr_eq(&a.origin, &b.origin)) {
            in_flight.first.entry(run[0].origin.stream.id.clone()).or_insert(run[0].number);
        }
        self.ledger.settle(self.epoch, in_flight, sent, dropped);
    }
}
