//! Makes few events of many notes.
//!
//! 1. An object gets [`SPAM_BURST`] events of each type at once and then one in [`SPAM_INTERVAL`]; what is more is dropped.
//! 2. More than [`SIMILAR_MAX`] notes of one reason that differ only in their words become one, whose words are the last ones.
//! 3. The same note again counts up the event that it made before.
//!
//! Promises: remembers at most [`REMEMBERED_MAX`] notes of each sort, the latest. Pure but for tokio's clock; wall time is an
//! argument. Source: client-go `tools/record/events_cache.go`, whose figures these are.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object};
use fairlead_api::time::{Instant as WallInstant, Precision};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Event;
use tokio::time::Instant;

use super::{Note, Reference};
use crate::rate::Bucket;
use crate::recent::Recent;

const SPAM_BURST: u32 = 25;
const SPAM_INTERVAL: Duration = Duration::from_secs(300);
const SIMILAR_MAX: usize = 10;
const SIMILAR_TIME: Duration = Duration::from_secs(600);
const REMEMBERED_MAX: usize = 4_096;
/// What has not recurred for a whole interval is forgotten: most of it is about deleted pods.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);

/// A randomly keyed hash, kept in place of the strings that identify a note.
type Digest = u64;

#[derive(Debug)]
struct Similar {
    messages: HashSet<Digest>,
    last: Instant,
}

/// With a repeated note, enough to build its Event again.
#[derive(Debug)]
struct Sent {
    first: WallInstant,
    count: i64,
}

/// What to send.
#[derive(Debug, PartialEq)]
pub(super) enum Write {
    /// An event.
    New(Object),
    /// The event that was sent before, and what is different.
    Again { event: Object, change: Map },
}

#[derive(Debug)]
pub(super) struct Correlator {
    component: String,
    /// The node that the component runs on; empty if that does not matter.
    pub(super) host: String,
    hasher: RandomState,
    /// By object and severity.
    spam: Recent<Digest, Bucket>,
    /// By those and the reason.
    similar: Recent<Digest, Similar>,
    /// By those and the message, unless it is combined.
    sent: Recent<Digest, Sent>,
    swept_at: Instant,
}

impl Correlator {
    pub(super) fn new(component: &str) -> Correlator {
        Correlator {
            component: component.to_owned(),
            host: String::new(),
            hasher: RandomState::new(),
            spam: Recent::new(REMEMBERED_MAX),
            similar: Recent::new(REMEMBERED_MAX),
            sent: Recent::new(REMEMBERED_MAX),
            swept_at: Instant::now(),
        }
    }

    /// `None` when it is too much.
    pub(super) fn correlate(&mut self, mut note: Note, now: WallInstant) -> Option<Write> {
        if self.swept_at.elapsed() >= SWEEP_INTERVAL {
            self.swept_at = Instant::now();
            self.spam.sweep();
            self.similar.sweep();
            self.sent.sweep();
        }
        let whom = Reference { resource_version: String::new(), ..note.about.clone() };
        let subject = self.hasher.hash_one((whom, note.severity));
        if !self.spam.entry(subject, || Bucket::every(SPAM_INTERVAL, SPAM_BURST)).try_take() {
            return None;
        }
        let sort = self.hasher.hash_one((subject, note.reason));
        let mut key = self.hasher.hash_one((sort, &note.message));
        if self.is_one_of_many(sort, key) {
            note.message = format!("(combined from similar events): {}", note.message);
            key = sort;
        }
        let sent = self.sent.entry(key, || Sent { first: now, count: 0 });
        sent.count += 1;
        let mut event = Event::from_object(event(&note, &self.component, sent.first));
        event.source_mut().set_host(&self.host);
        let mut event = event.with_reporting_instance(&self.host).into_object();
        if sent.count == 1 {
            return Some(Write::New(event));
        }
        let mut change = Map::new();
        change.insert("count", sent.count);
        change.insert("lastTimestamp", now.format(Precision::Seconds));
        change.insert("message", note.message);
        for (name, value) in change.iter() {
            event.fields.insert(name.to_owned(), value.clone());
        }
        Some(Write::Again { event, change })
    }

    fn is_one_of_many(&mut self, sort: Digest, message: Digest) -> bool {
        let now = Instant::now();
        let similar = self.similar.entry(sort, || Similar { messages: HashSet::new(), last: now });
        if now - similar.last > SIMILAR_TIME {
            similar.messages.clear();
        }
        similar.last = now;
        if similar.messages.len() < SIMILAR_MAX {
            similar.messages.insert(message);
            return similar.messages.len() == SIMILAR_MAX;
        }
        true
    }
}

fn event(note: &Note, component: &str, now: WallInstant) -> Object {
    let about = &note.about;
    let mut event = Object { kind: GroupVersionKind::of("", "v1", "Event"), fields: Map::new() };
    // What belongs to the cluster has its events in the default namespace.
    event.set_namespace(if about.namespace.is_empty() { "default" } else { &about.namespace });
    let nanos = i128::from(now.seconds) * 1_000_000_000 + i128::from(now.nanos);
    event.set_name(&format!("{}.{nanos:x}", about.name));
    let whom = event.fields.map_entry("involvedObject");
    for (field, text) in [
        ("apiVersion", &about.api_version),
        ("kind", &about.kind),
        ("namespace", &about.namespace),
        ("name", &about.name),
        ("uid", &about.uid),
        ("resourceVersion", &about.resource_version),
    ] {
        if !text.is_empty() {
            whom.insert(field, text.as_str());
        }
    }
    let when = now.format(Precision::Seconds);
    event.fields.map_entry("source").insert("component", component);
    for (field, text) in [
        ("reason", note.reason),
        ("message", &note.message),
        ("type", &note.severity.to_string()),
        ("firstTimestamp", &when),
        ("lastTimestamp", &when),
        ("reportingComponent", component),
    ] {
        event.fields.insert(field, text);
    }
    event.fields.insert("count", 1i64);
    event
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::Severity;

    const NOW: WallInstant = WallInstant { seconds: 1_000_000_000, nanos: 0 };

    fn note(message: &str) -> Note {
        let about = Reference {
            api_version: "v1".to_owned(),
            kind: "Pod".to_owned(),
            namespace: "a".to_owned(),
            name: "p".to_owned(),
            uid: "u".to_owned(),
            resource_version: "7".to_owned(),
        };
        Note { about, severity: Severity::Normal, reason: "Killing", message: message.to_owned() }
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_again_counts_up() {
        let mut correlator = Correlator::new("test");
        let Some(Write::New(first)) = correlator.correlate(note("x"), NOW) else { panic!() };
        assert_eq!(first.name(), "p.de0b6b3a7640000");
        let later = WallInstant { seconds: NOW.seconds + 1, ..NOW };
        let Some(Write::Again { event, change }) = correlator.correlate(note("x"), later) else { panic!() };
        assert_eq!((event.name(), change.get("count").unwrap().as_int()), (first.name(), Some(2)));
        assert_eq!(event.fields.text("firstTimestamp"), first.fields.text("lastTimestamp"));
        assert_eq!(event.fields.text("lastTimestamp"), Some(&*later.format(Precision::Seconds)));
        assert!(matches!(correlator.correlate(note("y"), later), Some(Write::New(_))));
    }

    #[tokio::test(start_paused = true)]
    async fn what_differs_in_words_only_is_told_in_one() {
        let mut correlator = Correlator::new("test");
        let mut writes = (0..15).map(|number| correlator.correlate(note(&number.to_string()), NOW).unwrap());
        assert!(writes.by_ref().take(9).all(|write| matches!(write, Write::New(_))));
        let Some(Write::New(combined)) = writes.next() else { panic!() };
        assert_eq!(combined.fields.text("message"), Some("(combined from similar events): 9"));
        assert!(writes.all(|write| matches!(write, Write::Again { .. })));
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_makes_much_noise_is_not_listened_to() {
        let mut correlator = Correlator::new("test");
        let told = (0..100).filter(|_| correlator.correlate(note("x"), NOW).is_some()).count();
        assert_eq!(told, SPAM_BURST as usize);
        assert!(correlator.correlate(Note { severity: Severity::Warning, ..note("x") }, NOW).is_some());
        tokio::time::advance(SPAM_INTERVAL).await;
        assert!(correlator.correlate(note("x"), NOW).is_some());
    }
}
