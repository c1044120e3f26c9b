//! The data plane process: DNS, ingress and the IPIP relay, which must keep carrying traffic while the agent is down.
//!
//! A network namespace has one such process, with informers of its own. The agent starts it with a [`Spec`], or adopts the one
//! that runs with the same. Otherwise it starts a successor, which fills its caches and only then ends the earlier process.

mod control;
pub(crate) mod dns_port;
mod process;
mod supervisor;

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use fairlead_client::rest::{self, Login, Source};
use fairlead_cni::{During as _, Error, Result};
use fairlead_errors::chain;
use serde::{Deserialize, Serialize};

pub(crate) use control::Process;
pub use process::run;
pub(crate) use supervisor::Supervisor;

/// How an agent starts the process.
#[derive(Clone, Debug)]
pub struct Launch {
    /// The program's path and its leading arguments. It gets one more, the [`Spec`], and must pass that to [`run`].
    pub command: Vec<OsString>,
    /// How it reaches the apiserver.
    pub access: Access,
    /// Its log.
    pub log: Log,
}

/// The node's credentials, as paths: the agent renews them, and arguments are visible to every user.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Access {
    /// The agent's kubeconfig.
    pub kubeconfig: PathBuf,
    /// A file with a client certificate and its key, which replace the kubeconfig's credentials.
    pub certificate: Option<PathBuf>,
    /// Requests a second; zero is no limit.
    pub rate: u32,
    /// Requests at once.
    pub burst: u32,
}

impl Access {
    fn load(&self) -> Result<rest::Config> {
        let loaded = rest::Config::of_component(Some(&self.kubeconfig), None).map_err(|error| chain(&error));
        let config = loaded.during(format_args!("read {}", self.kubeconfig.display()))?;
        let Some(file) = self.certificate.clone().map(Source::File) else { return Ok(config) };
        let impersonation = rest::Impersonation::default();
        Ok(rest::Config { identity: Some((file.clone(), file)), impersonation, login: Login::None, ..config })
    }
}

/// Where and how the process logs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Log {
    /// The current file.
    pub file: PathBuf,
    /// As the agent's `--v`.
    pub verbosity: u32,
    /// Whether lines are JSON.
    pub is_json: bool,
}

/// Everything that decides what the process does. Its text form is JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Spec {
    /// For the caller of [`run`] to set up.
    pub log: Log,
    /// Identifies the program's file.
    binary: String,
    access: Access,
    node: String,
    dns: Option<Dns>,
    ingress: Option<Ingress>,
    /// The node's address, with the IPIP backend.
    ipip: Option<Ipv4Addr>,
    /// How other nodes are probed, if a part avoids unreachable endpoints.
    #[serde(default)]
    probes: Option<crate::reachability::Config>,
    /// Whether the agent enforces NetworkPolicy.
    #[serde(default)]
    policy: bool,
    /// Absent if the agent is of a release whose rules expect no guard.
    #[serde(default)]
    pods: Option<Pods>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Pods {
    backend: crate::Backend,
    /// The cluster CIDR, with the length of its prefix.
    cluster: (Ipv4Addr, u8),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Dns {
    domain: String,
    /// Those of `resolv_conf` when the agent started.
    upstreams: Vec<SocketAddr>,
    resolv_conf: Option<PathBuf>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Ingress {
    address: IpAddr,
    http_port: u16,
    https_port: u16,
    #[serde(default)]
    trusted_proxies: Vec<String>,
}

impl Spec {
    fn text(&self) -> Result<String> {
        serde_json::to_string(self).during("encode the settings of the data plane process")
    }
}

impl FromStr for Spec {
    type Err = Error;

    fn from_str(text: &str) -> Result<Spec> {
        serde_json::from_str(text).during("read the settings of the data plane process")
    }
}
