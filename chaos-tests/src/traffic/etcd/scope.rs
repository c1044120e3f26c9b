//! Confines traffic to a key prefix, a range of lease IDs and a rate, for a store that others use too.
//!
//! Workers and the history see an empty store: requests are translated on their way out, and responses on their way in.
//! Guarantees: no translated request reaches beyond the prefix, a compaction is not sent, and a key from outside the prefix,
//! which only a faulty store returns, is recorded without its name and value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::rate::Rate;
use crate::history::{Answer, Code, Failure, KeyValue, Outcome, Request, WatchEvent};

/// What the record of a deletion takes beside its key, with room for a half-filled page.
const TOMBSTONE_BYTES: usize = 128;
const FOREIGN_KEY: &str = "(a key outside the run's prefix)";

#[derive(Debug)]
pub(crate) struct Scope {
    /// Ends with a slash.
    prefix: String,
    lease_base: i64,
    /// A revision up to which no key had the prefix.
    pub(crate) start_revision: i64,
    /// Whether watches may request progress notifications.
    pub(crate) progress: bool,
    pub(crate) rate: Rate,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The store's IDs of leases that may exist, at most one for each request. Age proves nothing: a lease outlives its TTL
    /// while there is no leader.
    leases: BTreeSet<i64>,
    removal_bytes: usize,
    /// By endpoint: the ID of the member that responded last.
    members: BTreeMap<u64, u64>,
    with_several_members: BTreeSet<u64>,
}

impl Scope {
    pub(crate) fn new(prefix: String, lease_base: i64, start_revision: i64, progress: bool, rate: Rate) -> Scope {
        assert!(prefix.ends_with('/'), "the end of the range is derived from the slash");
        Scope { prefix, lease_base, start_revision, progress, rate, state: Mutex::default() }
    }

    /// The store's IDs of the leases that are not known to be gone.
    pub(crate) fn leases(&self) -> Vec<i64> {
        self.state().leases.iter().copied().collect()
    }

    /// At most how much the database grows when all keys that were put are deleted.
    pub(crate) fn removal_bytes(&self) -> i64 {
        i64::try_from(self.state().removal_bytes).unwrap_or(i64::MAX)
    }

    /// Notes which member has responded at an endpoint.
    pub(crate) fn note_member(&self, endpoint: u64, id: u64) {
        let mut state = self.state();
        if state.members.insert(endpoint, id).is_some_and(|before| before != id) {
            state.with_several_members.insert(endpoint);
        }
    }

    /// The endpoints at which more than one member has responded.
    pub(crate) fn with_several_members(&self) -> BTreeSet<u64> {
        self.state().with_several_members.clone()
    }

    /// The endpoint at which this member responded last.
    pub(crate) fn endpoint_of(&self, id: u64) -> Option<u64> {
        self.state().members.iter().find(|(_, member)| **member == id).map(|(endpoint, _)| *endpoint)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Translates a request for the store. Returns false if it must not be sent.
    pub(super) fn request(&self, request: &mut Request) -> bool {
        match request {
            Request::Range(it) => self.range(&mut it.key, &mut it.end),
            Request::Delete(it) => self.range(&mut it.key, &mut it.end),
            Request::Put(it) => self.leased_key(&mut it.key, &mut it.lease),
            Request::Lock(it) => self.leased_key(&mut it.name, &mut it.lease),
            Request::Campaign(it) => self.leased_key(&mut it.name, &mut it.lease),
            Request::Unlock(it) => self.key(&mut it.key),
            Request::Resign(it) => self.key(&mut it.key),
            Request::Revoke(it) => it.lease += self.lease_base,
            Request::KeepAlive(it) => it.lease += self.lease_base,
            Request::TimeToLive(it) => it.lease += self.lease_base,
            Request::Grant(it) => {
                it.lease += self.lease_base;
                self.state().leases.insert(it.lease);
            }
            Request::Txn(it) => {
                it.compares.iter_mut().for_each(|compare| self.key(&mut compare.key));
                return it.success.iter_mut().chain(&mut it.failure).all(|op| self.request(op));
            }
            Request::Compact(_) => return false,
        }
        true
    }

    /// Translates a range for the store.
    pub(super) fn range(&self, key: &mut String, end: &mut Option<String>) {
        self.key(key);
        match end {
            Some(end) if end == "\0" => *end = format!("{}0", &self.prefix[..self.prefix.len() - 1]),
            Some(end) => self.key(end),
            None => {}
        }
    }

    fn key(&self, key: &mut String) {
        key.insert_str(0, &self.prefix);
    }

    fn leased_key(&self, key: &mut String, lease: &mut i64) {
        self.key(key);
        self.state().removal_bytes += key.len() + TOMBSTONE_BYTES;
        if *lease != 0 {
            *lease += self.lease_base;
        }
    }

    /// Translates the outcome of a translated request for the history.
    pub(super) fn outcome(&self, sent: &Request, outcome: &mut Outcome) {
        match (sent, outcome) {
            (Request::Grant(it), Outcome::Failed(_)) => _ = self.state().leases.remove(&it.lease),
            (Request::Revoke(it), Outcome::Ok(_) | Outcome::Failed(Failure { code: Code::LeaseNotFound, .. })) => {
                self.state().leases.remove(&it.lease);
            }
            (_, Outcome::Ok(response)) => self.response(&mut response.answer),
            _ => {}
        }
    }

    fn response(&self, response: &mut Answer) {
        match response {
            Answer::Range(it) => it.kvs.iter_mut().for_each(|kv| self.key_value(kv)),
            Answer::Put(it) => it.previous.iter_mut().for_each(|kv| self.key_value(kv)),
            Answer::Delete(it) => it.previous.iter_mut().for_each(|kv| self.key_value(kv)),
            Answer::Txn(it) => it.answers.iter_mut().for_each(|each| self.response(each)),
            Answer::Held(it) => self.strip(&mut it.key),
            Answer::Done | Answer::Granted(_) | Answer::KeptAlive(_) | Answer::TimeToLive(_) => {}
        }
    }

    /// Translates an event for the history.
    pub(super) fn event(&self, event: &mut WatchEvent) {
        match event {
            WatchEvent::Put { kv, .. } => self.key_value(kv),
            WatchEvent::Delete { key, .. } => self.strip(key),
        }
        let (WatchEvent::Put { previous, .. } | WatchEvent::Delete { previous, .. }) = event;
        previous.iter_mut().for_each(|kv| self.key_value(kv));
    }

    fn key_value(&self, kv: &mut KeyValue) {
        self.strip(&mut kv.key);
        if kv.key == FOREIGN_KEY {
            (kv.value, kv.lease) = (String::new(), 0);
        } else if kv.lease != 0 {
            kv.lease = kv.lease.wrapping_sub(self.lease_base);
        }
    }

    fn strip(&self, key: &mut String) {
        *key = key.strip_prefix(&self.prefix).unwrap_or(FOREIGN_KEY).to_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Grant;

    #[tokio::test]
    async fn grants_during_a_long_outage_do_not_displace_earlier_leases() {
        let scope = Scope::new("a/".to_owned(), 0, 1, false, Rate::per_second(1));
        for lease in 1..=1_000 {
            let mut grant = Request::Grant(Grant { lease, ttl: 2 });
            assert!(scope.request(&mut grant));
            scope.outcome(&grant, &mut Outcome::Unknown(String::new()));
        }
        assert_eq!(scope.leases(), Vec::from_iter(1..=1_000));
    }
}
