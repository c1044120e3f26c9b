//! The bytes of large responses that their clients have not taken yet.
//!
//! A client above the bound starts no further request that can return values. That spares each connection's prefixes with nothing unsent:
//! programs may share a certificate or a proxy, and a frozen one must not stall the others.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use crate::base::flow::{Client, Flow};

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
            || !sums.by_reader.contains_key(reader)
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
        subtract(&mut sums.by_reader, &self.reader, self.bytes);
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
}
