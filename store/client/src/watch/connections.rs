//! The connections of one member's watches, apart from that of its requests and probes.
//!
//! A server or proxy limits the streams of a connection, and lets the next one wait. Watches do not end, so they must not use up
//! the streams of requests, or those of each other.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::time::Instant;

use crate::health::Endpoint;
use crate::{Channel, replacement};

/// Watches on one connection. Proxies commonly allow 100 streams, and each watch may ask for its member's version.
const STREAMS_MAX: usize = 32;

/// Each of its streams holds a reference.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(super) channel: Channel,
    /// Of the connection for requests when this one was made. If that has been lost, so has this one.
    pub(super) generation: u64,
    made: Instant,
    is_avoided: AtomicBool,
}

impl Connection {
    pub(super) fn new(channel: Channel, generation: u64) -> Arc<Connection> {
        Arc::new(Connection { channel, generation, made: Instant::now(), is_avoided: AtomicBool::new(false) })
    }

    /// Sends later streams elsewhere; open ones go on. A young connection is kept, which bounds the handshakes in an outage.
    pub(super) fn avoid(&self) {
        if self.made.elapsed() >= replacement::INTERVAL {
            self.is_avoided.store(true, Ordering::Relaxed);
        }
    }
}

/// The connections that take new streams.
#[derive(Debug, Default)]
pub(crate) struct Connections(Mutex<Vec<Arc<Connection>>>);

impl Connections {
    /// One with room for another stream to the member behind `requests`.
    pub(super) fn take(&self, requests: &Channel, generation: u64) -> Arc<Connection> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|it| it.generation == generation && !it.is_avoided.load(Ordering::Relaxed));
        let taken = all.iter().find(|it| Arc::strong_count(it) <= STREAMS_MAX).cloned();
        all.retain(|it| Arc::strong_count(it) > 1);
        taken.unwrap_or_else(|| {
            let made = Connection::new(requests.another().unwrap_or_else(|| requests.clone()), generation);
            all.push(Arc::clone(&made));
            made
        })
    }
}

/// Where a stream is open, or being opened.
type Place = (Weak<Endpoint>, Weak<Connection>);

/// A view of a [`Watch`](super::Watch) for another task, which checks whether it keeps up. Clones share it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct WatchMonitor {
    pub(super) bulk_bytes: Arc<AtomicU64>,
    latest: Arc<Mutex<Place>>,
}

impl WatchMonitor {
    /// The bytes of large responses that have arrived. It grows while a slow link carries a response that is not complete yet.
    #[must_use]
    pub fn bulk_bytes(&self) -> u64 {
        self.bulk_bytes.load(Ordering::Relaxed)
    }

    /// Has new streams avoid the watch's connection, and its member until that has passed a probe. Open streams go on.
    pub fn avoid_connection(&self) {
        let (endpoint, connection) = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some((endpoint, connection)) = endpoint.upgrade().zip(connection.upgrade()) {
            connection.avoid();
            endpoint.failed();
        }
    }

    pub(super) fn opens(&self, endpoint: &Arc<Endpoint>, connection: &Arc<Connection>) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) =
            (Arc::downgrade(endpoint), Arc::downgrade(connection));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConnectOptions;

    #[tokio::test(start_paused = true)]
    async fn streams_fill_connections_and_leave_one_that_is_avoided_or_outdated() {
        let requests = Channel::to("127.0.0.1:1", None, ConnectOptions::default()).unwrap();
        let connections = Connections::default();
        let streams: Vec<_> = (0..70).map(|_| connections.take(&requests, 0)).collect();
        let sizes: Vec<_> = streams.chunk_by(Arc::ptr_eq).map(<[_]>::len).collect();
        assert_eq!(sizes, [32, 32, 6]);
        for is_young in [true, false] {
            streams[69].avoid();
            assert_eq!(Arc::ptr_eq(&connections.take(&requests, 0), &streams[69]), is_young);
            tokio::time::sleep(replacement::INTERVAL).await;
        }
        assert!(!Arc::ptr_eq(&connections.take(&requests, 0), &connections.take(&requests, 1)));
    }
}
