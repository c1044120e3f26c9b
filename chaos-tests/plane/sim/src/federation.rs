//! The scenarios `federation` and `federation-edits` on simulated processes.

use std::cell::Cell;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use fairlead_chaos_tests::run::Verdict;
use fairlead_client::rest::Config;
use fairlead_federation::{agent, hub};
use fairlead_federation_chaos::{EDITS, Machine, play, play_edits};
use fairlead_plane_history::Role;
use fairlead_plane_os::{Exit, System, simulate};
use tokio_util::sync::CancellationToken;

use crate::member::{self, Member};
use crate::{Arguments, INCONCLUSIVE, VIOLATED, component};

const LEASE: Duration = Duration::from_secs(8);

struct Simulated {
    system: System,
    port: Cell<u16>,
}

async fn serve(command: String, flags: Vec<String>) -> anyhow::Result<()> {
    let stop = CancellationToken::new();
    let config = || {
        let path =
            flags.iter().find_map(|flag| flag.strip_prefix("--kubeconfig=")).context("--kubeconfig is missing")?;
        anyhow::Ok(Config::of_component(Some(Path::new(path)), None)?)
    };
    let role = match &*command {
        "apiserver" => Role::Apiserver,
        "controllers" => Role::Controller,
        "scheduler" => Role::Scheduler,
        "nodeagent" => Role::Node,
        "federation-controllers" => return Ok(hub::run(config()?, Some(LEASE), None, stop).await?),
        "federation join" => {
            let mut settings = agent::Settings::default();
            (settings.lease, settings.elects) = (LEASE, false);
            return Ok(agent::run(config()?, settings, stop).await?);
        }
        other => bail!("the command {other} is not simulated"),
    };
    component::serve(role, flags.iter().map(OsString::from).collect(), stop).await
}

impl Machine for Simulated {
    fn lease(&self) -> Duration {
        LEASE
    }

    fn address(&self) -> anyhow::Result<SocketAddr> {
        Ok((Ipv4Addr::LOCALHOST, self.port.replace(self.port.get() + 1)).into())
    }

    fn start_store(&self, directory: &Path) -> anyhow::Result<String> {
        self.system.spawn("store", Member::new(0, 1, directory)?.with_slow_timer().main(CancellationToken::new()))?;
        Ok(member::client_url(0))
    }

    fn start(&self, name: &str, command: &str, flags: &[String]) -> anyhow::Result<()> {
        let main = serve(command.into(), flags.into());
        Ok(self.system.spawn(name, async { main.await.map_err(|error| format!("{error:#}")) })?)
    }

    fn kill(&self, name: &str) {
        self.system.kill(name);
    }

    fn set_paused(&self, name: &str, is_paused: bool) {
        self.system.set_paused(name, is_paused);
    }

    fn failure(&self, name: &str) -> Option<String> {
        self.system.exit(name).filter(|exit| !matches!(exit, Exit::Killed)).map(|exit| format!("{exit:?}"))
    }
}

/// Runs one seed, and returns the exit status.
pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<u8> {
    let directory = tempfile::TempDir::with_prefix("fairlead-sim-").context("cannot create a temporary directory")?;
    let (seed, files) = (arguments.seed, directory.path().to_owned());
    let name = arguments.scenario.as_deref().unwrap_or_default();
    let play = if name == EDITS { play_edits } else { play };
    let history = simulate(seed, async move |system| {
        fairlead_store::base::simulated::this_thread(seed);
        play(&Simulated { system, port: Cell::new(6443) }, seed, &files).await
    })?;
    let path = arguments.out.join(format!("{name}-simulated-{seed}.jsonl"));
    let (verdict, text) = history.report(&path, arguments.discard_passed)?;
    println!("seed {seed}: {text}");
    Ok(match verdict {
        Verdict::Pass => 0,
        Verdict::Violated => VIOLATED,
        Verdict::Inconclusive => INCONCLUSIVE,
    })
}
