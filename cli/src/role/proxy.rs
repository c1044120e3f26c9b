//! `fairlead proxy`, and the binary under the name `kube-proxy`: logs, signals and a runtime around the Service proxy.
//!
//! Exit status: 0 after `--help`, `--version`, `--write-config-to`, `--cleanup` and `--init-only`, 1 for a wrong setting or a
//! failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_proxy::command::{self, Request, Settings};
use fairlead_store_cli::help::wrap;

use super::process::{exit_code, logging, print, runtime};
use crate::shutdown::Shutdown;
use crate::telemetry;

const SHUTDOWN_WITHIN: Duration = Duration::from_secs(10);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match command::parse(args) {
        Ok(Request::Help) => return print(&wrap(&command::usage())),
        Ok(Request::Version) => return print(&format!("Fairlead {}\n", env!("CARGO_PKG_VERSION"))),
        Ok(Request::WriteConfig(path, text)) => {
            std::fs::write(&path, text).map(|()| 0).with_context(|| format!("cannot write {}", path.display()))
        }
        Ok(Request::Run(settings, notices)) => serve(*settings, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(settings: Settings, notices: &[String]) -> anyhow::Result<u8> {
    telemetry::start(&logging(settings.verbosity, settings.logs_json))?;
    telemetry::abort_on_panic(|| false);
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    let runtime = runtime("proxy")?;
    let shutdown = Shutdown::listen(SHUTDOWN_WITHIN).context("cannot listen for signals")?;
    let result = runtime.block_on(command::run(settings, shutdown.token()));
    runtime.shutdown_background();
    result?;
    Ok(shutdown.exit_status())
}
