//! The rules for tokens.
//!
//! Two replicas may report acts at the same time: every correct program does that after a pause. So only the store's order counts.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use super::{Rule, Violation};
use crate::history::{Act, Change, Record, acts, changes, elections_of, shown};

const UNFENCED: &str = "The write does not depend on the election key. Put it into a Txn that compares that key's create \
    revision with the token. A check before the write is not enough.";
const UNCHECKED: &str = "The campaign ended when the older keys were gone, although the replica's own key had expired. \
    Campaign of etcd's Go client does that. Check that the key still exists before the first act.";
const NO_KEY: &str = "The line's NAME or TOKEN is wrong. Election keys are NAME itself or begin with NAME/, and the token is the \
    create revision of the replica's key.";
const SHARED: &str =
    "A replica overwrote the leader's key with a put that has no condition, or reports a token that is not its own.";

/// The writes whose value begins with a token, which is the create revision of a leased key or has been reported.
pub(super) fn token_writes(records: &[Record]) -> Vec<(Duration, &Change, i64)> {
    let leased = changes(records).filter(|(_, change)| change.is_candidacy()).map(|(_, change)| change.revision);
    let tokens: BTreeSet<i64> = leased.chain(acts(records).map(|act| act.token)).collect();
    changes(records)
        .filter_map(|(at, change)| Some((at, change, change.token().filter(|it| tokens.contains(it))?)))
        .collect()
}

/// Tokens never fall, in one key or among the writes of one election.
pub(super) fn fencing(records: &[Record]) -> Option<Violation> {
    #[derive(PartialEq, Eq, Hash)]
    enum Scope<'h> {
        Key(&'h [u8]),
        Election(&'h str),
    }
    let owners: HashMap<i64, Act<'_>> = acts(records).rev().map(|act| (act.token, act)).collect();
    let owner = |token: i64| owners.get(&token).map_or_else(|| "a replica".to_owned(), |act| act.process.to_string());
    let mut highest = HashMap::new();
    for (at, change, token) in token_writes(records) {
        let election = owners.get(&token).map(|act| Scope::Election(act.election));
        for scope in [Scope::Key(&change.key)].into_iter().chain(election) {
            let first = highest.entry(scope).or_insert((token, change));
            let (before, by) = *first;
            if token < before {
                let what = format!(
                    "A deposed leader wrote: {} put {} with token {token} at revision {}, after {} had put {} with token \
                     {before} at revision {}.",
                    owner(token),
                    shown(&change.key),
                    change.revision,
                    owner(before),
                    shown(&by.key),
                    by.revision
                );
                return Some(Violation { rule: Rule::Fencing, at, what, likely_cause: Some(UNFENCED) });
            }
            if token > before {
                *first = (token, change);
            }
        }
    }
    None
}

#[derive(Debug)]
struct Candidate<'h> {
    key: &'h [u8],
    has_led: bool,
    /// The revision of its deletion, and the oldest token before that.
    deleted: Option<(i64, i64)>,
}

/// The keys of one election.
#[derive(Debug, Default)]
struct Queue<'h> {
    live: HashMap<&'h [u8], i64>,
    waiting: BTreeSet<(i64, &'h [u8])>,
    by_token: BTreeMap<i64, Candidate<'h>>,
    oldest: i64,
}

impl<'h> Queue<'h> {
    fn apply(&mut self, change: &'h Change) {
        let key = &change.key[..];
        if let Some(put) = &change.put {
            self.live.insert(key, put.create_revision);
            self.waiting.insert((put.create_revision, key));
            self.by_token.entry(put.create_revision).or_insert(Candidate { key, has_led: false, deleted: None });
        } else if let Some(token) = self.live.remove(key) {
            self.waiting.remove(&(token, key));
            let deleted = Some((change.revision, self.oldest));
            self.by_token.entry(token).and_modify(|candidate| candidate.deleted = deleted);
        }
    }

    /// To be called after a whole revision.
    fn elect(&mut self) {
        if let Some((token, _)) = self.waiting.first() {
            self.oldest = *token;
            self.by_token.entry(*token).and_modify(|candidate| candidate.has_led = true);
        }
    }
}

/// The queues of the elections that acts name.
fn queues(records: &[Record]) -> HashMap<&[u8], Queue<'_>> {
    let mut queues: HashMap<&[u8], Queue<'_>> =
        acts(records).map(|act| (act.election.as_bytes(), Queue::default())).collect();
    let changes: Vec<&Change> = changes(records).map(|(_, change)| change).collect();
    for revision in changes.chunk_by(|a, b| a.revision == b.revision) {
        let mut changed = Vec::new();
        for &change in revision {
            for name in elections_of(&change.key) {
                if let Some(queue) = queues.get_mut(name) {
                    queue.apply(change);
                    changed.push(name);
                }
            }
        }
        for name in changed {
            queues.entry(name).and_modify(Queue::elect);
        }
    }
    queues
}

/// A token belongs to one replica, and is the create revision of a key that was once the oldest of its election.
pub(super) fn tokens(records: &[Record]) -> Option<Violation> {
    let (queues, mut owners) = (queues(records), HashMap::new());
    acts(records).find_map(|Act { at, process, election, token }| {
        let owner = *owners.entry((election, token)).or_insert(process);
        let (but, cause) = match queues[election.as_bytes()].by_token.get(&token) {
            None => ("no key of that election was created at that revision".to_owned(), Some(NO_KEY)),
            Some(Candidate { key, has_led: false, deleted: Some((revision, oldest)) }) => {
                let key = shown(key);
                let but = format!(
                    "it was never elected: its key {key} was deleted at revision {revision}, while token {oldest} led"
                );
                (but, Some(UNCHECKED))
            }
            Some(Candidate { key, has_led: false, .. }) => {
                (format!("it was never elected: its key {} was never the oldest", shown(key)), None)
            }
            Some(_) if owner.replica != process.replica => (format!("so did {owner}"), Some(SHARED)),
            Some(_) => return None,
        };
        let what = format!("{process} acted as the leader of {election} with token {token}, but {but}.");
        Some(Violation { rule: Rule::Election, at, what, likely_cause: cause })
    })
}
