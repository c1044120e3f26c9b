//! `fairlead nodeagent`, and the binary under the name `kubelet`: logs, signals and a runtime around the node agent.
//!
//! Exit status: 0 after `--help` and `--version`, 1 for a wrong setting or a failure, 143 or 130 after a signal.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_net::data_plane::{self, Spec};
use fairlead_nodeagent::{Agent, Config, Request, parse, usage};
use fairlead_runtime::shim_main;
use fairlead_store_cli::help::wrap;

use super::component;
use super::process::{exit_code, logging, print, raise_open_files_limit, runtime};
use crate::telemetry::{self, LogOutput, Rotation};

const SHUTDOWN_WITHIN: Duration = Duration::from_secs(15);
/// For DNS, the informers and the routing tables of ingress, which has its own threads for connections.
const DATA_PLANE_THREADS: usize = 2;
const DATA_PLANE_LOG: Rotation = Rotation::by_size(10 << 20, 1);

/// Runs the role with the arguments that follow its name.
pub(crate) fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args: Vec<OsString> = args.into_iter().collect();
    // The shim forks, so no thread may have started. Under the name `kubelet` its command still names the role.
    if args.starts_with(&["nodeagent".into(), "shim".into()]) {
        args.remove(0);
    }
    if args.first().is_some_and(|first| first == "shim") {
        return shim_main(args.split_off(1));
    }
    if let [role, spec] = &args[..]
        && role == "dataplane"
    {
        return exit_code(data_plane(&spec.to_string_lossy()));
    }
    let ended = match parse(args) {
        Ok(Request::Help) => return print(&wrap(&usage())),
        Ok(Request::Version) => return component::print_version(),
        Ok(Request::Run(config, notices)) => serve(*config, &notices),
        Err(invalid) => Err(invalid.into()),
    };
    exit_code(ended)
}

fn serve(config: Config, notices: &[String]) -> anyhow::Result<u8> {
    component::start_logging(config.verbosity, config.logs_json, notices)?;
    if let Err(error) = raise_open_files_limit() {
        tracing::warn!(%error, "cannot raise the limit on open files");
    }
    if let Err(error) = std::fs::write("/proc/self/oom_score_adj", config.oom_score_adj.to_string()) {
        tracing::info!(%error, "cannot apply oomScoreAdj to this process");
    }
    component::run_until_signal(runtime("nodeagent")?, SHUTDOWN_WITHIN, async |stop| {
        let agent = Agent::build(config).await?;
        crate::systemd::notify_ready().await;
        agent.run(stop).await
    })
}

/// The process that an agent starts for DNS, ingress and the IPIP relay. It inherits the agent's limits and OOM score.
fn data_plane(spec: &str) -> anyhow::Result<u8> {
    let spec: Spec = spec.parse()?;
    rustix::process::setsid().context("cannot start a session; this command is for the node agent to run")?;
    // It would be `exe`, after /proc/self/exe.
    rustix::thread::set_name(c"fairlead").context("cannot name the process")?;
    let outputs = vec![LogOutput::Rotated(spec.log.file.clone(), DATA_PLANE_LOG)];
    // A full disk must not stop the traffic.
    let log_error = telemetry::start(&logging(spec.log.verbosity, spec.log.is_json).with_outputs(outputs)).err();
    let log_error = log_error.map(|error| format!("cannot open {}: {}", spec.log.file.display(), error.root_cause()));
    telemetry::abort_on_panic(|| false);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(DATA_PLANE_THREADS).thread_name("dataplane").enable_all();
    let runtime = builder.build().context("cannot start the runtime")?;
    component::run_until_signal(runtime, SHUTDOWN_WITHIN, async |stop| data_plane::run(&spec, log_error, stop).await)
}
