//! The order in which processes start, and when each counts as ready.

use std::net::SocketAddr;
use std::time::Duration;

use fairlead_plane_history::{Facts, Key, ProcessInfo, Role};
use tokio::time::{Instant, sleep, timeout};

use super::{Layout, Observer, RawClient};

/// How long a process may take to become ready.
pub const READY_WITHIN: Duration = Duration::from_secs(120);
const READYZ_WITHIN: Duration = Duration::from_secs(10);

/// Whether a process starts only after the others work. The first candidate of each kind then leads, so plans can count on it.
pub fn is_standby(name: &str, info: &ProcessInfo) -> bool {
    info.election.is_some() && !name.ends_with("-1")
}

/// Whether a candidate's Lease is held, or a node takes pods. True for any other process.
pub fn is_working(observer: &Observer, layout: &Layout, name: &str, info: &ProcessInfo) -> bool {
    let key = match (&info.election, info.role) {
        (Some(election), _) => election.lease.clone(),
        (None, Role::Node) => Key::new("nodes", "", name),
        (None, _) => return true,
    };
    match observer.state().objects.get(&key).map(|object| &object.facts) {
        Some(Facts::Lease(lease)) => !lease.holder.is_empty(),
        // Only the controller manager removes the taint of a new node.
        Some(Facts::Node(node)) => node.ready == Some(true) && (node.taints.is_empty() || layout.controllers == 0),
        _ => false,
    }
}

/// Polls an apiserver's `/readyz`. Returns false if the apiserver exits, or is not ready in time.
pub async fn until_serving(
    client: &RawClient,
    address: SocketAddr,
    every: Duration,
    is_alive: impl Fn() -> bool,
) -> bool {
    let deadline = Instant::now() + READY_WITHIN;
    while !matches!(timeout(READYZ_WITHIN, client.get(address, "/readyz")).await, Ok(Ok(_))) {
        if Instant::now() > deadline || !is_alive() {
            return false;
        }
        sleep(every).await;
    }
    true
}
