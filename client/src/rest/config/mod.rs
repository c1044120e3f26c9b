//! Where a Kubernetes API is and who we are there: from a kubeconfig, from the pod we run in, or put together by hand.
//!
//! Promises: files that a [`Source`] names are read when a connection or a request needs them, so that renewed certificates
//! and tokens count without a restart. Does not: connect.

mod in_cluster;
mod kubeconfig;
mod origin;
mod shared_login;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
pub(super) use kubeconfig::Entry;
pub use kubeconfig::{Context, Kubeconfig};
pub(super) use origin::Origin;
pub use shared_login::SharedLogin;

use super::error::BoxError;
use super::proxy::Proxy;

/// Bytes that are here, or in a file that may change.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// Here.
    Inline(Vec<u8>),
    /// In this file.
    File(PathBuf),
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Source::Inline(bytes) => write!(f, "{} bytes", bytes.len()),
            Source::File(path) => path.fmt(f),
        }
    }
}

impl Source {
    /// The bytes of now.
    ///
    /// # Errors
    /// When the file cannot be read; the error names it.
    pub async fn read(&self) -> std::io::Result<Vec<u8>> {
        match self {
            Source::Inline(bytes) => Ok(bytes.clone()),
            Source::File(path) => tokio::fs::read(path)
                .await
                .map_err(|error| std::io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
        }
    }
}

/// How requests say who sends them, beside a client certificate.
#[derive(Clone, PartialEq, Eq, Default)]
pub enum Login {
    /// They do not.
    #[default]
    None,
    /// By a bearer token.
    Token(String),
    /// By the bearer token in a file, which is read anew each minute.
    TokenFile(PathBuf),
    /// By name and password.
    Basic {
        /// The name.
        name: String,
        /// The password.
        password: String,
    },
    /// By what a program prints: a token, a client certificate, or both.
    Exec(Plugin),
    /// By bearer tokens that somebody else provides.
    Tokens(Tokens),
    /// By credentials that all clients of the configuration share.
    Shared(SharedLogin),
}

/// Provides bearer tokens.
#[async_trait]
pub trait TokenSource: Send + Sync {
    /// A new token, and how long it is good for.
    ///
    /// # Errors
    /// When there is none to be had now.
    async fn token(&self) -> Result<(String, Duration), BoxError>;
}

/// Who provides tokens; equal to its clones only.
#[derive(Clone)]
pub struct Tokens(pub Arc<dyn TokenSource>);

impl PartialEq for Tokens {
    fn eq(&self, other: &Tokens) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Tokens {}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Login::None => "None",
            Login::Token(_) => "Token",
            Login::TokenFile(_) => "TokenFile",
            Login::Basic { .. } => "Basic",
            Login::Exec(_) => "Exec",
            Login::Tokens(_) => "Tokens",
            Login::Shared(_) => "Shared",
        })
    }
}

/// A program that prints credentials (`ExecCredential`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plugin {
    /// The version of `client.authentication.k8s.io` that it speaks.
    pub api_version: String,
    /// The program.
    pub command: PathBuf,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Variables beside our own.
    pub environment: Vec<(String, String)>,
    /// What a person is told when there is no such program.
    pub install_hint: String,
}

/// As whom to act, where the server lets us.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Impersonation {
    /// The user; empty for nobody else.
    pub user: String,
    /// The user's uid.
    pub uid: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// What else is known of the user.
    pub extra: Vec<(String, Vec<String>)>,
}

/// An API server and who we are there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Config {
    /// Its URL, `http` or `https`; a path is put before all others.
    pub server: String,
    /// Certificates to trust; the system's when `None`.
    pub ca: Option<Source>,
    /// The name that its certificate must have; the URL's host when `None`.
    pub server_name: Option<String>,
    /// Believe every certificate.
    pub unverified: bool,
    /// Our certificate and its key.
    pub identity: Option<(Source, Source)>,
    /// What requests say.
    pub login: Login,
    /// How the server is reached.
    pub proxy: Proxy,
    /// As whom.
    pub impersonation: Impersonation,
    /// The namespace that is meant when none is said; empty for none.
    pub namespace: String,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Which.
        path: PathBuf,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A file is no kubeconfig.
    #[error("{} is not a valid kubeconfig", path.display())]
    Parse {
        /// Which.
        path: PathBuf,
        /// What is wrong with it.
        #[source]
        source: BoxError,
    },
    /// The kubeconfig does not say what is needed.
    #[error("the kubeconfig has no {what} {name:?}")]
    Missing {
        /// `context`, `cluster` or `user`.
        what: &'static str,
        /// Of which name.
        name: String,
    },
    /// The kubeconfig asks for what we do not do.
    #[error("the kubeconfig's {field} is not supported")]
    Unsupported {
        /// The field.
        field: &'static str,
    },
    /// A field holds what it must not hold.
    #[error("the kubeconfig's {field} is not valid")]
    Invalid {
        /// The field.
        field: &'static str,
    },
    /// This is no pod.
    #[error("not in a cluster: {0} is not set")]
    NotInCluster(&'static str),
}

impl Config {
    /// A server without any login.
    pub fn of_server(server: impl Into<String>) -> Config {
        Config { server: server.into(), ..Config::default() }
    }

    /// What a component's `--kubeconfig` and `--master` say; without either, the pod we run in.
    ///
    /// # Errors
    /// When that cannot be read, or does not say where to go.
    pub fn of_component(kubeconfig: Option<&Path>, master: Option<&str>) -> Result<Config, ConfigError> {
        let mut config = match (kubeconfig, master) {
            (Some(path), _) => Kubeconfig::read([path.to_owned()])?.config(None)?,
            (None, Some(_)) => Config::default(),
            (None, None) => Config::in_cluster()?,
        };
        if let Some(master) = master {
            master.clone_into(&mut config.server);
        }
        if !config.may_get_login(config.proxy == Proxy::Direct) {
            config.login = Login::None;
        }
        Ok(config)
    }

    /// Whether the server has TLS, or else has a loopback address and that suffices.
    fn may_get_login(&self, trusts_loopback: bool) -> bool {
        let url = self.server.parse::<http::Uri>().unwrap_or_default();
        let address = super::connect::host_and_port(&url).0.parse::<std::net::IpAddr>();
        url.scheme_str() == Some("https") || trusts_loopback && address.is_ok_and(|address| address.is_loopback())
    }
}
