//! `fairlead dev-node`: a node's keeper and its init.
//!
//! Standard input is a socket to the owner. A line from the owner is a command; a line to the owner reports an exit of the agent.

use std::ffi::OsString;
use std::fs::File;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, ExitStatus, Stdio};

use anyhow::{Context as _, ensure};
use nix::sched::{CloneFlags, unshare};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};

use super::{cgroup, fabric, mounts, network};
use crate::role::component::local_runtime;
use crate::role::process::exit_code;

pub(super) const START: &str = "start";
pub(super) const KILL: &str = "kill";
pub(super) const PAUSE: &str = "pause";
pub(super) const RESUME: &str = "resume";

/// The namespaces that the init creates before it starts a thread.
const EARLY_NAMESPACES: CloneFlags = CloneFlags::CLONE_NEWNS
    .union(CloneFlags::CLONE_NEWUTS)
    .union(CloneFlags::CLONE_NEWIPC)
    .union(CloneFlags::CLONE_NEWCGROUP);

/// Part of `fairlead dev` and `fairlead demo`; not for direct use.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Be the init, in the cgroups of this name.
    #[arg(long)]
    init: Option<String>,
    #[arg(long)]
    name: String,
    #[arg(long)]
    apiserver: u16,
    #[arg(long)]
    fake: bool,
    /// The file of the network namespace that connects the nodes.
    #[arg(long, requires = "address")]
    fabric: Option<PathBuf>,
    #[arg(long)]
    address: Option<Ipv4Addr>,
    /// The address of the Service `kubernetes`.
    #[arg(long, default_value = "10.0.0.1")]
    service: Ipv4Addr,
    #[arg(last = true)]
    flags: Vec<OsString>,
}

pub(crate) fn run(args: &Args) -> ExitCode {
    let result = match &args.init {
        Some(cgroup) => init(args, cgroup),
        None if args.fake => agent(args, "fake").and_then(|agent| local_runtime()?.block_on(supervise(agent))),
        None => keep(),
    };
    exit_code(result.map(|()| 0))
}

/// Checks that a node's namespaces and cgroups can be created.
pub(super) fn probe() -> anyhow::Result<()> {
    // Namespaces belong to a thread, and these end with it.
    let thread = std::thread::spawn(|| unshare(EARLY_NAMESPACES | CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWPID));
    thread.join().ok().context("a thread has panicked")?.context("cannot create namespaces")?;
    cgroup::probe()
}

fn keep() -> anyhow::Result<()> {
    cgroup::sweep();
    let cgroups = cgroup::Owned::create()?;
    unshare(CloneFlags::CLONE_NEWPID).context("cannot create a PID namespace")?;
    let mut init = Command::new(std::env::current_exe()?);
    init.args(["dev-node", "--init", cgroups.name()]).args(std::env::args_os().skip(2)).stdout(Stdio::null());
    // The kernel reports the exit of a namespace's init only when all its other processes are gone.
    let status = init.status().context("cannot start the node's init")?;
    // An init that fails has logged why.
    ensure!(status.code().is_some(), "the node's init has exited ({status})");
    Ok(())
}

fn init(args: &Args, cgroup: &str) -> anyhow::Result<()> {
    ensure!(rustix::process::getpid().is_init(), "--init is for the first process of a PID namespace");
    let hierarchies = cgroup::hierarchies()?;
    cgroup::enter(&hierarchies, cgroup)?;
    unshare(EARLY_NAMESPACES).context("cannot create namespaces")?;
    rustix::system::sethostname(args.name.as_bytes()).context("cannot set the host name")?;
    // Its path is in the host's /proc.
    let fabric = args.fabric.as_ref().map(File::open).transpose().context("cannot open the nodes' network")?;
    let host = network::Host::leave()?;
    mounts::set_up(&hierarchies)?;
    if let Some(root) = args.flags.iter().find_map(|flag| flag.to_str()?.strip_prefix("--root-dir=")) {
        mounts::avoid_overlayfs(root.as_ref())?;
    }
    cgroup::delegate(&hierarchies)?;
    let mut agent = agent(args, "embedded")?;
    let runtime = local_runtime()?;
    let result = runtime.block_on(async {
        if let Some((fabric, address)) = fabric.zip(args.address) {
            fabric::plug_in(fabric, address).await.context("cannot connect the node to the others")?;
        }
        network::set_up(&host, args.apiserver, args.service, &mut agent).await?;
        supervise(agent).await
    });
    runtime.shutdown_background();
    result
}

fn agent(args: &Args, runtime: &str) -> anyhow::Result<Command> {
    let mut agent = Command::new(std::env::current_exe()?);
    agent.args(["nodeagent", "--runtime", runtime]).args(&args.flags);
    agent.env_remove("NOTIFY_SOCKET").stdin(Stdio::null()).stdout(Stdio::null());
    Ok(agent)
}

/// Obeys the owner and reaps children, until the owner closes the socket.
async fn supervise(mut command: Command) -> anyhow::Result<()> {
    let socket = std::os::unix::net::UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    socket.set_nonblocking(true)?;
    let (commands, mut reports) = UnixStream::from_std(socket).context("standard input is not a socket")?.into_split();
    let mut commands = BufReader::new(commands).lines();
    let mut children = signal(SignalKind::child())?;
    // It is cleared when the agent is reaped, so it never names another process.
    let mut agent: Option<Pid> = None;
    loop {
        tokio::select! {
            line = commands.next_line() => match (line.ok().flatten().as_deref(), agent) {
                (None, _) => break,
                (Some(START), None) => agent = Some(spawn(&mut command)?),
                (Some(KILL), Some(pid)) => kill_process(pid, Signal::KILL)?,
                (Some(PAUSE), Some(pid)) => kill_process(pid, Signal::STOP)?,
                (Some(RESUME), Some(pid)) => kill_process(pid, Signal::CONT)?,
                // The agent has exited, and the report is on its way.
                (Some(_), _) => {}
            },
            _ = children.recv() => {
                while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
                    if agent.take_if(|agent| *agent == pid).is_some() {
                        // If the owner is gone, the next read says so.
                        drop(reports.write_all(format!("{}\n", ExitStatus::from_raw(status.as_raw())).as_bytes()).await);
                    }
                }
            }
        }
    }
    if let Some(pid) = agent {
        kill_process(pid, Signal::KILL)?;
        rustix::process::waitpid(Some(pid), WaitOptions::empty())?;
    }
    Ok(())
}

fn spawn(command: &mut Command) -> anyhow::Result<Pid> {
    Ok(Pid::from_child(&command.spawn().context("cannot start the agent")?))
}
