//! `fairlead controllers`, and the binary under the name `kube-controller-manager`: logs, signals and a runtime around the controllers.
//!
//! Exit status: 0 after `--help` and `--version`, 1 for a wrong setting or a failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_apiserver_admission::check_types;
use fairlead_controllers::Manager;
use fairlead_controllers::config::{Config, Request, parse, usage};
use fairlead_store_cli::help::wrap;

use super::component;
use super::process::{exit_code, print, runtime};

/// Time to stop all controllers and to give up leadership.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs the role with the words that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match parse(args) {
        Ok(Request::Help) => return print(&wrap(usage())),
        Ok(Request::Version) => return component::print_version(),
        Ok(Request::Serve(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    component::start_logging(config.common.verbosity, config.common.logs_json, notices)?;
    component::run_until_signal(runtime("controllers")?, SHUTDOWN_WITHIN, async |stop| {
        let result = async { Manager::build(config)?.checking_types(check_types).run(stop).await }.await;
        result.inspect_err(|error| {
            tracing::error!(error = error as &dyn std::error::Error, "the controller manager exited with an error")
        })
    })
}
