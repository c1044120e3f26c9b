//! `fairlead scheduler`, and the binary under the name `kube-scheduler`: logs, signals and a runtime around the scheduler.
//!
//! Exit status: 0 after `--help`, `--version` and `--write-config-to`, 1 for a wrong setting or a failure, 143 or 130 after a
//! signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_scheduler::Scheduler;
use fairlead_scheduler::config::{Config, Request, parse, usage};
use fairlead_store_cli::help::wrap;

use super::process::{exit_code, logging, print, runtime};
use crate::shutdown::Shutdown;
use crate::telemetry;

/// Time to complete the writes in flight and to give up leadership.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match parse(args) {
        Ok(Request::Help) => return print(&wrap(usage())),
        Ok(Request::Version) => return print(&format!("Fairlead {}\n", env!("CARGO_PKG_VERSION"))),
        Ok(Request::WriteConfig(path, text)) => {
            std::fs::write(&path, text).map(|()| 0).with_context(|| format!("cannot write {}", path.display()))
        }
        Ok(Request::Serve(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    telemetry::start(&logging(config.verbosity, config.logs_json))?;
    telemetry::abort_on_panic(|| false);
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = runtime("scheduler")?;
    let shutdown = Shutdown::listen(SHUTDOWN_WITHIN).context("cannot listen for signals")?;
    let result = runtime.block_on(async { Scheduler::build(config)?.run(shutdown.token()).await });
    if let Err(error) = &result {
        tracing::error!(error = error as &dyn std::error::Error, "the scheduler exited with an error");
    }
    runtime.shutdown_background();
    result?;
    Ok(shutdown.exit_status())
}
