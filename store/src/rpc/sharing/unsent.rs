//! The bytes of large responses that their clients have not taken yet.
//!
//! A client above the bound starts no further large read. That spares its connections with nothing unsent: several apiservers
//! may share a certificate, and a frozen one must not stall the others.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::Notify;

use super::Origin;
use crate::base::flow::Client;

pub(in crate::rpc) struct Unsent {
    bytes_max: usize,
    bytes: Mutex<Sums>,
    sent: Notify,
}

#[derive(Default)]
struct Sums {
    by_client: HashMap<Client, usize>,
    by_connection: HashMap<Origin, usize>,
}

/// One response, until it is dropped.
pub(in crate::rpc) struct Held {
    unsent: Arc<Unsent>,
    origin: Origin,
    bytes: usize,
}

impl Unsent {
    pub(super) fn new(bytes_max: usize) -> Unsent {
        Unsent { bytes_max, bytes: Mutex::default(), sent: Notify::new() }
    }

    pub(in crate::rpc) fn hold(self: &Arc<Self>, origin: &Origin, bytes: usize) -> Held {
        let mut sums = self.lock();
        *sums.by_client.entry(origin.client.clone()).or_default() += bytes;
        *sums.by_connection.entry(origin.clone()).or_default() += bytes;
        Held { unsent: Arc::clone(self), origin: origin.clone(), bytes }
    }

    pub(super) fn has_room(&self, origin: &Origin) -> bool {
        let sums = self.lock();
        sums.by_client.get(&origin.client).is_none_or(|bytes| *bytes < self.bytes_max)
            || !sums.by_connection.contains_key(origin)
    }

    /// Waits until [`Unsent::has_room`].
    pub(super) async fn room(&self, origin: &Origin) {
        loop {
            let sent = self.sent.notified();
            if self.has_room(origin) {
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
        subtract(&mut sums.by_connection, &self.origin, self.bytes);
        if subtract(&mut sums.by_client, &self.origin.client, self.bytes) >= self.unsent.bytes_max {
            self.unsent.sent.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;
    use crate::base::net::Remote;

    fn origin(client: &'static str, port: u16) -> Origin {
        Origin { client: Client::Named(client.into()), connection: Some(Remote::Tcp(([10, 0, 0, 1], port).into())) }
    }

    #[test]
    fn a_frozen_connection_waits_and_its_siblings_get_one_response_at_a_time() {
        let unsent = Arc::new(Unsent::new(100));
        let frozen = origin("apiserver", 1);
        let sibling = origin("apiserver", 2);
        let first = unsent.hold(&frozen, 60);
        assert!(unsent.has_room(&frozen));
        let second = unsent.hold(&frozen, 60);
        let mut waiting = Box::pin(unsent.room(&frozen));
        assert!((&mut waiting).now_or_never().is_none());
        assert!(unsent.has_room(&sibling) && unsent.has_room(&origin("other", 1)));
        let third = unsent.hold(&sibling, 1);
        assert!(!unsent.has_room(&sibling));
        drop(first);
        assert!(waiting.now_or_never().is_some());
        drop((second, third));
        assert!(unsent.lock().by_client.is_empty() && unsent.lock().by_connection.is_empty());
    }
}
