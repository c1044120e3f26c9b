//! `fairlead store`, and the binary under the name `etcd`: settings, logs, signals and a runtime around the store.
//!
//! Developers' variables, which are no settings: `FAIRLEAD_LOG` (see `telemetry`), `FAIRLEAD_DNS_SERVER` (see `bootstrap`),
//! and gofail's in builds with failpoints: `GOFAIL_HTTP` (a loopback address where they can be armed) and `GOFAIL_FAILPOINTS`.
//! Exit status: 0 after `--help` and `--version`, 2 for a wrong command line, 1 for a wrong setting or a failure.
//! After SIGTERM or SIGINT it stops in order and then dies of that signal, like etcd. Under systemd it exits with 0 instead, and
//! so it does as a container's first process, like etcd.

pub(super) mod allocator;
mod bootstrap;
pub(super) mod import_ahead;
mod memory_lock;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_store::base::config::{Config, ETCD_VERSION};
use fairlead_store::state::data_dir;
use fairlead_store::{Seams, Store};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::process::{complain, describe, print, raise_open_files_limit, runtime};
use crate::etcd_flags::{self, Discovery, Request, Serve};
use crate::shutdown::{Ending, Shutdown, exit_now};
use crate::{systemd, telemetry};

/// gofail's variable with failpoints to arm at the start: `name=terms;name=terms`.
const GOFAIL_FAILPOINTS: &str = "GOFAIL_FAILPOINTS";

/// gofail's variable with the loopback address on which failpoints can be armed.
const GOFAIL_HTTP: &str = "GOFAIL_HTTP";

/// A server that has not ended within this time after the first signal is left to its crash safety. It exceeds the sum
/// of the stages of a planned stop (`docs/design/process.md`).
const SHUTDOWN_MAX: Duration = Duration::from_secs(5);

/// Runs the role with the words that follow its name.
pub fn run(args: Vec<OsString>) -> ExitCode {
    with_settings(args, |serve| exit_now(run_server(serve).inspect_err(|error| complain(describe(error))).unwrap_or(1)))
}

/// Reads etcd's flags, variables and file, and runs `command` on them. It returns the exit status.
fn with_settings(args: Vec<OsString>, command: fn(Serve) -> anyhow::Result<u8>) -> ExitCode {
    match etcd_flags::parse(args, std::env::vars_os(), |path| std::fs::read(path)) {
        Ok(Request::Help) => print(&etcd_flags::usage()),
        Ok(Request::Version) => print(&etcd_flags::version()),
        Ok(Request::Serve(serve)) => match command(*serve) {
            Ok(status) => ExitCode::from(status),
            Err(error) => {
                complain(describe(&error));
                ExitCode::FAILURE
            }
        },
        Err(error) => {
            complain(&error);
            ExitCode::from(error.exit_status())
        }
    }
}

/// The first error in a command line. Nothing is started.
pub fn flag_error(args: Vec<OsString>) -> Option<String> {
    etcd_flags::parse(args, std::env::vars_os(), |path| std::fs::read(path)).err().map(|error| error.to_string())
}

fn run_server(serve: Serve) -> anyhow::Result<u8> {
    let Serve { mut config, discovery, lock_memory, has_file, launch, logging, notices } = serve;
    config.etcd_settings = Some(launch.into_source());
    let discovery = match discovery {
        Err(_) if data_dir::has_member(&config.data_dir) => None,
        discovery => discovery?,
    };
    let workers = super::workers::count()?;
    telemetry::start(&logging)?;
    telemetry::abort_on_panic(|| false);
    tracing::info!(
        "etcd-version" = ETCD_VERSION,
        version = env!("CARGO_PKG_VERSION"),
        workers,
        "starting a member of the store"
    );
    for notice in &notices {
        notice.log();
        notice.record();
    }
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(error = &error as &dyn std::error::Error, "cannot raise the limit on open files");
    }
    allocator::configure();
    if lock_memory && let Err(error) = memory_lock::lock() {
        let advice = "set LimitMEMLOCK=infinity, or grant CAP_IPC_LOCK";
        tracing::warn!(error = format!("{error:#}"), advice, "--memory-mlock failed; memory can be swapped out");
    }
    offer_failpoints()?;
    let runtime = runtime("store")?;
    let ending = if systemd::is_supervising() || std::process::id() == 1 { Ending::Success } else { Ending::Signal };
    let shutdown = Shutdown::listen_with(SHUTDOWN_MAX, ending).context("cannot listen for signals")?;
    let result = runtime.block_on(serve_store(config, discovery, has_file, shutdown.token()));
    if let Err(error) = &result {
        tracing::error!(error = describe(error), "the store exited with an error");
    }
    // Blocking tasks that are still under way must not hold up the exit; what they do is crash-safe.
    runtime.shutdown_background();
    result.map(|()| shutdown.finish())
}

/// Arms what gofail's variables ask for, and opens its door; switches on the planted bug that is asked for.
#[cfg(feature = "failpoints")]
fn offer_failpoints() -> anyhow::Result<()> {
    let failpoints = std::sync::Arc::new(fairlead_store::base::failpoints::Failpoints::default());
    if let Ok(list) = std::env::var(GOFAIL_FAILPOINTS) {
        failpoints.arm_all(&list).context(GOFAIL_FAILPOINTS)?;
    }
    if let Ok(address) = std::env::var(GOFAIL_HTTP) {
        let bound = fairlead_store::server::http::failpoints::serve(&address, failpoints);
        let bound = bound.with_context(|| format!("{GOFAIL_HTTP}={address} cannot be served"))?;
        tracing::warn!(address = %bound, "failpoints can be armed over HTTP: for tests only");
    }
    if let Some(bug) = fairlead_store::base::planted::from_environment()? {
        tracing::warn!(bug, "a planted bug is switched on: for tests only");
    }
    Ok(())
}

/// Says that this binary has no failpoints.
#[cfg(not(feature = "failpoints"))]
fn offer_failpoints() -> anyhow::Result<()> {
    for variable in [GOFAIL_FAILPOINTS, GOFAIL_HTTP].into_iter().filter(|name| std::env::var_os(name).is_some()) {
        tracing::warn!(variable, "has no effect: this binary was built without failpoints");
    }
    Ok(())
}

/// Builds the store and runs it until `shutdown`: the one place where the store is plugged in.
async fn serve_store(
    mut config: Config,
    discovery: Option<Discovery>,
    has_file: bool,
    shutdown: CancellationToken,
) -> anyhow::Result<()> {
    if let Some(discovery) = discovery {
        let discovered = shutdown.run_until_cancelled(bootstrap::discover(&discovery, &mut config)).await;
        let Some(discovered) = discovered else { return Ok(()) };
        discovered?;
    }
    let [unstarted, without_file] =
        [etcd_flags::UNSTARTED, etcd_flags::WITHOUT_FILE].map(|it| config.data_dir.join(it));
    let is_founding = data_dir::occupant(&config.data_dir) == data_dir::Occupant::Nothing;
    let store = Store::build(config, Seams::real()).await?;
    // If they stay, they only make the next start's checks stricter.
    std::fs::remove_file(unstarted).ok();
    if has_file {
        std::fs::remove_file(without_file).ok();
    } else if is_founding {
        std::fs::File::create(&without_file).with_context(|| format!("cannot create {}", without_file.display()))?;
    }
    let ready = store.ready();
    let _notifying = AbortOnDropHandle::new(fairlead_task::spawn(async {
        ready.await;
        systemd::notify_ready().await;
    }));
    store.run(shutdown).await?;
    Ok(())
}
