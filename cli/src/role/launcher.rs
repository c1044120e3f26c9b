//! `fairlead server` and `fairlead agent`: logs, signals and systemd's notification around the launcher.
//!
//! Exit status: 0 after a signal or a restore, 1 after a failure, 2 for a wrong command line.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_launcher::{
    AdminCommand, AgentOptions, ComponentsOptions, Error, ServerOptions, Supervised, run_admin, run_agent, run_server,
    run_supervised, write_components,
};
use fairlead_store_cli::environment_file;
use tokio_util::sync::CancellationToken;

use super::component;
use super::process::{exit_code, logging, runtime};
use crate::systemd::notify_ready;
use crate::telemetry;

/// Time to stop all components, one after the other, beside the apiserver's shutdown delay.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(45);
/// That of Guaranteed pods, and of kubeadm's control plane.
const OOM_SCORE_ADJ: &str = "-997";

pub(crate) fn with_config_file(arguments: Vec<OsString>) -> Result<Vec<OsString>, Error> {
    fairlead_launcher::exec_with_unit_settings(&arguments, environment_file::assignments, environment_file::words)?;
    fairlead_launcher::with_config_file(arguments, |component, flags| {
        let error: anyhow::Error = match component {
            Component::Store => return crate::store::flag_error(flags),
            Component::Apiserver => fairlead_apiserver::config::Config::parse(flags).err()?.into(),
            Component::Controllers => fairlead_controllers::config::parse(flags).err()?.into(),
            Component::Scheduler => fairlead_scheduler::config::parse(flags).err()?.into(),
            Component::Cloud => fairlead_cloud::parse(flags).err()?.into(),
            _ => return None,
        };
        Some(format!("{error:#}"))
    })
}

pub(crate) fn server(options: &ServerOptions) -> ExitCode {
    let within = SHUTDOWN_WITHIN.saturating_add(options.shutdown_delay());
    exit_code(launch(within, async |stop| run_server(options, stop, notify_ready()).await))
}

pub(crate) fn agent(options: &AgentOptions) -> ExitCode {
    exit_code(launch(SHUTDOWN_WITHIN, async |stop| run_agent(options, stop, notify_ready()).await))
}

pub(crate) fn admin(command: &AdminCommand) -> ExitCode {
    exit_code(runtime("admin").and_then(|runtime| Ok(runtime.block_on(run_admin(command))?)).map(|()| 0))
}

pub(crate) fn components(options: &ComponentsOptions) -> ExitCode {
    let write = || {
        telemetry::start(&logging(0, false))?;
        runtime("components")?.block_on(write_components(options))?;
        Ok(0)
    };
    exit_code(write())
}

pub(crate) fn supervised(arguments: &Supervised) -> ExitCode {
    exit_code(Err(run_supervised(arguments).into()))
}

/// The components inherit the score. One that the operator has set stays.
fn lower_oom_score() -> std::io::Result<()> {
    const FILE: &str = "/proc/self/oom_score_adj";
    if std::fs::read_to_string(FILE)?.trim() == "0" { std::fs::write(FILE, OOM_SCORE_ADJ) } else { Ok(()) }
}

fn launch(stop_within: Duration, run: impl AsyncFnOnce(&CancellationToken) -> Result<(), Error>) -> anyhow::Result<u8> {
    component::start_logging(0, false, &[])?;
    if let Err(error) = lower_oom_score() {
        tracing::info!(%error, "cannot protect the components from the OOM killer");
    }
    // With them each thread's first allocation makes 2 MiB resident. The components inherit this, and containers do not.
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot turn transparent huge pages off");
    }
    // The launcher must start its children from the main thread.
    let runtime = component::local_runtime()?;
    component::run_until_signal(runtime, stop_within, async |stop| run(&stop).await).map(|_| 0)
}
