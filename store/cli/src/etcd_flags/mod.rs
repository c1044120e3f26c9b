//! etcd's settings as etcd takes them: flags, `ETCD_*` variables and the YAML file, merged into one `Config`.
//!
//! ```text
//! command line ── args ────────┐
//! ETCD_* ──────── environment ─┼─► settings (flag over environment over file over default) ─► to_config ─► Config
//! --config-file ─ file ────────┘         └─► notices: one log line for each override, alias and flag without effect
//! ```
//! Promises: every flag of etcd 3.4 to 3.7 parses by Go's rules; an unknown one is refused with its nearest match.
//! Beside a file, `precedence` decides which flags and variables count; etcd ignores them all.
//! Does not: log (logging is one of the settings), write to the data dir, resolve names.
//! Source: etcd `server/etcdmain/{config,help}.go`, `pkg/flags`; Go `flag`.

mod args;
mod connection;
mod defaults;
mod discovery;
mod environment;
mod etcd;
mod file;
mod help;
mod logging;
mod lookalike;
mod notice;
mod options;
mod precedence;
mod settings;
mod table;
mod to_config;
mod value;

use std::ffi::OsString;
use std::path::Path;

use fairlead_store::base::config::{Config, Invalid};

pub(crate) use connection::Connection;
pub(crate) use discovery::Discovery;
pub(crate) use etcd::{Launch, Release};
pub(crate) use help::{usage, usage_with_commands, version};
pub(crate) use logging::{LogFormat, LogLevel};
pub use logging::{LogOutput, Logging};
pub(crate) use notice::Notice;
pub(crate) use precedence::{UNSTARTED, WITHOUT_FILE};

use settings::Settings;

/// What the command line asks for.
#[derive(Debug)]
pub(crate) enum Request {
    /// Print the usage, exit 0.
    Help,
    /// Print the version, exit 0.
    Version,
    /// Serve.
    Serve(Box<Serve>),
}

/// Everything a member needs to start.
#[derive(Debug)]
pub(crate) struct Serve {
    /// The store's settings, valid.
    pub(crate) config: Config,
    /// How a first start finds the other members. An error does not prevent the restart of a member that has its data directory.
    pub(crate) discovery: Result<Option<Discovery>, Invalid>,
    /// Whether the process's memory is kept out of swap.
    pub(crate) lock_memory: bool,
    /// Whether there is a config file.
    pub(crate) has_file: bool,
    /// The sources of all this, to be compared with what etcd makes of them.
    pub(crate) launch: Launch,
    /// Where logs go.
    pub(crate) logging: Logging,
    /// What must be logged once logging works.
    pub(crate) notices: Vec<Notice>,
}

/// A refusal, with the status that the process exits with.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The command line itself is wrong: exit 2, as in etcd.
    #[error("{0}")]
    Usage(Invalid),
    /// A setting is wrong: exit 1, as in etcd.
    #[error("{0}")]
    Setting(Invalid),
}

impl Error {
    /// The exit status (etcd: flag error 2, config error 1).
    pub(crate) fn exit_status(&self) -> u8 {
        match self {
            Error::Usage(_) => 2,
            Error::Setting(_) => 1,
        }
    }
}

/// Reads all three sources and merges them.
///
/// # Errors
/// `Usage` for a command line that does not parse, `Setting` for everything else that is refused.
pub(crate) fn parse(
    args: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    read_file: impl Fn(&Path) -> std::io::Result<Vec<u8>>,
) -> Result<Request, Error> {
    let mut settings = Settings::default();
    let (args, environment) = (Vec::from_iter(args), Vec::from_iter(environment));
    match args::parse(args.clone(), &mut settings).map_err(Error::Usage)? {
        args::Asked::Help => return Ok(Request::Help),
        args::Asked::Settings => {}
    }
    if settings.flag("version").map_err(Error::Usage)? {
        return Ok(Request::Version);
    }
    environment::parse(environment.clone(), &mut settings).map_err(Error::Setting)?;
    let mut empty_file = None;
    if let Some(path) = settings.path("config-file") {
        let mut file = Settings::default();
        file::parse(&path, read_file, &mut file).map_err(Error::Setting)?;
        empty_file = file.sources().is_empty().then(|| path.clone());
        precedence::merge(&mut settings, file, &path).map_err(Error::Setting)?;
    }
    let (mut config, logging) = settings.to_config().map_err(Error::Setting)?;
    if let Some(path) = empty_file {
        settings.note(Notice::EmptyFile { path, data_dir: config.data_dir.clone() });
    }
    settings.read_client_policy(&mut config).map_err(Error::Setting)?;
    options::read(&settings, &mut config).map_err(Error::Setting)?;
    let lock_memory = settings.flag("memory-mlock").map_err(Error::Setting)?;
    let discovery = discovery::read(&settings);
    discovery::note_unused(&mut settings);
    defaults::note_retention(&mut settings);
    logging::note_old_logger(&mut settings);
    let launch = Launch::new(args, &environment, &settings);
    let (has_file, notices) = (settings.path("config-file").is_some(), settings.into_notices());
    let serve = Serve { config, discovery, lock_memory, has_file, launch, logging, notices };
    Ok(Request::Serve(Box::new(serve)))
}

#[cfg(test)]
mod etcd_flags_test;
