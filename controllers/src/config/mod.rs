//! What the controllers are told when they start: a struct, and upstream's flags for it.

mod flags;
#[cfg(test)]
mod flags_test;
mod listener;
mod table;

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::time::Duration;

use fairlead_client::rest::Source;

pub use flags::{FlagError, Request, parse, parse_with_limits, usage};
pub use listener::ListenerLimits;

/// Settings of the controllers; defaults are kube-controller-manager's.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The kubeconfig with the API server; without it and `master`, the pod's own.
    pub kubeconfig: Option<PathBuf>,
    /// The API server's URL, whatever the kubeconfig says.
    pub master: Option<String>,
    /// Requests a second, on average. Default 20.
    pub kube_api_rate: f32,
    /// Requests at once. Default 30.
    pub kube_api_burst: u32,
    /// Which controllers run: `*` for all that do by default, a name, or a name behind `-`. The first word that fits counts.
    pub controllers: Vec<String>,
    /// Whether each controller acts as its own service account, with no more rights than it needs. Default no.
    pub use_service_account_credentials: bool,
    /// How much is logged; from 4 on all. Default 0.
    pub verbosity: u32,
    /// Whether logs are JSON. Default no.
    pub logs_json: bool,
    /// How one of several replicas is chosen.
    pub leader_election: LeaderElection,
    /// Where health and metrics are served.
    pub serving: Serving,
    /// The CA that pods are to trust; the kubeconfig's when `None`.
    pub root_ca: Option<Source>,
    /// The key that signs the tokens of service accounts; without it no secrets are filled with tokens.
    pub service_account_private_key_file: Option<PathBuf>,
    /// Namespaces that end at the same time. Default 10.
    pub concurrent_namespace_syncs: usize,
    /// Objects that the garbage collector looks at at the same time. Default 20.
    pub concurrent_gc_syncs: usize,
    /// Secrets and accounts that are looked at at the same time. Default 5.
    pub concurrent_service_account_token_syncs: usize,
}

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
    /// The Lease's name. Default `kube-controller-manager`.
    pub name: String,
}

/// Where health and metrics are served, and to whom.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serving {
    /// Default all addresses.
    pub address: IpAddr,
    /// Default 10257; 0 serves nothing.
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

impl Default for Config {
    fn default() -> Config {
        Config {
            kubeconfig: None,
            master: None,
            kube_api_rate: 20.0,
            kube_api_burst: 30,
            controllers: vec!["*".to_owned()],
            use_service_account_credentials: false,
            verbosity: 0,
            logs_json: false,
            leader_election: LeaderElection {
                enabled: true,
                lease_duration: Duration::from_secs(15),
                renew_deadline: Duration::from_secs(10),
                retry_period: Duration::from_secs(2),
                namespace: "kube-system".to_owned(),
                name: "kube-controller-manager".to_owned(),
            },
            serving: Serving {
                address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
                port: 10257,
                certificate: None,
                only_tls13: false,
                open_paths: ["/healthz", "/readyz", "/livez"].map(str::to_owned).to_vec(),
                authentication: None,
                authorization: None,
            },
            root_ca: None,
            service_account_private_key_file: None,
            concurrent_namespace_syncs: 10,
            concurrent_gc_syncs: 20,
            concurrent_service_account_token_syncs: 5,
        }
    }
}

impl Config {
    /// Whether a controller runs; `name` is upstream's, with `-controller` at its end.
    pub fn runs(&self, name: &str) -> bool {
        let short = name.trim_end_matches("-controller");
        let fits = |word: &str| {
            word == name || word.trim_end_matches("-controller") == short || table::alias(word) == Some(name)
        };
        for word in &self.controllers {
            match word.strip_prefix('-') {
                Some(word) if fits(word) => return false,
                None if fits(word) => return true,
                _ => {}
            }
        }
        self.controllers.iter().any(|word| word == "*") && !table::OFF_BY_DEFAULT.contains(&name)
    }
}
