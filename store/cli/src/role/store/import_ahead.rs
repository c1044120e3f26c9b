//! `import-ahead`: converts the data directory of a running etcd member, so that the first start on it is short.
//!
//! Exit status: 0 after a signal or when a member starts on the directory, 2 for a wrong command line, 1 otherwise.

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Context as _;

use super::{SHUTDOWN_MAX, offer_failpoints, with_settings};
use crate::etcd_flags::{LogFormat, LogLevel, LogOutput, Logging, Serve};
use crate::role::process::raise_open_files_limit;
use crate::shutdown::{Ending, Shutdown};
use crate::telemetry;

/// Arguments of `import-ahead`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run it as etcd's user beside each member, and wait for \"ready for the switch\". It only reads \
    etcd's files, and writes to member.ahead in the data directory. It exits when the store starts on that directory."
)]
pub struct Args {
    /// The flags that etcd has, or its --config-file. The directories and --election-timeout must be those of the later start.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ETCD_FLAGS")]
    flags: Vec<OsString>,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    with_settings(args.flags.clone(), |serve| convert(&serve).map(|()| 0))
}

fn convert(serve: &Serve) -> anyhow::Result<()> {
    // Not as the flags say: etcd writes and rotates that file.
    telemetry::start(&Logging { level: LogLevel::Info, format: LogFormat::Console, outputs: vec![LogOutput::Stderr] })?;
    telemetry::abort_on_panic(|| false);
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot raise the limit on open files");
    }
    if serve.config.cluster.initial_corrupt_check {
        tracing::warn!(
            "the initial corruption check reads the whole store before a member serves; for a short pause, turn it off for the first start"
        );
    }
    offer_failpoints()?;
    let shutdown = Shutdown::listen_with(SHUTDOWN_MAX, Ending::Success).context("cannot listen for signals")?;
    let result = fairlead_store::offline::migration::import_ahead(&serve.config, &shutdown.token());
    telemetry::flush();
    Ok(result?)
}
