//! `fairlead controllers`, and the binary under the name `kube-controller-manager`: logs, signals and a runtime around the controllers.
//!
//! Exit status: 0 after `--help` and `--version`, 1 for a wrong setting or a failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_apiserver_admission::check_types;
use fairlead_controllers::Manager;
use fairlead_controllers::config::{Config, Request, parse, usage};
use fairlead_store_cli::help::wrap;

use super::process::{exit_code, logging, print, runtime};
use crate::shutdown::Shutdown;
use crate::telemetry;

/// Time to stop all controllers and to give up leadership.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);

/// Runs the role with the words that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match parse(args) {
        Ok(Request::Help) => return print(&wrap(usage())),
        Ok(Request::Version) => return print(&format!("Fairlead {}\n", env!("CARGO_PKG_VERSION"))),
        Ok(Request::Serve(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    telemetry::start(&logging(config.verbosity, config.logs_json))?;
    telemetry::abort_on_panic(|| false);
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = runtime("controllers")?;
    let shutdown = Shutdown::listen(SHUTDOWN_WITHIN).context("cannot listen for signals")?;
    let result =
        runtime.block_on(async { Manager::build(config)?.checking_types(check_types).run(shutdown.token()).await });
    if let Err(error) = &result {
        tracing::error!(error = error as &dyn std::error::Error, "the controller manager exited with an error");
    }
    runtime.shutdown_background();
    result?;
    Ok(shutdown.exit_status())
}
