//! Settings of leader election and of the port for health and metrics.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

/// How one of several replicas is chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderElection {
    /// Whether there may be several. Default yes.
    pub enabled: bool,
    /// Default 15 s.
    pub lease_duration: Duration,
    /// Default 10 s.
    pub renew_deadline: Duration,
    /// Default 2 s.
    pub retry_period: Duration,
    /// The Lease's namespace. Default `kube-system`.
    pub namespace: String,
    /// The Lease's name. Default the component's name.
    pub name: String,
}

/// Where health and metrics are served, and to whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    /// Default all addresses.
    pub address: IpAddr,
    /// Default 10257 for the controllers, 10259 for the scheduler; 0 serves nothing.
    pub port: u16,
    /// Certificate and key; a self-signed one is made at the start when `None`.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// Whether clients must speak TLS 1.3. Default no: 1.2 will do.
    pub only_tls13: bool,
    /// Paths that anybody may read; a `*` at the end stands for the rest. Default `/healthz`, `/readyz`, `/livez`.
    pub open_paths: Vec<String>,
    /// The API server that knows tokens; nobody is known when `None`.
    pub authentication: Option<PathBuf>,
    /// The API server that says who may read; nobody may when `None`.
    pub authorization: Option<PathBuf>,
}

impl LeaderElection {
    /// The defaults, with a Lease of that name.
    pub fn named(name: &str) -> LeaderElection {
        LeaderElection {
            enabled: true,
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
            namespace: "kube-system".to_owned(),
            name: name.to_owned(),
        }
    }
}

impl Serving {
    /// The defaults, on that port.
    pub fn on(port: u16) -> Serving {
        Serving {
            address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            port,
            certificate: None,
            only_tls13: false,
            open_paths: ["/healthz", "/readyz", "/livez"].map(str::to_owned).to_vec(),
            authentication: None,
            authorization: None,
        }
    }
}
