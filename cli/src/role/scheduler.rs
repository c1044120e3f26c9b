//! `fairlead scheduler`, and the binary under the name `kube-scheduler`: logs, signals and a runtime around the scheduler.
//!
//! Exit status: 0 after `--help`, `--version` and `--write-config-to`, 1 for a wrong setting or a failure, 143 or 130 after a
//! signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_scheduler::Scheduler;
use fairlead_scheduler::config::{Config, Request, parse, usage};
use fairlead_store_cli::help::wrap;

use super::component;
use super::process::{exit_code, print, runtime};

/// Time to complete the writes in flight and to give up leadership.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match parse(args) {
        Ok(Request::Help) => return print(&wrap(usage())),
        Ok(Request::Version) => return component::print_version(),
        Ok(Request::WriteConfig(path, text)) => component::write_config(&path, text),
        Ok(Request::Serve(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    component::start_logging(config.common.verbosity, config.common.logs_json, notices)?;
    component::run_until_signal(runtime("scheduler")?, SHUTDOWN_WITHIN, async |stop| {
        let result = async { Scheduler::build(config)?.run(stop).await }.await;
        result.inspect_err(|error| {
            tracing::error!(error = error as &dyn std::error::Error, "the scheduler exited with an error")
        })
    })
}
