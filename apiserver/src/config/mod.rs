//! Settings of an apiserver, and the flags that they come from.
//!
//! ```text
//! words ─▶ Given, by the table ─▶ Config, one part a room
//! ```
//! Promises: every flag of kube-apiserver 1.36 is known. One that does nothing here is told with one line of the log, or
//! refused where somebody's safety hangs on it; an unknown one is refused with the nearest name.
//! Does not: read the environment, or files that flags name.

mod audit;
mod build;
mod flags;
mod help;
mod ineffective;
mod journal;
mod kubelet;
mod table;
mod values;
mod watch_cache;

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use crate::authn::oidc;
use crate::registry::Uncached;
use crate::server::{Pair, Version};
use crate::service::Routing;

pub use crate::authz::Mode;
pub use audit::{Audit, AuditLog, AuditWebhook};
pub use fairlead_apiserver_admission::config::Admission;
pub use fairlead_apiserver_journal::Options as Journal;
pub use flags::Invalid;
pub(crate) use ineffective::warn as warn_of_ineffective;
pub use kubelet::Kubelet;

/// What a command line asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// This text, and no more.
    Show(String),
    /// An apiserver.
    Serve(Box<Config>),
}

/// All settings.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The port and what is shown on it.
    pub serving: Serving,
    /// The store.
    pub etcd: Etcd,
    /// Who asks.
    pub authentication: Authentication,
    /// Who may.
    pub authorization: Authorization,
    /// Writes.
    pub admission: Admission,
    /// How much at a time, and for how long.
    pub limits: Limits,
    /// What is written down.
    pub audit: Audit,
    /// Services and our own one.
    pub services: Services,
    /// API versions that are served or not against the default, as in `apps/v1` and `false`.
    pub runtime: Vec<(String, bool)>,
    /// Certificate and key for other apiservers and webhooks.
    pub proxy_client: Option<(PathBuf, PathBuf)>,
    /// By which address other apiservers are asked.
    pub routing: Routing,
    /// Whether clients are sent on when these say so.
    pub forwards_redirects: bool,
    /// How much is logged: 0 is what matters, from 4 on all.
    pub verbosity: u32,
    /// Whether the log is JSON.
    pub logs_json: bool,
    /// How kubelets are reached.
    pub kubelet: Kubelet,
    /// The user that logs in to the store, and the file with its password.
    pub etcd_login: Option<(String, PathBuf)>,
    /// Whether it starts only with a store that accounts for most of its endpoints.
    pub etcd_requires_majority: bool,
    pub(crate) uncached: Uncached,
    /// The entries of `--etcd-servers-overrides`, which are checked but not followed.
    pub(crate) etcd_overrides: Vec<String>,
    /// The change journal.
    pub journal: Journal,
    /// The TracingConfiguration file.
    pub tracing: Option<PathBuf>,
    /// Flags that were given and do nothing; to be logged.
    pub without_effect: Vec<&'static str>,
}

/// The port and what is shown on it.
#[derive(Clone, Debug, PartialEq)]
pub struct Serving {
    /// Where to listen; `0.0.0.0` is everywhere.
    pub bind: IpAddr,
    /// The port; 0 lets the kernel choose.
    pub port: u16,
    /// Whether others may listen on it too.
    pub shares_port: bool,
    /// Where others reach us; `None` is found out.
    pub advertise: Option<IpAddr>,
    /// Folder for what is made.
    pub cert_dir: PathBuf,
    /// What is shown; `None` is made.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// What is shown for some hosts.
    pub by_name: Vec<Pair>,
    /// The oldest version of TLS.
    pub version_min: Version,
    /// Allowed cipher suites of TLS 1.2 and key exchange groups, by their IANA names. Where none of a kind is named, all that
    /// are safe are allowed.
    pub cipher_suites: Vec<String>,
    /// Whether HTTP/2 is not spoken.
    pub http1_only: bool,
    /// Requests at a time on one connection.
    pub streams_max: u32,
    /// Expressions for hosts whose pages may ask.
    pub cors: Vec<String>,
    /// Directives of Strict-Transport-Security.
    pub strict_transport: Vec<String>,
    /// How often a client is asked to connect anew.
    pub goaway_chance: f64,
    /// Time for a start before `/livez` fails.
    pub start_grace: Duration,
    /// Time between the failure of `/readyz` and the end.
    pub shutdown_delay: Duration,
}

/// The store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Etcd {
    /// URLs of its members.
    pub servers: Vec<String>,
    /// Prefix of all keys, without a slash at the end.
    pub prefix: String,
    /// CAs of its certificates.
    pub ca: Option<PathBuf>,
    /// Certificate and key to show to it.
    pub pair: Option<(PathBuf, PathBuf)>,
    /// How often old revisions are dropped; `None` is never.
    pub compaction_interval: Option<Duration>,
    /// Time for it to answer `/livez` and `/readyz`.
    pub check_timeouts: (Duration, Duration),
    /// How long events are kept.
    pub event_ttl: Duration,
    /// What objects are sealed with, and whether that file is read again when it changes.
    pub encryption: Option<(PathBuf, bool)>,
}

/// Who asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authentication {
    /// Whether requests without credentials are let through.
    pub anonymous: bool,
    /// Whether a flag says so; then the file must not.
    pub is_anonymous_given: bool,
    /// An `AuthenticationConfiguration`, instead of the flags for an OpenID issuer.
    pub file: Option<PathBuf>,
    /// CAs of clients; `None` is made.
    pub client_ca: Option<PathBuf>,
    /// Static tokens.
    pub tokens: Option<PathBuf>,
    /// Whether Secrets may be tokens of joining nodes.
    pub bootstrap_tokens: bool,
    /// For whom tokens must be; empty for the issuer.
    pub audiences: Vec<String>,
    /// Front proxies.
    pub request_header: Option<RequestHeader>,
    /// Tokens of ServiceAccounts.
    pub service_accounts: ServiceAccounts,
    /// An OpenID issuer that knows users, and the CAs of its certificate; without them, the machine's.
    pub oidc: Option<(oidc::Settings, Option<PathBuf>)>,
    /// A webhook that knows tokens.
    pub webhook: Option<Webhook>,
}

/// Front proxies that say who asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is the flag of its name")]
pub struct RequestHeader {
    pub client_ca: PathBuf,
    pub allowed_names: Vec<String>,
    pub username_headers: Vec<String>,
    pub uid_headers: Vec<String>,
    pub group_headers: Vec<String>,
    pub extra_prefixes: Vec<String>,
}

/// Tokens of ServiceAccounts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAccounts {
    /// Who issues them; the first signs. Empty for `https://kubernetes.default.svc.cluster.local`.
    pub issuers: Vec<String>,
    /// Public keys; empty for the signing key's.
    pub keys: Vec<PathBuf>,
    /// Private key; `None` is made.
    pub signing_key: Option<PathBuf>,
    /// URL of the keys, if it is not ours.
    pub jwks_uri: Option<String>,
    /// Whether the account must still exist.
    pub lookup: bool,
    /// The longest life; `None` has no limit.
    pub life_max: Option<Duration>,
    /// Whether injected tokens live a year.
    pub extends: bool,
}

/// A webhook that is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    /// How it is reached: a kubeconfig.
    pub config: PathBuf,
    /// The version of its objects.
    pub version: String,
    /// How long a yes and a no are kept.
    pub kept: (Duration, Duration),
}

/// Who may.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// Asked in this order. Ours are Node and RBAC by default, and not AlwaysAllow as upstream's.
    pub modes: Vec<Mode>,
    /// The webhook of its mode.
    pub webhook: Option<Webhook>,
    /// An `AuthorizationConfiguration`, instead of both.
    pub file: Option<PathBuf>,
}

/// How much at a time, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Reads at a time; 0 is no limit.
    pub reads: u32,
    /// Writes at a time; 0 is no limit.
    pub writes: u32,
    /// Whether both together are divided by priority and fairness.
    pub is_fair: bool,
    /// Longest time for a request.
    pub request_timeout: Duration,
    /// Shortest time for a watch; it ends by chance between this and twice as long.
    pub watch_timeout_min: Duration,
}

/// Services and our own one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Services {
    /// Ranges of their addresses, one or one of each family.
    pub ranges: Vec<String>,
    /// First and last node port.
    pub node_ports: (u16, u16),
    /// Node port of the Service `kubernetes`; 0 for none.
    pub own_node_port: u16,
    /// Whether we are one of its endpoints.
    pub is_endpoint: bool,
}

impl Config {
    /// Reads a command line, without the program's name.
    ///
    /// # Errors
    /// [`Invalid`] says what, why, and what to try.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Request, Invalid> {
        let given = match flags::Given::parse(args)? {
            flags::Asked::Help => return Ok(Request::Show(help::usage())),
            flags::Asked::Settings(given) => given,
        };
        if given.text("version").is_some_and(|wish| wish != "false") {
            return Ok(Request::Show(help::version()));
        }
        build::config(&given).map(|config| Request::Serve(Box::new(config)))
    }
}

/// The names of the flags that `--help` presents as working.
#[cfg(test)]
pub(crate) fn working_flags() -> impl Iterator<Item = &'static str> {
    table::all().filter(|flag| flag.effect == table::Effect::Full).map(|flag| flag.name)
}

#[cfg(test)]
mod config_test;
#[cfg(test)]
mod files_test;
