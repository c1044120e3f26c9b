//! The proxy's settings and startup errors.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ipnet::IpNet;

/// The `spec.controller` of our IngressClasses, and the `spec.controllerName` of our GatewayClasses.
pub const CONTROLLER: &str = "fairlead.io/ingress";
/// The ingress class that is served even without an IngressClass object.
pub const CLASS: &str = "fairlead";

/// Settings of [`run`](crate::run).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The Node whose address is published in the status of Ingresses and Gateways.
    pub node_name: String,
    /// The address to listen on. Default `0.0.0.0`.
    pub address: IpAddr,
    /// The port for Ingresses without TLS. Default 80.
    pub http_port: u16,
    /// The port for Ingresses with TLS. Default 443.
    pub https_port: u16,
    /// Threads that serve connections. Default one per core, at most 4.
    pub workers: usize,
    /// How long a client connection may go without a new request or any body data. Default 60 s.
    pub idle_timeout: Duration,
    /// How long a backend may take to begin its response, unless a route specifies that. Default 60 s.
    pub response_timeout: Duration,
    /// Client connections at once, on all ports. More wait in the kernel's queue. Default 10,000. There can be twice as many
    /// connections to endpoints.
    pub connections_max: usize,
    /// Connections, and also requests in flight, of one client address that is not a trusted proxy's. Default 5,000.
    pub client_connections_max: usize,
    /// The proxies whose `X-Forwarded-For`, `-Proto` and `-Port` describe the client. Default: none.
    pub trusted_proxies: Vec<IpNet>,
}

impl Config {
    /// The default settings.
    pub fn new(node_name: impl Into<String>) -> Config {
        Config {
            node_name: node_name.into(),
            address: Ipv4Addr::UNSPECIFIED.into(),
            http_port: 80,
            https_port: 443,
            workers: std::thread::available_parallelism().map_or(1, |cores| cores.get().min(4)),
            idle_timeout: Duration::from_secs(60),
            response_timeout: Duration::from_secs(60),
            connections_max: 10_000,
            client_connections_max: 5_000,
            trusted_proxies: Vec::new(),
        }
    }
}

/// Why the proxy cannot start. A port that is taken is not among the reasons: it gets an event, and is tried again.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The two ports are equal, or one is 0.
    #[error("the ingress HTTP and HTTPS ports must differ and not be 0, but are {0} and {1}")]
    Ports(u16, u16),
    /// A worker thread cannot be started.
    #[error("failed to start an ingress worker: {0}")]
    Worker(io::Error),
    /// TLS cannot be set up.
    #[error("failed to set up TLS for ingress: {0}")]
    Tls(String),
}
