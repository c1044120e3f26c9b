//! The encoding of a run of entries: one protobuf message that grows by appending fields.
//!
//! Each string is stored once in a segment, and records refer to it by number. A mark states up to which position the segment
//! is complete.

use std::borrow::Cow;
use std::ptr;

use bytes::Bytes;
use fairlead_apiserver_base::recorder::Written;
use fairlead_apiserver_base::timeline::Timeline;
use fairlead_journal::{Cause, Effect, Entry, Query, Step};
use http::HeaderValue;
use prost::Message as _;
use prost::encoding::{message, string, uint64};
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::micros;

/// The limit for text that a client chooses freely.
const TEXT_BYTES_MAX: usize = 256;
/// Where the user and the impersonator are among a record's texts.
const USERS: std::ops::Range<usize> = 8..10;

/// A whole segment.
#[derive(prost::Message)]
pub(crate) struct Decoded {
    /// Numbered from 1. Number 0 is the empty string.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    strings: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    records: Vec<Bytes>,
    /// The last mark.
    #[prost(uint64, tag = "3")]
    pub(crate) until: u64,
}

#[derive(prost::Message)]
struct Record {
    #[prost(uint64, tag = "1")]
    position: u64,
    /// How far the position is ahead of the clock.
    #[prost(uint64, tag = "2")]
    ahead: u64,
    #[prost(uint64, tag = "3")]
    duration: u64,
    #[prost(uint64, tag = "4")]
    revision: u64,
    #[prost(uint64, tag = "5")]
    previous: u64,
    #[prost(bool, tag = "6")]
    is_deleted: bool,
    #[prost(bool, tag = "7")]
    is_trusted: bool,
    /// The numbers of strings, in the order of [`Encoder::append`].
    #[prost(uint64, repeated, tag = "8")]
    texts: Vec<u64>,
    /// Four numbers for each step: name, detail, start after the request's arrival, duration.
    #[prost(uint64, repeated, tag = "9")]
    steps: Vec<u64>,
    #[prost(string, tag = "10")]
    audit_id: String,
    /// The header as it was sent, so that a write does not pay for parsing it.
    #[prost(string, tag = "11")]
    cause: String,
}

/// A write with its request.
pub(crate) struct Draft<'a> {
    pub(crate) written: &'a Written<'a>,
    pub(crate) resource: &'a str,
    pub(crate) timeline: &'a Timeline,
    pub(crate) is_trusted: bool,
    /// When the write was confirmed, by the wall clock.
    pub(crate) time: u64,
}

/// A step's name and detail, and their numbers.
type StepNames = (&'static str, Cow<'static, str>, [u64; 2]);

/// Appends to one segment.
#[derive(Debug, Default)]
pub(crate) struct Encoder {
    numbers: FxHashMap<String, u64>,
    /// Those of the previous record. Most writes have the same steps, so comparing addresses saves most look-ups.
    step_names: Vec<StepNames>,
    /// Reused for its allocations.
    record: Record,
}

fn clipped(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn header(value: &Option<HeaderValue>) -> &str {
    value.as_ref().map_or("", |value| str::from_utf8(value.as_bytes()).unwrap_or("(not UTF-8)"))
}

pub(crate) fn mark(position: u64, segment: &mut Vec<u8>) {
    uint64::encode(3, &position, segment);
}

impl Encoder {
    pub(crate) fn append(&mut self, draft: &Draft<'_>, position: u64, segment: &mut Vec<u8>) {
        let (Draft { written, timeline, .. }, Encoder { numbers, step_names, record }) = (draft, self);
        let mut number = |text: &str| match text {
            "" => 0,
            _ => numbers.get(text).copied().unwrap_or_else(|| {
                let (text, number) = (text.to_owned(), numbers.len() as u64 + 1);
                string::encode(1, &text, segment);
                numbers.insert(text, number);
                number
            }),
        };
        let impersonator = timeline.authenticated.as_ref().filter(|user| user.name != written.user.name);
        let texts = [
            draft.resource,
            written.namespace,
            written.name,
            &written.kind.kind,
            &written.summary.uid,
            clipped(&written.summary.owner),
            timeline.verb,
            written.subresource,
            clipped(&written.user.name),
            impersonator.map_or("", |user| clipped(&user.name)),
            clipped(header(&timeline.agent)),
            clipped(header(&timeline.session)),
            clipped(header(&timeline.command)),
            &written.summary.paths,
            &written.summary.conditions,
        ];
        record.clear();
        record.texts.extend(texts.map(&mut number));
        let since_arrival = |time: Instant| micros(time - written.call.started);
        let mut last_end = (written.call.started, 0);
        for (at, step) in timeline.steps[timeline.steps_recorded..].iter().enumerate() {
            let is_same =
                |(name, detail, _): &&StepNames| ptr::eq(*name, step.name) && ptr::eq(&**detail, &*step.detail);
            let [name, detail] = step_names.get(at).filter(is_same).map(|known| known.2).unwrap_or_else(|| {
                let found = [number(step.name), number(&step.detail)];
                step_names.truncate(at);
                step_names.push((step.name, step.detail.clone(), found));
                found
            });
            let start = if step.start == last_end.0 { last_end.1 } else { since_arrival(step.start) };
            last_end = (step.end, since_arrival(step.end));
            record.steps.extend_from_slice(&[name, detail, start, last_end.1.saturating_sub(start)]);
        }
        (record.position, record.ahead, record.duration) =
            (position, position - draft.time, since_arrival(written.end));
        (record.revision, record.previous) = (written.revision, written.previous);
        (record.is_deleted, record.is_trusted) = (written.is_deleted, draft.is_trusted);
        record.audit_id += clipped(&written.call.id);
        let cause = header(&timeline.cause);
        record.cause += if cause.len() > fairlead_cause::HEADER_BYTES_MAX { "(too long)" } else { cause };
        message::encode(2, record, segment);
    }
}

impl Decoded {
    /// An invalid segment has no records and no mark, and so becomes a gap.
    pub(crate) fn new(bytes: Vec<u8>) -> Decoded {
        Decoded::decode(Bytes::from(bytes)).unwrap_or_default()
    }

    fn string(&self, number: u64) -> &str {
        let bytes = usize::try_from(number).ok().and_then(|number| self.strings.get(number.checked_sub(1)?));
        bytes.and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default()
    }

    /// The matching entries, newest first.
    pub(crate) fn entries(&self, query: &Query, apiserver: &str) -> impl Iterator<Item = Entry> {
        let has = |text: &str| text.is_empty() || self.strings.iter().any(|each| each == text);
        let may_match = has(&query.name) && has(&query.resource) && (query.cluster_scoped || has(&query.namespace));
        let user = clipped(&query.user);
        let records = if may_match && has(user) { &self.records[..] } else { &[] };
        let records = records.iter().rev().filter_map(|bytes| Record::decode(&bytes[..]).ok());
        records.take_while(move |record| record.position >= query.since).filter_map(move |record| {
            let [resource, namespace, name] = record.texts.first_chunk()?.map(|number| self.string(number));
            let matches = query.positions().contains(&record.position) && query.matches(resource, namespace, name);
            let is_by_user = user.is_empty() || record.texts.get(USERS)?.iter().any(|each| self.string(*each) == user);
            (matches && is_by_user).then(|| self.entry(record, query.steps, apiserver))
        })
    }

    fn entry(&self, record: Record, with_steps: bool, apiserver: &str) -> Entry {
        let mut entry = Entry::default();
        let mut texts = record.texts.iter().map(|number| self.string(*number));
        for field in [
            &mut entry.resource,
            &mut entry.namespace,
            &mut entry.name,
            &mut entry.kind,
            &mut entry.uid,
            &mut entry.owner,
            &mut entry.verb,
            &mut entry.subresource,
            &mut entry.user,
            &mut entry.impersonator,
            &mut entry.client,
            &mut entry.session,
            &mut entry.command,
        ] {
            *field = texts.next().unwrap_or_default().to_owned();
        }
        for field in [&mut entry.paths, &mut entry.conditions] {
            *field = texts.next().unwrap_or_default().lines().map(str::to_owned).collect();
        }
        let (effect, verb) = match (record.is_deleted, record.previous) {
            (true, _) => (Effect::Deleted, "delete"),
            (false, 0) => (Effect::Created, "create"),
            (false, _) => (Effect::Updated, "update"),
        };
        if entry.verb.is_empty() {
            entry.verb = verb.to_owned();
        }
        (entry.revision, entry.previous, entry.effect) = (record.revision, record.previous, effect);
        (entry.position, entry.time) = (record.position, record.position.saturating_sub(record.ahead));
        entry.received = entry.time.saturating_sub(record.duration);
        (entry.apiserver, entry.audit_id) = (apiserver.to_owned(), record.audit_id);
        for &[name, detail, start, duration] in record.steps.as_chunks().0.iter().filter(|_| with_steps) {
            let start = entry.received.saturating_add(start);
            entry.steps.push(Step::new(self.string(name), self.string(detail), start, start.saturating_add(duration)));
        }
        match Cause::parse(&record.cause, record.revision) {
            Ok(mut cause) => {
                cause.trusted = record.is_trusted;
                cause.steps.retain(|_| with_steps);
                entry.cause = Some(cause);
            }
            Err(_) if record.cause.is_empty() => {}
            Err(error) => entry.cause_error = error.to_owned(),
        }
        entry
    }
}
