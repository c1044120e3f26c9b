//! `fairlead cloud-controller-manager`, and the binary under that name: logs, signals and a runtime around the manager.
//!
//! Exit status: 0 after `--help` and `--version`, 1 for a wrong setting or a failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_cloud::{Config, Manager, Request, parse, usage};
use fairlead_store_cli::help::wrap;

use super::process::{exit_code, logging, print, runtime};
use crate::shutdown::Shutdown;
use crate::telemetry;

/// Time to complete the writes in flight and to give up leadership.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    exit_code(match parse(args) {
        Ok(Request::Help) => return print(&wrap(usage())),
        Ok(Request::Version) => return print(&format!("Fairlead {}\n", env!("CARGO_PKG_VERSION"))),
        Ok(Request::Serve(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    })
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    telemetry::start(&logging(config.common.verbosity, config.common.logs_json))?;
    telemetry::abort_on_panic(|| false);
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = runtime("cloud")?;
    let shutdown = Shutdown::listen(SHUTDOWN_WITHIN).context("cannot listen for signals")?;
    let result = runtime.block_on(async { Manager::build(config)?.run(shutdown.token()).await });
    runtime.shutdown_background();
    result?;
    Ok(shutdown.exit_status())
}
