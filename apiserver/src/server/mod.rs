//! HTTPS on one port: listening, TLS, connections, and an end without broken answers.
//!
//! ```text
//! slot ─▶ accept ─▶ TLS handshake in time ─▶ HTTP/2 or HTTP/1.1 by ALPN ─▶ Handler, with the Peer in the extensions
//! draining ─▶ no more accepted ─▶ GOAWAY; requests under way end, watches are ended by `filters` ─▶ what is left is cut
//! ```
//! Promises: a stalled or hostile connection holds up no other; a client certificate is proved to be its holder's and is
//! otherwise left to authentication; certificates are read anew when their files change.
//! Does not: speak without TLS. Source: apiserver `pkg/server/secure_serving.go`, `pkg/server/dynamiccertificates`.

mod connection;
mod cutoff;
mod idle;
mod listen;
mod tls;
mod unread;

use std::sync::Arc;
use std::time::Duration;

use fairlead_stall::Stall;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::handler::Handler;
use crate::metrics::Metrics;

pub(crate) use cutoff::SendLimit;
pub(crate) use listen::{CannotBind, bind};
pub(crate) use tls::{Error as TlsError, Pair, Tls, TlsOptions, Version};

/// Bounds of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Options {
    /// Connections at a time; more wait in the kernel.
    pub connections_max: usize,
    /// Requests at a time on one HTTP/2 connection.
    pub streams_max: u32,
    /// How long requests may go on after [`serve`]'s `draining`.
    pub drain: Duration,
}

impl Default for Options {
    fn default() -> Options {
        // Upstream's 60 s for a request, and 250 streams a connection as client-go takes them.
        Options { connections_max: 16_384, streams_max: 250, drain: Duration::from_secs(60) }
    }
}

/// Answers all that comes on `listener` until `draining`, and then what is under way.
///
/// When an `outage` ends the watches, it asks clients to connect again, so that a load balancer can lead them elsewhere.
///
/// # Cancel safety
/// Dropped, it cuts all its connections.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Tls,
    handler: Arc<dyn Handler>,
    options: Options,
    metrics: Metrics,
    draining: CancellationToken,
    outage: Stall,
) {
    connection::Serving::new(tls, handler, &options, metrics, draining, outage).run(listener, options).await;
}

#[cfg(test)]
mod cutoff_test;
#[cfg(test)]
mod server_test;
