//! The node agent's HTTPS port, with the kubelet's paths.
//!
//! | path | subresource of `nodes` that authorizes it |
//! |---|---|
//! | `/healthz`, `/pods`, `/configz` | `healthz`, `pods`, `configz`; or `proxy` |
//! | `/stats/summary` | `stats` |
//! | `/metrics`, `/metrics/{resource,cadvisor,probes,slis}` | `metrics` |
//! | `/containerLogs`, `/retainedLogs`, `/logShipping` | `proxy` |
//! | `/exec`, `/attach`, `/portForward` | `proxy`, always with the verb `create` |
//!
//! It speaks HTTP/1.1, and gets everything it serves from a [`Host`].

mod auth;
mod connection;
mod host;
mod logs;
mod response;
mod routes;
mod stats;
mod streaming;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::rest::Client;
use tokio::net::TcpListener;

pub use host::{FilesystemUsage, Host, NodeUsage, VolumeUsage};
pub use logs::format::Decoder as LogDecoder;
pub use stats::Exposition;
pub use tls::ServingCertificate;

/// A setting, certificate or key that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

/// How authenticated requests are authorized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Authorization {
    /// All are allowed.
    AlwaysAllow,
    /// By a SubjectAccessReview.
    #[default]
    Webhook,
}

/// The port's settings. The defaults are those of `KubeletConfiguration`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Settings {
    /// The CAs of client certificates. The file is read again when it changes.
    pub client_ca_file: Option<PathBuf>,
    /// Whether requests without credentials count as `system:anonymous`.
    pub anonymous: bool,
    /// Whether bearer tokens are checked by a TokenReview.
    pub token_webhook: bool,
    /// How long the result of a TokenReview is cached.
    pub token_cache_ttl: Duration,
    /// How requests are authorized.
    pub authorization: Authorization,
    /// How long an allowing SubjectAccessReview is cached.
    pub authorized_ttl: Duration,
    /// How long a denying SubjectAccessReview is cached.
    pub unauthorized_ttl: Duration,
    /// Whether logs, exec, attach, port forwarding and `/configz` are served.
    pub debugging_handlers: bool,
    /// How long a stream may be idle, or a client may leave a response unread. Zero is no limit.
    pub streaming_idle_timeout: Duration,
    /// Connections at a time. Further ones are closed at once.
    pub max_connections: usize,
    /// Whether TLS 1.2 is rejected.
    pub tls13_only: bool,
    /// The allowed TLS 1.2 cipher suites, by Go's names; empty for all that are supported.
    pub cipher_suites: Vec<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            client_ca_file: None,
            anonymous: false,
            token_webhook: true,
            token_cache_ttl: Duration::from_secs(120),
            authorization: Authorization::Webhook,
            authorized_ttl: Duration::from_secs(300),
            unauthorized_ttl: Duration::from_secs(30),
            debugging_handlers: true,
            streaming_idle_timeout: Duration::from_secs(4 * 3600),
            max_connections: 4096,
            tls13_only: false,
            cipher_suites: Vec::new(),
        }
    }
}

/// What all connections share.
struct Shared {
    settings: Settings,
    host: Arc<dyn Host>,
    tls: tls::Tls,
    auth: auth::Auth,
    cpu_history: stats::CpuHistory,
    requests: stats::RequestCounts,
}

impl Shared {
    fn idle_timeout(&self) -> Option<Duration> {
        Some(self.settings.streaming_idle_timeout).filter(|timeout| !timeout.is_zero())
    }
}

/// The server of one node.
pub struct Server(Arc<Shared>);

impl std::fmt::Debug for Server {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Server").field(&self.0.settings).finish()
    }
}

impl Server {
    /// `client` sends the reviews.
    ///
    /// # Errors
    /// If the client CAs or the cipher suites cannot be used, or the settings need reviews and there is no client.
    pub fn new(
        settings: Settings,
        certificate: ServingCertificate,
        client: Option<Client>,
        host: Arc<dyn Host>,
    ) -> Result<Server, Error> {
        let (tls, auth) = (tls::Tls::new(&settings, certificate)?, auth::Auth::new(&settings, client)?);
        let (cpu_history, requests) = Default::default();
        Ok(Server(Arc::new(Shared { settings, host, tls, auth, cpu_history, requests })))
    }

    /// Never returns. Dropping the future closes every connection.
    #[fairlead_task::compiled_once]
    pub async fn serve(self, listener: TcpListener) {
        connection::accept(self.0, listener).await;
    }
}

#[cfg(test)]
mod server_test;
