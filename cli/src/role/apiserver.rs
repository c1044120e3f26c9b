//! `fairlead apiserver`, and the binary under the name `kube-apiserver`: logs, signals and a runtime around the apiserver.
//!
//! Exit status: 0 after `--help` and `--version`, 1 for a wrong setting or a failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_apiserver::config::{Config, Request};
use fairlead_apiserver::process::{Process, check_overrides};
use fairlead_store_cli::help::wrap;
use tokio_util::sync::CancellationToken;

use super::component;
use super::process::{exit_code, logging, print, raise_open_files_limit, runtime};
use crate::telemetry;

/// What may take longer than the requests that are under way at the end.
const SHUTDOWN_SLACK: Duration = Duration::from_secs(10);

/// Runs the role with the words that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let ended = match Config::parse(args) {
        Ok(Request::Show(text)) => return print(&wrap(&text)),
        Ok(Request::Serve(config)) => serve(*config),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config) -> anyhow::Result<u8> {
    telemetry::start(&logging(config.verbosity, config.logs_json))?;
    telemetry::abort_on_panic(fairlead_apiserver_base::recover::is_recovering);
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "starting an apiserver");
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot raise the limit on open files");
    }
    let runtime = runtime("apiserver")?;
    let longest = config.serving.shutdown_delay + config.limits.request_timeout + SHUTDOWN_SLACK;
    component::run_until_signal(runtime, longest, async |stop| {
        let result = build_and_run(config, stop).await;
        result.inspect_err(|error| tracing::error!(error = format!("{error:#}"), "the apiserver exited with an error"))
    })
}

async fn build_and_run(config: Config, stop: CancellationToken) -> anyhow::Result<()> {
    let Some(checked) = stop.run_until_cancelled(check_overrides(&config)).await else { return Ok(()) };
    checked?;
    Process::build(config)?.run(stop).await;
    Ok(())
}
