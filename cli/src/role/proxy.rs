//! `fairlead proxy`, and the binary under the name `kube-proxy`: logs, signals and a runtime around the Service proxy.
//!
//! Exit status: 0 after `--help`, `--version`, `--write-config-to`, `--cleanup` and `--init-only`, 1 for a wrong setting or a
//! failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_proxy::command::{self, Request, Settings};
use fairlead_store_cli::help::wrap;

use super::component;
use super::process::{exit_code, print, runtime};

const SHUTDOWN_WITHIN: Duration = Duration::from_secs(10);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match command::parse(args) {
        Ok(Request::Help) => return print(&wrap(&command::usage())),
        Ok(Request::Version) => return component::print_version(),
        Ok(Request::WriteConfig(path, text)) => component::write_config(&path, text),
        Ok(Request::Run(settings, notices)) => serve(*settings, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(settings: Settings, notices: &[String]) -> anyhow::Result<u8> {
    component::start_logging(settings.verbosity, settings.logs_json, notices)?;
    component::run_until_signal(runtime("proxy")?, SHUTDOWN_WITHIN, async |stop| command::run(settings, stop).await)
}
