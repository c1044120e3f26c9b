//! etcdctl's connection flags and their `ETCDCTL_*` variables. A flag wins over its variable.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use fairlead_etcd_client::{ConnectOptions, Credentials};
use fairlead_store::base::config::duration;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::etcd_flags::Connection;

#[derive(clap::Args)]
#[group(id = "etcdctl")]
#[command(next_help_heading = "Connection (also as ETCDCTL_* variables)")]
pub(crate) struct Flags {
    /// Client URLs of the cluster, separated by commas.
    #[arg(long, value_name = "URLS")]
    endpoints: Option<String>,
    /// CA of the members' certificates [default: the system's].
    #[arg(long, value_name = "FILE")]
    cacert: Option<String>,
    /// Client certificate.
    #[arg(long, value_name = "FILE")]
    cert: Option<String>,
    /// Key of the client certificate.
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// User to log in as. Without a password, it is read from standard input.
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// Password of --user.
    #[arg(long)]
    password: Option<String>,
    /// Use no TLS for endpoints without a scheme [default: true].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_transport: Option<String>,
    /// Do not verify the members' certificates.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<String>,
    /// Time limit for connecting [default: 2s].
    #[arg(long, value_name = "DURATION")]
    dial_timeout: Option<String>,
    /// Time limit of one request [default: 5s].
    #[arg(long, value_name = "DURATION")]
    command_timeout: Option<String>,
    /// Silence after which a connection is probed [default and minimum: 6s].
    #[arg(long, value_name = "DURATION")]
    keepalive_time: Option<String>,
    /// Time limit of that probe [default: 3s].
    #[arg(long, value_name = "DURATION")]
    keepalive_timeout: Option<String>,
}

impl std::fmt::Debug for Flags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Flags").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

fn value(flag: Option<&String>, name: &str) -> Option<String> {
    let variable = || std::env::var(format!("ETCDCTL_{}", name.to_uppercase().replace('-', "_"))).ok();
    flag.cloned().or_else(variable).filter(|value| !value.is_empty())
}

fn boolean(flag: Option<&String>, name: &str) -> anyhow::Result<Option<bool>> {
    let parse = |text: String| match text.to_lowercase().as_str() {
        "true" | "t" | "1" => Ok(true),
        "false" | "f" | "0" => Ok(false),
        _ => bail!("--{name}: {text:?} is neither true nor false"),
    };
    value(flag, name).map(parse).transpose()
}

/// Parses a positive duration of at most a year, such as `30s`.
pub(crate) fn time_limit(text: &str) -> anyhow::Result<Duration> {
    let is_usable = |time: &Duration| !time.is_zero() && time.as_secs() <= 365 * 24 * 3_600;
    duration::parse(text).filter(is_usable).with_context(|| format!("{text:?} is not a duration such as 30s"))
}

impl Flags {
    /// Whether the command line itself has `--endpoints`.
    pub(crate) fn has_endpoints(&self) -> bool {
        self.endpoints.is_some()
    }

    /// Whether `--command-timeout` or its variable is set.
    pub(crate) fn has_command_timeout(&self) -> bool {
        value(self.command_timeout.as_ref(), "command-timeout").is_some()
    }

    /// `None` if no endpoint is set.
    pub(crate) fn connection(&self) -> anyhow::Result<Option<Connection>> {
        value(self.endpoints.as_ref(), "endpoints").map(|_| self.settings()).transpose()
    }

    /// The settings, possibly without endpoints.
    pub(crate) fn settings(&self) -> anyhow::Result<Connection> {
        let endpoints = value(self.endpoints.as_ref(), "endpoints").unwrap_or_default();
        let path = |flag: &Option<String>, name| value(flag.as_ref(), name).map(PathBuf::from);
        let time = |flag: &Option<String>, name: &'static str, default| {
            value(flag.as_ref(), name).map_or(Ok(Duration::from_secs(default)), |text| time_limit(&text).context(name))
        };
        let pair = match (path(&self.cert, "cert"), path(&self.key, "key")) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            _ => bail!("--cert and --key must be set together"),
        };
        Ok(Connection {
            endpoints: endpoints.split(',').map(str::trim).filter(|each| !each.is_empty()).map(str::to_owned).collect(),
            ca: path(&self.cacert, "cacert"),
            pair,
            insecure_transport: boolean(self.insecure_transport.as_ref(), "insecure-transport")?.unwrap_or(true),
            skip_verify: boolean(self.insecure_skip_tls_verify.as_ref(), "insecure-skip-tls-verify")?.unwrap_or(false),
            connect: ConnectOptions {
                timeout: time(&self.dial_timeout, "dial-timeout", 2)?,
                // Servers drop a client that probes more often than every 5 s.
                keep_alive_interval: time(&self.keepalive_time, "keepalive-time", 6)?.max(Duration::from_secs(6)),
                keep_alive_timeout: time(&self.keepalive_timeout, "keepalive-timeout", 3)?,
            },
            request_timeout: time(&self.command_timeout, "command-timeout", 5)?,
            credentials: self.credentials()?,
        })
    }

    /// The user's name, without a password.
    pub(crate) fn user_name(&self) -> Option<String> {
        let user = value(self.user.as_ref(), "user")?;
        let has_password = value(self.password.as_ref(), "password").is_some();
        Some(user.split_once(':').filter(|_| !has_password).map_or(&*user, |it| it.0).to_owned())
    }

    fn credentials(&self) -> anyhow::Result<Option<Credentials>> {
        let Some(user) = value(self.user.as_ref(), "user") else { return Ok(None) };
        Ok(Some(match (value(self.password.as_ref(), "password"), user.split_once(':')) {
            (Some(password), _) => Credentials::new(&user, password),
            (None, Some((user, password))) => Credentials::new(user, password),
            (None, None) => Credentials::new(&user, read_password().context("cannot read the password")?),
        }))
    }
}

fn read_password() -> std::io::Result<String> {
    let stdin = std::io::stdin();
    let terminal = stdin.is_terminal().then(|| tcgetattr(&stdin)).transpose()?;
    if let Some(mut silent) = terminal.clone() {
        silent.local_modes = (silent.local_modes - LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(&stdin, OptionalActions::Now, &silent)?;
        eprint!("Password: ");
    }
    let mut line = String::new();
    let read = stdin.read_line(&mut line);
    if let Some(terminal) = terminal {
        tcsetattr(&stdin, OptionalActions::Now, &terminal)?;
    }
    read.map(|_| line.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}
