//! What happened in a run: the store's changes in the order of revisions, and each process's lines in the order of its report.
//!
//! The order between the two, and between processes, is only that of their arrival.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::check::Demand;
use crate::line::{Line, decimal};

/// `$CHAOS_PREFIX`.
pub(crate) const PREFIX: &str = "/chaos/";
/// The keys that the suite writes and the replicas cache.
pub(crate) const DATA: &str = "/chaos/data/";
/// The suite's only other key.
pub(crate) const MARK: &str = "/chaos-suite";

/// A run with more is inconclusive.
pub(crate) const RECORDS_MAX: usize = 500_000;
/// Of keys, and of the values under [`DATA`].
pub(crate) const BYTES_MAX: usize = 64 << 20;

/// One process of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Process {
    /// From 0.
    pub(crate) replica: usize,
    /// From 1.
    pub(crate) start: u32,
}

pub(crate) fn replica_name(replica: usize) -> String {
    format!("replica-{}", replica + 1)
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&replica_name(self.replica))
    }
}

/// A put or, without `put`, a deletion.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) revision: i64,
    pub(crate) key: Vec<u8>,
    pub(crate) put: Option<Put>,
}

#[derive(Clone, Debug)]
pub(crate) struct Put {
    pub(crate) create_revision: i64,
    pub(crate) lease: i64,
    /// The number before the value's first colon.
    pub(crate) token: Option<i64>,
    /// Empty outside [`DATA`].
    pub(crate) value: Vec<u8>,
}

impl Change {
    pub(crate) fn put(revision: i64, key: &[u8], value: &[u8], create_revision: i64, lease: i64) -> Change {
        let is_data = key.starts_with(DATA.as_bytes());
        let colon = value.iter().take(20).position(|byte| *byte == b':');
        let token = colon.filter(|_| !is_data).and_then(|colon| decimal(&value[..colon]));
        let value = if is_data { value.to_vec() } else { Vec::new() };
        Change { revision, key: key.to_vec(), put: Some(Put { create_revision, lease, token, value }) }
    }

    pub(crate) fn is_data(&self) -> bool {
        self.key.starts_with(DATA.as_bytes())
    }

    /// Whether it creates a key with a lease, as a candidate does.
    pub(crate) fn is_candidacy(&self) -> bool {
        self.put.as_ref().is_some_and(|put| put.lease != 0 && put.create_revision == self.revision)
    }

    /// Whether it shows that the program works. A program that only campaigns again and again does not.
    pub(crate) fn is_work(&self) -> bool {
        self.put.is_some() && !self.is_data() && self.key != MARK.as_bytes() && !self.is_candidacy()
    }

    pub(crate) fn token(&self) -> Option<i64> {
        self.put.as_ref()?.token
    }
}

/// A key as messages show it.
pub(crate) fn shown(key: &[u8]) -> String {
    const BYTES_MAX: usize = 120;
    let cut = if key.len() > BYTES_MAX { "..." } else { "" };
    format!("{}{cut}", key[..key.len().min(BYTES_MAX)].escape_ascii())
}

/// The names of the elections that a key can belong to: the key itself, and each part of it up to a slash.
pub(crate) fn elections_of(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    (1..=key.len())
        .filter(move |end| key[end - 1] == b'/' || key.get(*end).is_none_or(|next| *next == b'/'))
        .map(move |end| &key[..end])
}

#[derive(Clone, Debug)]
pub(crate) enum Event {
    /// A step of the fault.
    Fault(String),
    Started(Process),
    /// By itself, with this status.
    Exited(Process, String),
    Line(Process, Line),
    Change(Change),
    /// The program's time for meeting a demand is over, or it has met it.
    Due {
        demand: Demand,
        after: String,
        idle: Duration,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Record {
    /// Since the run began.
    pub(crate) at: Duration,
    pub(crate) event: Event,
}

/// A key that exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Key {
    pub(crate) create_revision: i64,
    pub(crate) lease: i64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) records: Vec<Record>,
    /// Of the last change.
    pub(crate) revision: i64,
    /// The keys at that revision.
    pub(crate) keys: BTreeMap<Vec<u8>, Key>,
    bytes: usize,
}

impl History {
    pub(crate) fn push(&mut self, at: Duration, event: Event) {
        match &event {
            Event::Change(change) => {
                self.revision = change.revision;
                self.bytes += change.key.len() + change.put.as_ref().map_or(0, |put| put.value.len());
                match change.put {
                    Some(Put { create_revision, lease, .. }) => {
                        self.keys.insert(change.key.clone(), Key { create_revision, lease })
                    }
                    None => self.keys.remove(&change.key),
                };
            }
            Event::Line(_, Line::Act { election, .. }) => self.bytes += election.len(),
            _ => {}
        }
        self.records.push(Record { at, event });
    }

    pub(crate) fn is_full(&self) -> bool {
        self.records.len() > RECORDS_MAX || self.bytes > BYTES_MAX
    }

    /// The keys of an election.
    pub(crate) fn candidates(&self, election: &str) -> Vec<Key> {
        let below = self.keys.range(election.as_bytes().to_vec()..);
        let below = below.take_while(|(key, _)| key.starts_with(election.as_bytes()));
        below
            .filter(|(key, _)| elections_of(key).any(|name| name == election.as_bytes()))
            .map(|(_, key)| *key)
            .collect()
    }

    /// The election key with this token, while it exists.
    pub(crate) fn candidate(&self, election: &str, token: i64) -> Option<Key> {
        self.candidates(election).into_iter().find(|key| key.create_revision == token)
    }

    pub(crate) fn leased(&self) -> impl Iterator<Item = Key> {
        self.keys.values().copied().filter(|key| key.lease != 0)
    }
}

/// An `act` line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Act<'h> {
    pub(crate) at: Duration,
    pub(crate) process: Process,
    pub(crate) election: &'h str,
    pub(crate) token: i64,
}

/// A `cache` line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cache<'h> {
    pub(crate) at: Duration,
    pub(crate) process: Process,
    pub(crate) revision: i64,
    pub(crate) digest: &'h str,
}

pub(crate) fn acts(records: &[Record]) -> impl DoubleEndedIterator<Item = Act<'_>> {
    records.iter().filter_map(|record| match &record.event {
        Event::Line(process, Line::Act { election, token }) => {
            Some(Act { at: record.at, process: *process, election, token: *token })
        }
        _ => None,
    })
}

pub(crate) fn caches(records: &[Record]) -> impl DoubleEndedIterator<Item = Cache<'_>> {
    records.iter().filter_map(|record| match &record.event {
        Event::Line(process, Line::Cache { revision, digest }) => {
            Some(Cache { at: record.at, process: *process, revision: *revision, digest })
        }
        _ => None,
    })
}

pub(crate) fn changes(records: &[Record]) -> impl DoubleEndedIterator<Item = (Duration, &Change)> {
    records.iter().filter_map(|record| match &record.event {
        Event::Change(change) => Some((record.at, change)),
        _ => None,
    })
}

/// The revision of a replica's last `cache` line.
pub(crate) fn cache_revision(records: &[Record], replica: usize) -> Option<i64> {
    caches(records).rfind(|cache| cache.process.replica == replica).map(|cache| cache.revision)
}
