//! Idle HTTP/1.1 connections of one [`Remote`](super::Remote), kept for its next calls.
//!
//! Guarantees: a connection is reused only for the address it was opened to and the name its certificate was verified for.
//! At most [`IDLE_CONNECTIONS_MAX`] are kept, none for longer than [`IDLE_TIME_MAX`]. All close when the pool is dropped.
//! hyper-util's pool does not fit: its key is the URL alone, while a Service's name and address vary independently.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use fairlead_http::client::Http1Sender;
use fairlead_sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Beyond this many, the connection that has been idle longest is closed.
pub(super) const IDLE_CONNECTIONS_MAX: usize = 64;
/// The `IdleConnTimeout` of Go's default transport.
pub(super) const IDLE_TIME_MAX: Duration = Duration::from_secs(90);

/// The handle of a connection; dropping it closes the connection.
pub(super) type Connection = Http1Sender;

/// Where a connection leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    pub(super) host: String,
    pub(super) port: u16,
    /// The name that the server's certificate must have; `None` without TLS.
    pub(super) server_name: Option<String>,
}

#[derive(Debug)]
struct Idle {
    destination: Destination,
    connection: Connection,
    expires: Instant,
}

#[derive(Debug, Default)]
struct State {
    /// Oldest first.
    idle: VecDeque<Idle>,
    has_expiry_task: bool,
}

/// Clones share the connections.
#[derive(Clone, Debug, Default)]
pub(super) struct Pool(Arc<Mutex<State>>);

impl Pool {
    /// Removes and returns the most recently used open connection to `destination`.
    pub(super) fn take(&self, destination: &Destination) -> Option<Connection> {
        let mut state = self.0.lock();
        state.idle.retain(|idle| !idle.connection.is_closed());
        let at = state.idle.iter().rposition(|idle| idle.destination == *destination)?;
        state.idle.remove(at).map(|idle| idle.connection)
    }

    /// Keeps a connection whose last response was read to its end.
    pub(super) fn put(&self, destination: Destination, connection: Connection) {
        let mut state = self.0.lock();
        if state.idle.len() == IDLE_CONNECTIONS_MAX {
            state.idle.pop_front();
        }
        state.idle.push_back(Idle { destination, connection, expires: Instant::now() + IDLE_TIME_MAX });
        if !std::mem::replace(&mut state.has_expiry_task, true) {
            fairlead_task::spawn(expire(Arc::downgrade(&self.0)));
        }
    }
}

/// Closes connections as they expire. Returns when the pool is empty or dropped.
async fn expire(state: Weak<Mutex<State>>) {
    let next_expiry = || {
        let (shared, now) = (state.upgrade()?, Instant::now());
        let mut state = shared.lock();
        state.idle.retain(|idle| now < idle.expires);
        state.has_expiry_task = !state.idle.is_empty();
        state.idle.front().map(|idle| idle.expires)
    };
    while let Some(expiry) = next_expiry() {
        sleep_until(expiry).await;
    }
}
