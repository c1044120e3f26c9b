//! What the replicas did and saw, the store's history, and the rules between the two.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use fairlead_etcd_client::mvccpb::event::EventType;
use fairlead_etcd_client::mvccpb::{Event, KeyValue};

use super::REPLICAS;
use crate::simulation::network::Host;

pub(super) const ELECTION: &str = "election";
pub(super) const QUEUE: &str = "election/";
/// The leader's key, whose values begin with its token and a colon.
pub(super) const STATE: &str = "state";
pub(super) const DATA: &str = "data/";

pub(super) type Keys = BTreeMap<Bytes, KeyValue>;
pub(super) type Violation = (Rule, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// At a term's revision, its key is the oldest.
    Win,
    /// A term's write takes effect only while its key is the oldest.
    Fence,
    /// A write that is acknowledged has taken effect at that revision, and one that is rejected has not.
    Outcome,
    /// A snapshot has the keys of its revision.
    Snapshot,
    /// The batches of changes add up to the keys of the last one's revision.
    Changes,
    /// After the faults a leader writes, every cache catches up, and each replica has one key in the election.
    Recovery,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied(i64),
    Rejected,
    Unknown,
}

#[derive(Debug, PartialEq)]
pub(super) enum Record {
    Won { replica: Host, token: i64, revision: i64 },
    Lost,
    Wrote { value: String, outcome: Outcome },
    Cached { replica: Host, revision: i64, keys: Keys },
    Mirrored { replica: Host, revision: i64, keys: Keys },
    Broken(Violation),
}

impl Record {
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Record::Won { .. } => "terms",
            Record::Lost => "terms lost",
            Record::Wrote { outcome: Outcome::Applied(_), .. } => "writes applied",
            Record::Wrote { outcome: Outcome::Rejected, .. } => "writes rejected",
            Record::Wrote { outcome: Outcome::Unknown, .. } => "writes unknown",
            Record::Cached { .. } => "snapshots",
            Record::Mirrored { .. } => "batches",
            Record::Broken(_) => "violations",
        }
    }

    fn revision(&self) -> Option<i64> {
        match self {
            Record::Won { revision, .. }
            | Record::Wrote { outcome: Outcome::Applied(revision), .. }
            | Record::Cached { revision, .. }
            | Record::Mirrored { revision, .. } => Some(*revision),
            _ => None,
        }
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Log {
    pub(super) records: Vec<Record>,
    /// All keys after each revision.
    history: BTreeMap<i64, Keys>,
    /// The revision of the last change under [`DATA`].
    data_changed: i64,
    /// How many records there were when the faults had ended.
    healed: Option<usize>,
    is_closed: bool,
}

#[derive(Clone, Default)]
pub(super) struct Shared(Arc<Mutex<Log>>);

impl Shared {
    pub(super) fn lock(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap()
    }

    pub(super) fn push(&self, record: Record) {
        let mut log = self.lock();
        if !log.is_closed {
            log.records.push(record);
        }
    }
}

impl Log {
    pub(super) fn extend_history(&mut self, events: Vec<Event>) {
        for event in events {
            let (kv, mut keys) = (event.kv.unwrap(), self.latest(""));
            let revision = kv.mod_revision;
            if kv.key.starts_with(DATA.as_bytes()) {
                self.data_changed = revision;
            }
            match event.r#type == EventType::Delete as i32 {
                true => keys.remove(&kv.key),
                false => keys.insert(kv.key.clone(), kv),
            };
            self.history.insert(revision, keys);
        }
    }

    pub(super) fn revision(&self) -> i64 {
        self.history.last_key_value().map_or(1, |(revision, _)| *revision)
    }

    pub(super) fn latest(&self, prefix: &str) -> Keys {
        self.at(self.revision(), prefix)
    }

    fn at(&self, revision: i64, prefix: &str) -> Keys {
        let keys = self.history.get(&revision).into_iter().flatten();
        keys.filter(|(key, _)| key.starts_with(prefix.as_bytes())).map(|(key, kv)| (key.clone(), kv.clone())).collect()
    }

    fn leading_token(&self, revision: i64) -> Option<i64> {
        self.at(revision, QUEUE).values().map(|kv| kv.create_revision).min()
    }

    pub(super) fn last_winner(&self) -> Option<Host> {
        self.records
            .iter()
            .rev()
            .find_map(|it| if let Record::Won { replica, .. } = it { Some(*replica) } else { None })
    }

    pub(super) fn heal(&mut self) {
        self.healed = Some(self.records.len());
    }

    pub(super) fn is_healed(&self) -> bool {
        self.healed.is_some()
    }

    /// Takes no more records.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// What is missing for [`Rule::Recovery`].
    pub(super) fn unrecovered(&self) -> Option<String> {
        let since = &self.records[self.healed.unwrap()..];
        if !since.iter().any(|it| matches!(it, Record::Wrote { outcome: Outcome::Applied(_), .. })) {
            return Some("no leader writes".to_owned());
        }
        let (data, queue) = (self.latest(DATA), self.latest(QUEUE));
        for host in REPLICAS {
            // Only progress brings a revision after the last change.
            let is_current = |record: &Record| matches!(record, Record::Cached { replica, revision, .. } if *replica == host && *revision > self.data_changed);
            let mirror = self.records.iter().rev().find_map(|record| match record {
                Record::Mirrored { replica, keys, .. } if *replica == host => Some(keys),
                _ => None,
            });
            if !since.iter().any(is_current) || mirror != Some(&data) {
                return Some(format!("the cache of replica {host} does not catch up"));
            }
            if queue.values().filter(|kv| kv.value == host.to_string()).count() != 1 {
                return Some(format!("replica {host} does not have one key in {queue:?}"));
            }
        }
        None
    }

    /// A revision of the records that the history lacks.
    pub(super) fn unwatched(&self) -> Option<String> {
        let latest = self.records.iter().filter_map(Record::revision).max()?;
        (latest > self.revision()).then(|| format!("the operator's watch does not reach {latest}"))
    }

    /// The first violation of a rule other than [`Rule::Recovery`].
    pub(super) fn check(&self) -> Result<(), Violation> {
        let states = self.history.values().filter_map(|keys| keys.get(STATE.as_bytes()));
        let written: BTreeMap<i64, &Bytes> = states.map(|kv| (kv.mod_revision, &kv.value)).collect();
        self.records.iter().try_for_each(|record| self.check_record(record, &written))?;
        for (revision, value) in written {
            let leader = self.leading_token(revision);
            if !leader.is_some_and(|token| value.starts_with(format!("{token}:").as_bytes())) {
                return Err((Rule::Fence, format!("{value:?} was written at {revision}, under the token {leader:?}")));
            }
        }
        Ok(())
    }

    fn check_record(&self, record: &Record, written: &BTreeMap<i64, &Bytes>) -> Result<(), Violation> {
        match record {
            Record::Won { replica, token, revision } if self.leading_token(*revision) != Some(*token) => {
                let oldest = self.leading_token(*revision);
                Err((Rule::Win, format!("replica {replica} won with {token} at {revision}, where {oldest:?} led")))
            }
            Record::Wrote { value, outcome } => {
                let revisions: Vec<i64> = written.iter().filter(|(_, it)| **it == value).map(|(at, _)| *at).collect();
                let is_sound = match outcome {
                    Outcome::Applied(revision) => revisions == [*revision],
                    Outcome::Rejected => revisions.is_empty(),
                    Outcome::Unknown => revisions.len() <= 1,
                };
                let what = || (Rule::Outcome, format!("{value} was {outcome:?}, and took effect at {revisions:?}"));
                is_sound.then_some(()).ok_or_else(what)
            }
            Record::Cached { replica, revision, keys } => self.compare(Rule::Snapshot, *replica, *revision, keys),
            Record::Mirrored { replica, revision, keys } => self.compare(Rule::Changes, *replica, *revision, keys),
            Record::Broken(violation) => Err(violation.clone()),
            Record::Won { .. } | Record::Lost => Ok(()),
        }
    }

    fn compare(&self, rule: Rule, replica: Host, revision: i64, keys: &Keys) -> Result<(), Violation> {
        let stored = self.at(revision, DATA);
        let Some(key) = keys.keys().chain(stored.keys()).find(|key| keys.get(*key) != stored.get(*key)) else {
            return Ok(());
        };
        let [cached, stored] = [keys, &stored].map(|keys| keys.get(key).map(|kv| kv.mod_revision));
        Err((
            rule,
            format!("at {revision}, replica {replica} has {key:?} from {cached:?}, and the store from {stored:?}"),
        ))
    }
}
