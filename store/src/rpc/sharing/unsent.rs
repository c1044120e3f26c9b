//! The bytes of large responses that their clients have not taken yet.
//!
//! A client above the bound starts no further request that can return values. That spares each connection's prefixes with nothing unsent:
//! programs may share a certificate or a proxy, and a frozen one must not stall the others. A connection with very many prefixes
//! unsent is not spared, or keys such as `/jobs/ID/state` would have no bound.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::base::flow::{Client, Flow};

const SPARED_PREFIXES_MAX: usize = 32;

/// One flow on one connection.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Reader {
    pub(super) flow: Flow,
    pub(super) connection: Option<u64>,
}

pub(in crate::rpc) struct Unsent {
    bytes_max: usize,
    bytes: Mutex<Sums>,
    /// Of all clients.
    total_bytes: AtomicUsize,
    sent: Notify,
}

#[derive(Default)]
struct Sums {
    by_client: HashMap<Client, usize>,
    by_reader: HashMap<Reader, usize>,
    /// How many entries of `by_reader` each connection has.
    readers: HashMap<Option<u64>, usize>,
}

/// One response, until it is dropped.
pub(in crate::rpc) struct Held {
    unsent: Arc<Unsent>,
    reader: Reader,
    bytes: usize,
}

impl Unsent {
    pub(super) fn new(bytes_max: usize) -> Unsent {
        Unsent { bytes_max, bytes: Mutex::default(), total_bytes: AtomicUsize::new(0), sent: Notify::new() }
    }

    pub(super) fn hold(self: &Arc<Self>, reader: &Reader, bytes: usize) -> Held {
        let mut sums = self.lock();
        self.total_bytes.fetch_add(bytes, Ordering::Relaxed);
        *sums.by_client.entry(reader.flow.client.clone()).or_default() += bytes;
        if !sums.by_reader.contains_key(reader) {
            *sums.readers.entry(reader.connection).or_default() += 1;
        }
        *sums.by_reader.entry(reader.clone()).or_default() += bytes;
        Held { unsent: Arc::clone(self), reader: reader.clone(), bytes }
    }

    /// Whether any client can be above the bound. It takes no lock.
    pub(super) fn is_scarce(&self) -> bool {
        self.total_bytes.load(Ordering::Relaxed) >= self.bytes_max
    }

    pub(super) fn has_room(&self, reader: &Reader) -> bool {
        if !self.is_scarce() {
            return true;
        }
        let sums = self.lock();
        sums.by_client.get(&reader.flow.client).is_none_or(|bytes| *bytes < self.bytes_max)
            || (!sums.by_reader.contains_key(reader)
                && sums.readers.get(&reader.connection).is_none_or(|readers| *readers < SPARED_PREFIXES_MAX))
    }

    /// Waits until [`Unsent::has_room`].
    pub(super) async fn room(&self, reader: &Reader) {
        loop {
            let sent = self.sent.notified();
            if self.has_room(reader) {
                return;
            }
            sent.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Sums> {
        self.bytes.lock().expect("no holder panics")
    }
}

/// Returns the sum from before.
fn subtract<K: Eq + Hash>(sums: &mut HashMap<K, usize>, key: &K, bytes: usize) -> usize {
    match sums.get_mut(key) {
        Some(sum) if *sum > bytes => std::mem::replace(sum, *sum - bytes),
        _ => sums.remove(key).unwrap_or(0),
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut sums = self.unsent.lock();
        self.unsent.total_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        if subtract(&mut sums.by_reader, &self.reader, self.bytes) == self.bytes {
            subtract(&mut sums.readers, &self.reader.connection, 1);
        }
        if subtract(&mut sums.by_client, &self.reader.flow.client, self.bytes) >= self.unsent.bytes_max {
            self.unsent.sent.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn reader(client: &'static str, connection: u64) -> Reader {
        Reader {
            flow: Flow { client: Client::Named(client.into()), prefix: "/a/".into() },
            connection: Some(connection),
        }
    }

    #[test]
    fn a_frozen_connection_waits_and_its_siblings_get_one_response_at_a_time() {
        let unsent = Arc::new(Unsent::new(100));
        let frozen = reader("apiserver", 1);
        let sibling = reader("apiserver", 2);
        let first = unsent.hold(&frozen, 60);
        assert!(unsent.has_room(&frozen));
        let second = unsent.hold(&frozen, 60);
        let mut waiting = Box::pin(unsent.room(&frozen));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(unsent.has_room(&sibling) && unsent.has_room(&reader("other", 1)));
        let third = unsent.hold(&sibling, 1);
        assert!(!unsent.has_room(&sibling));
        drop(first);
        assert!(waiting.now_or_never().is_some());
        drop((second, third));
        assert!(unsent.lock().by_client.is_empty() && unsent.lock().by_reader.is_empty());
    }

    #[test]
    fn a_connection_is_spared_for_only_so_many_prefixes() {
        let unsent = Arc::new(Unsent::new(100));
        let job = |number: usize, connection| {
            let mut reader = reader("worker", connection);
            reader.flow.prefix = format!("/jobs/{number}/").into();
            reader
        };
        let frozen = (0..1_000).map(|number| job(number, 1)).filter(|it| unsent.has_room(it));
        let mut held: Vec<_> = frozen.map(|it| unsent.hold(&it, 100)).collect();
        assert_eq!(held.len(), SPARED_PREFIXES_MAX);
        assert!(unsent.has_room(&job(0, 2)));
        held.pop();
        assert!(unsent.has_room(&job(1_000, 1)));
        held.clear();
        assert!(unsent.lock().readers.is_empty());
    }
}
