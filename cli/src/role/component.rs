//! What the roles that run a Kubernetes component share: logs, signals and a runtime.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_store_cli::process::{logging, print};
use fairlead_store_cli::shutdown::Shutdown;
use fairlead_store_cli::telemetry;
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

pub(super) fn print_version() -> ExitCode {
    print(concat!("Fairlead ", env!("CARGO_PKG_VERSION"), "\n"))
}

/// For `--write-config-to`. Returns the exit status.
pub(super) fn write_config(path: &Path, text: impl AsRef<[u8]>) -> anyhow::Result<u8> {
    std::fs::write(path, text).map(|()| 0).with_context(|| format!("cannot write {}", path.display()))
}

/// Starts to log, makes a panic end the process, and logs the notices about the flags.
pub(super) fn start_logging(verbosity: u32, is_json: bool, notices: &[String]) -> anyhow::Result<()> {
    telemetry::start(&logging(verbosity, is_json))?;
    telemetry::abort_on_panic(|| false);
    notices.iter().for_each(|notice| tracing::warn!("{notice}"));
    Ok(())
}

/// Runs `work`, which has to end `within` this time after a signal has cancelled its token. Returns the exit status.
pub(super) fn run_until_signal<E: Into<anyhow::Error>>(
    runtime: Runtime,
    within: Duration,
    work: impl AsyncFnOnce(CancellationToken) -> Result<(), E>,
) -> anyhow::Result<u8> {
    let shutdown = Shutdown::listen(within).context("cannot listen for signals")?;
    let result = runtime.block_on(work(shutdown.token()));
    runtime.shutdown_background();
    result.map(|()| shutdown.exit_status()).map_err(Into::into)
}

/// A runtime whose tasks run on the thread that drives it.
pub(super) fn local_runtime() -> anyhow::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the runtime")
}
