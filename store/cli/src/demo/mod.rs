//! `demo`: three members to break, and a prompt to break them with. `fairlead` adds Kubernetes as an [`Extension`].
//!
//! Promises: the members are real processes with a fault proxy before each peer port; the first Ctrl-C (or SIGTERM) stops
//! all of it and leaves no process and no folder behind, the second ends at once and leaves the rest to the harness's
//! guard, which also steps in should this process be killed.
//! Does not: serve other machines, keep a cluster for a later run.

mod actor;
mod command;
mod editor;
mod extension;
mod partition;
mod prompt;
mod screen;
mod session;
mod signals;
mod start;
mod status;
mod workload;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use anyhow::Context;
use fairlead_chaos_tests::cluster::process::{Cluster, State};
use tokio_util::sync::CancellationToken;

pub use actor::{Actor, Child, describe};
pub(crate) use extension::StoreAlone;
pub use extension::{Extension, Faults};
pub use screen::Screen;
use session::Session;
pub use signals::{Signals, obey_signals};
pub use status::{Clients, Report};
pub use workload::Stats;

/// Three members of the store in a temporary directory, with a prompt for injecting faults.
///
/// If its input or output is a pipe, it prints one line per event, starting with `ok` or `fail`, reads commands from
/// standard input, and runs until SIGTERM.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Keep data and logs in this directory, which must be empty or not exist.
    #[arg(long, value_name = "DIR")]
    pub keep: Option<PathBuf>,
    /// Fail when 2379, 22379 or 32379 is in use, instead of taking a free port.
    #[arg(long)]
    strict_ports: bool,
    /// Run this program instead of Fairlead's own store: any that takes etcd's flags, such as etcd itself.
    #[arg(long, value_name = "PATH")]
    store_binary: Option<PathBuf>,
}

/// Runs the demo to its end. What fails is shown as all else is; nothing is left behind then either.
pub fn run(args: &Args, extension: Box<dyn Extension>) -> ExitCode {
    run_on_screen(args, extension).unwrap_or_else(|error| {
        eprintln!("{} demo: {error:#}", crate::program::name());
        ExitCode::FAILURE
    })
}

/// Fails when a failure cannot be shown.
fn run_on_screen(args: &Args, extension: Box<dyn Extension>) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().context("start the runtime")?;
    let mut screen = Screen::of_process();
    let result = runtime.block_on(demo(args, extension, &mut screen));
    // Not waited for: the thread that reads standard input cannot be called off.
    runtime.shutdown_background();
    match result {
        Ok(()) => Ok(ExitCode::SUCCESS),
        // Nobody reads any more: not our failure.
        Err(error) if is_broken_pipe(&error) => Ok(ExitCode::SUCCESS),
        Err(error) => screen.fail("demo", &format!("{error:#}")).map(|()| ExitCode::FAILURE).map_err(|_| error),
    }
}

async fn demo(args: &Args, extension: Box<dyn Extension>, screen: &mut Screen) -> anyhow::Result<()> {
    let shutdown = CancellationToken::new();
    let signals = fairlead_task::spawn(obey_signals(Signals::listen()?, shutdown.clone()));
    let result = match shutdown.run_until_cancelled(start::start(args, extension, screen)).await {
        None => screen.ok("stop", "while starting; no process is left", None).map_err(Into::into),
        Some(Err(error)) => Err(error),
        Some(Ok((extension, cluster))) => play(args, cluster, extension, screen, &shutdown).await,
    };
    signals.abort();
    result
}

async fn play(
    args: &Args,
    cluster: Cluster,
    mut extension: Box<dyn Extension>,
    screen: &mut Screen,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    let played = serve(args, &cluster, extension.as_mut(), screen, shutdown).await;
    let (begun, folder) = (Instant::now(), cluster.dir().to_owned());
    // Its processes keep nothing, so they need no good order.
    drop(extension);
    match args.keep {
        // Nothing of what they would save on SIGTERM is kept, so nobody need wait for it.
        None => kill_all(&cluster),
        Some(_) => screen.text("Shutting down; press Ctrl-C again to exit immediately.")?,
    }
    let stopped = cluster.shutdown().await;
    played?;
    stopped.context("stop the members")?;
    let rest = match &args.keep {
        Some(_) => format!("data and logs are in {}", folder.display()),
        None if folder.exists() => anyhow::bail!("{} could not be removed", folder.display()),
        None => "no process and no directory is left".to_owned(),
    };
    screen.ok("stop", &format!("n1 n2 n3 gone; {rest}"), Some(begun.elapsed()))?;
    Ok(())
}

/// Runs the prompt, and the extension beside it.
async fn serve(
    args: &Args,
    cluster: &Cluster,
    extension: &mut dyn Extension,
    screen: &mut Screen,
    shutdown: &CancellationToken,
) -> anyhow::Result<()> {
    start::introduce(args, cluster, extension, screen)?;
    let clicks = extension.attach(screen);
    tokio::select! {
        played = Session::new(cluster, extension, screen, clicks)?.run(shutdown) => played,
        never = extension.serve(cluster) => match never {},
    }
}

fn kill_all(cluster: &Cluster) {
    for member in cluster.members().iter().filter(|member| member.state() != State::Stopped) {
        if let Err(error) = member.kill_now() {
            tracing::warn!(member = member.name(), %error, "failed to kill a member; sending SIGTERM");
        }
    }
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
    })
}
