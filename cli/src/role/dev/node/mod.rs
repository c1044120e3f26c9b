//! A node on this machine: an agent that can be killed and restarted while its containers keep running.
//!
//! ```text
//! dev or demo ─▶ keeper (owns the cgroups) ─▶ init (pid 1 of the node's namespaces) ─▶ agent, shims, containers
//! ```
//!
//! The init takes commands from a socket and exits when that closes, so a node cannot outlive its owner. The kernel then kills
//! the node's processes and releases its mounts and interfaces, and the keeper removes its cgroups. The host's mounts, interfaces,
//! routes, firewall and sysctls are never changed. A fake node has no namespaces, and its keeper does the init's work.

mod cgroup;
mod dialer;
mod fabric;
mod init;
mod mounts;
mod network;
mod proxy;
mod site;

use std::ffi::OsString;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Context as _, bail, ensure};
use fairlead_chaos_tests::cluster::process::read_end;
use fairlead_testing::NodeWaiter;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

use super::guard::Guard;
pub(crate) use cgroup::sweep as remove_dead_cgroups;
pub(crate) use dialer::Dialer;
pub(crate) use fabric::{Fabric, NetworkArgs};
pub(crate) use init::{Args, run};
pub(crate) use network::splice;
pub(crate) use site::{MEMBER_NODES_MAX, MEMBERS_MAX, Site};

/// How much of a log an error message shows.
const LOG_TAIL_BYTES: u64 = 2048;

/// What runs a node's pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Runtime {
    /// Pods get a status, but no process.
    Fake,
    /// Real containers. Needs root.
    Containers,
}

impl Runtime {
    /// The runtime to use, and the reason if that is the fake one for want of containers.
    pub(crate) fn choose(requested: Option<Runtime>) -> anyhow::Result<(Runtime, Option<String>)> {
        if requested == Some(Runtime::Fake) {
            return Ok((Runtime::Fake, None));
        }
        match fairlead_runtime::probe().and_then(|()| init::probe().map_err(|error| format!("{error:#}"))) {
            Ok(()) => Ok((Runtime::Containers, None)),
            Err(reason) if requested.is_some() => bail!("--runtime containers cannot work here: {reason}"),
            Err(reason) => Ok((Runtime::Fake, Some(reason))),
        }
    }
}

pub(crate) struct Settings {
    pub(crate) name: String,
    pub(crate) runtime: Runtime,
    /// The port on 127.0.0.1 that the agent's kubeconfig names.
    pub(crate) apiserver: u16,
    /// The agent's.
    pub(crate) flags: Vec<OsString>,
    /// From [`Fabric::connect`]; `None` for a fake node.
    pub(crate) uplink: Option<fabric::Uplink>,
    pub(crate) log: PathBuf,
}

/// How many times the agent has exited, and how it did last. The count is `u64::MAX` once the init is gone.
type Exits = (u64, String);

/// Dropping it stops the node, and waits until nothing of it is left.
pub(crate) struct Node {
    name: String,
    log: PathBuf,
    keeper: Child,
    control: UnixStream,
    starts: AtomicU64,
    exits: watch::Receiver<Exits>,
    is_paused: AtomicBool,
}

impl Node {
    /// Starts the node and its agent, and returns at once. `guard` waits for the node.
    pub(crate) fn start(settings: Settings, guard: Option<&Guard>) -> anyhow::Result<Node> {
        let Settings { name, runtime, apiserver, flags, uplink, log } = settings;
        let spawn = || {
            let (control, theirs) = UnixStream::pair()?;
            let (sender, exits) = watch::channel(Exits::default());
            let reports = BufReader::new(control.try_clone()?);
            std::thread::Builder::new().name(name.clone()).spawn(move || {
                for status in reports.lines().map_while(Result::ok) {
                    sender.send_modify(|exits| *exits = (exits.0 + 1, status));
                }
                sender.send_replace((u64::MAX, "with the node's init process".to_owned()));
            })?;
            let mut command = Command::new(std::env::current_exe()?);
            command.args(["dev-node", "--name", &name, "--apiserver", &apiserver.to_string()]);
            command
                .args((runtime == Runtime::Fake).then_some("--fake"))
                .args(uplink.iter().flat_map(|it| &it.init_flags));
            command.arg("--").args(flags).args(uplink.iter().flat_map(|it| &it.agent_flags));
            command.stdin(OwnedFd::from(theirs)).stdout(guard.map_or(Ok(Stdio::null()), Guard::hold)?);
            command.stderr(std::fs::File::options().create(true).append(true).open(&log)?);
            // Ctrl-C is for the owner, which stops the node by closing the socket.
            std::io::Result::Ok((command.process_group(0).spawn()?, control, exits))
        };
        let (keeper, control, exits) = spawn().with_context(|| format!("cannot start node {name}"))?;
        let node = Node { name, log, keeper, control, exits, starts: 0.into(), is_paused: false.into() };
        node.start_agent()?;
        Ok(node)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn log(&self) -> &Path {
        &self.log
    }

    /// Whether there is an agent, paused or not.
    pub(crate) fn has_agent(&self) -> bool {
        self.exits.borrow().0 < self.starts.load(Ordering::Relaxed)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.has_agent() && self.is_paused.load(Ordering::Relaxed)
    }

    fn send(&self, command: &str) -> anyhow::Result<()> {
        let sent = (&self.control).write_all(format!("{command}\n").as_bytes());
        sent.ok().with_context(|| format!("node {} has stopped: {}", self.name, self.log_tail()))
    }

    pub(crate) fn start_agent(&self) -> anyhow::Result<()> {
        ensure!(!self.has_agent(), "the agent of {} is running", self.name);
        self.send(init::START)?;
        self.starts.fetch_add(1, Ordering::Relaxed);
        self.is_paused.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// SIGKILL for the agent alone.
    pub(crate) async fn kill_agent(&self) -> anyhow::Result<()> {
        ensure!(self.has_agent(), "the agent of {} is stopped", self.name);
        self.send(init::KILL)?;
        self.exited().await;
        Ok(())
    }

    /// SIGSTOP or SIGCONT for the agent alone.
    pub(crate) fn set_paused(&self, is_paused: bool) -> anyhow::Result<()> {
        ensure!(self.has_agent(), "the agent of {} is stopped", self.name);
        self.send(if is_paused { init::PAUSE } else { init::RESUME })?;
        self.is_paused.store(is_paused, Ordering::Relaxed);
        Ok(())
    }

    /// Resolves, with a description of how, when the agent that was last started has exited.
    pub(crate) fn exited(&self) -> impl Future<Output = String> + use<> {
        let (mut exits, starts) = (self.exits.clone(), self.starts.load(Ordering::Relaxed));
        async move { exits.wait_for(|exits| exits.0 >= starts).await.map(|exits| exits.1.clone()).unwrap_or_default() }
    }

    fn log_tail(&self) -> String {
        let read = read_end(&self.log, LOG_TAIL_BYTES);
        read.map_or_else(
            |error| error.to_string(),
            |text| text.trim_end().lines().last().unwrap_or_default().to_owned(),
        )
    }

    fn begin_stop(&self) {
        // It fails only if the node has stopped already.
        drop(self.control.shutdown(Shutdown::Write));
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.begin_stop();
        if !self.keeper.wait().is_ok_and(|status| status.success()) {
            cgroup::sweep();
        }
    }
}

/// Nodes that stop together.
#[derive(Default)]
pub(crate) struct Nodes(Vec<Node>);

impl Nodes {
    pub(crate) fn push(&mut self, node: Node) {
        self.0.push(node);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Node> {
        self.0.iter()
    }

    /// Waits until all can run pods, or an agent exits.
    pub(crate) async fn ready(&self, waiter: &NodeWaiter) -> anyhow::Result<()> {
        let mut exits: FuturesUnordered<_> =
            self.iter().map(|node| async move { (node.exited().await, node) }).collect();
        tokio::select! {
            ready = waiter.wait(self.iter().map(|node| node.name.clone())) => Ok(ready?),
            Some((status, node)) = exits.next() => {
                bail!("the agent of {} has exited ({status}): {}", node.name, node.log_tail())
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.0.iter().for_each(Node::begin_stop);
    }
}
