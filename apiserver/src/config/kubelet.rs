//! The `--kubelet-*` flags and those of the store's login, and [`Settings`], which carries them beside a [`Config`].

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use super::build::{pair, port};
use super::flags::{Asked, Given, Invalid};
use super::table::{self, Effect};
use super::{Config, Journal, Request};
use crate::registry::Uncached;

const ADDRESS_TYPES: [&str; 5] = ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"];

/// How kubelets are reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kubelet {
    /// The CAs of their serving certificates; `None` accepts any certificate.
    pub certificate_authority: Option<PathBuf>,
    /// The client certificate and its key. `None` generates one if the client CA is generated too, and else presents none.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The types of node addresses, in order of preference.
    pub address_types: Vec<String>,
    /// The port of a node whose status names none.
    pub port: u16,
    /// The time allowed for connecting, and for reading a node's usage.
    pub timeout: Duration,
}

impl Default for Kubelet {
    fn default() -> Kubelet {
        Kubelet {
            certificate_authority: None,
            client: None,
            address_types: ADDRESS_TYPES.map(str::to_owned).to_vec(),
            port: 10_250,
            timeout: Duration::from_secs(5),
        }
    }
}

fn kubelet(given: &Given) -> Result<Kubelet, Invalid> {
    Ok(Kubelet {
        certificate_authority: given.path("kubelet-certificate-authority"),
        client: pair(given, "kubelet-client-certificate", "kubelet-client-key")?,
        address_types: given.all("kubelet-preferred-address-types"),
        port: port(given, "kubelet-port")?,
        timeout: given.duration("kubelet-timeout"),
    })
}

fn etcd_login(given: &Given) -> Result<Option<(String, PathBuf)>, Invalid> {
    match (given.text("etcd-username"), given.path("etcd-password-file")) {
        (Some(user), Some(file)) => Ok(Some((user, file))),
        (None, None) => Ok(None),
        (Some(_), None) => Err(Invalid::new("--etcd-username", "the password is missing", "--etcd-password-file=FILE")),
        (None, Some(_)) => Err(Invalid::new("--etcd-password-file", "the user is missing", "--etcd-username=NAME")),
    }
}

/// Whether a flag sets a field that [`Settings`] has and [`Config`] lacks.
pub(super) fn has_flag(name: &str) -> bool {
    let is_working = table::find(name).is_some_and(|flag| flag.effect == Effect::Full);
    let prefixes = ["kubelet-", "journal-", "peer-advertise-", "tracing-", "watch-cache"];
    is_working
        && (prefixes.iter().any(|prefix| name.starts_with(prefix))
            || matches!(name, "etcd-username" | "etcd-password-file" | "etcd-require-majority"))
}

/// Everything that the flags of an apiserver set.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Settings {
    /// The server itself.
    pub config: Config,
    /// How it reaches kubelets.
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
}

impl From<Config> for Settings {
    fn from(config: Config) -> Settings {
        Settings {
            config,
            kubelet: Kubelet::default(),
            etcd_login: None,
            etcd_requires_majority: false,
            uncached: Uncached::Only(Vec::new()),
            etcd_overrides: Vec::new(),
            journal: Journal::default(),
            tracing: None,
        }
    }
}

/// What a command line asks for.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Print this text and exit.
    Show(String),
    /// Run an apiserver.
    Serve(Box<Settings>),
}

impl Settings {
    /// Reads a command line, without the program's name. [`Config::parse`] does too, but leaves out the `--kubelet-*` flags
    /// and the store's login.
    ///
    /// # Errors
    /// [`Invalid`] names the flag and the problem.
    pub fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Command, Invalid> {
        let args: Vec<OsString> = args.into_iter().collect();
        let mut settings = match Config::parse(args.clone())? {
            Request::Show(text) => return Ok(Command::Show(text)),
            Request::Serve(config) => Settings::from(*config),
        };
        if let Asked::Settings(given) = Given::parse(args)? {
            settings.kubelet = kubelet(&given)?;
            settings.etcd_login = etcd_login(&given)?;
            settings.etcd_requires_majority = given.boolean("etcd-require-majority");
            settings.uncached = super::watch_cache::uncached(&given)?;
            settings.etcd_overrides = given.all("etcd-servers-overrides");
            settings.journal = super::journal::journal(&given)?;
            settings.tracing = given.path("tracing-config-file");
            settings.config.without_effect.retain(|name| !has_flag(name));
        }
        Ok(Command::Serve(Box::new(settings)))
    }
}
