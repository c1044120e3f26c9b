//! What the client listeners require of clients, besides TLS and [`Limits`](super::Limits).

use std::time::Duration;

/// Restrictions on the client listeners, for [`Store::with_client_policy`](crate::Store::with_client_policy).
/// The default restricts nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientPolicy {
    /// Hosts that an HTTP request without TLS may name (`--host-whitelist`). Empty, or containing `*`, allows all.
    pub host_whitelist: Vec<String>,
    /// Minimum time between a client's HTTP/2 pings (`--grpc-keepalive-min-time`). Zero allows any rate.
    pub keepalive_min_time: Duration,
}
