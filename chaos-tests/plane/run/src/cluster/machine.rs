//! A node with real containers, in namespaces of its own. Its containers are observed in `/proc`, not through its runtime.
//!
//! `fairlead dev-node` holds the namespaces and runs the agent. It takes commands from a socket and reports the agent's exits
//! there. When the socket closes, even because this process was killed, it removes everything of the node.

use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};

use fairlead_plane_history::{Container, ContainerStep, Key, Process, ProcessInfo, ProcessStep};
use fairlead_plane_workload::POD_VARIABLE;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::component::find_panic;
use super::{ProcessSpec, Recorder};
use crate::error::During as _;
use crate::{Error, busybox};

/// The deepest that a container's process is looked for below its node's.
const ANCESTORS_MAX: usize = 16;

pub(crate) struct Machine {
    pub(crate) name: String,
    pub(super) info: ProcessInfo,
    log: PathBuf,
    keeper: Child,
    control: UnixStream,
    recorder: Recorder,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    has_agent: bool,
    /// By process ID.
    running: BTreeMap<i32, Container>,
    /// By the pod's UID.
    starts: HashMap<String, u32>,
}

/// Checks that this machine can run containers, and writes their image into a directory.
pub(super) fn prepare_image(directory: &Path) -> Result<PathBuf, Error> {
    let missing = |what| Error::Precondition(format!("a scenario with real containers needs {what}"));
    if !nix::unistd::geteuid().is_root() {
        return Err(missing("root"));
    }
    busybox::build(directory)?.ok_or_else(|| missing("a statically linked busybox (Debian: busybox-static)"))
}

impl Machine {
    /// Creates the node without an agent. `command` is `fairlead`.
    pub(super) fn create(
        mut command: Command,
        spec: ProcessSpec,
        number: usize,
        image: &Path,
        recorder: Recorder,
    ) -> io::Result<Machine> {
        let ProcessSpec { name, info, flags, address, .. } = spec;
        let ((control, theirs), log) = (UnixStream::pair()?, image.with_file_name(format!("{name}.log")));
        control.set_nonblocking(true)?;
        command
            .args(["dev-node", "--name", &name, "--apiserver", &address.port().to_string(), "--"])
            .args(flags.iter().filter(|flag| *flag != "--runtime=fake"))
            .args(["--node-ip=127.0.0.1", "--eviction-hard=memory.available<100Mi", "--image-gc-high-threshold=100"])
            .arg(format!("--pod-cidr=10.88.{number}.0/24"))
            .arg("--image-archive")
            .arg(image);
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).stderr(File::create(&log)?).process_group(0);
        Ok(Machine { name, info, log, keeper: command.spawn()?, control, recorder, state: Mutex::default() })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn command(&self, command: &str, step: ProcessStep) -> Result<(), Error> {
        self.recorder.record(Process { name: self.name.clone(), step });
        writeln!(&self.control, "{command}").during(format_args!("{command} the agent of {}", self.name))
    }

    pub(crate) fn start_agent(&self) -> Result<(), Error> {
        self.state().has_agent = true;
        self.command("start", ProcessStep::Start(Box::new(self.info.clone())))
    }

    /// Its containers keep running.
    pub(crate) fn kill_agent(&self) -> Result<(), Error> {
        self.command("kill", ProcessStep::Kill)
    }

    /// Records the agent's exit when it notices one.
    pub(crate) fn has_agent(&self) -> bool {
        let mut state = self.state();
        let is_silent = |read: io::Result<usize>| read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        if state.has_agent && !is_silent((&self.control).read(&mut [0; 256])) {
            state.has_agent = false;
            let step = ProcessStep::Exit { code: None, panic: find_panic(&self.log, 0) };
            self.recorder.record(Process { name: self.name.clone(), step });
        }
        state.has_agent
    }

    pub(super) fn last_log_line(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_else(|error| error.to_string());
        log.lines().last().unwrap_or_default().to_owned()
    }

    pub(crate) fn running(&self) -> Vec<Container> {
        self.state().running.values().cloned().collect()
    }

    /// Sends SIGKILL to the process of one container, and returns its pod.
    pub(crate) fn kill_container(&self) -> Option<Key> {
        let state = self.state();
        let mut alive = state.running.iter().filter(|(pid, _)| self.container(**pid).is_some());
        alive.find(|(pid, _)| kill(Pid::from_raw(**pid), Signal::SIGKILL).is_ok()).map(|(_, it)| it.pod.clone())
    }

    /// The container that a process is, if it is one of this node.
    fn container(&self, pid: i32) -> Option<Container> {
        let parent = |pid: &i32| {
            fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.rsplit_once(") ")?.1.split(' ').nth(1)?.parse().ok()
        };
        let mut ancestors = std::iter::successors(Some(pid), parent).take(ANCESTORS_MAX);
        ancestors.find(|pid| pid.unsigned_abs() == self.keeper.id())?;
        let environment = fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
        let pod = environment.split('\0').find_map(|entry| entry.strip_prefix(POD_VARIABLE)?.strip_prefix('='))?;
        let [namespace, name, uid] = pod.split('/').collect::<Vec<_>>()[..] else { return None };
        let (node, pod) = (self.name.clone(), Key::new("pods", namespace, name));
        Some(Container { node, pod, uid: uid.to_owned(), name: "main".to_owned(), ..Container::default() })
    }
}

/// Records the containers that have stopped or started since the last call, the stops first.
pub(super) fn observe(machines: &[Machine]) -> io::Result<()> {
    if machines.is_empty() {
        return Ok(());
    }
    let pids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let pids: Vec<i32> =
        pids.filter(|pid| fs::read(format!("/proc/{pid}/comm")).is_ok_and(|it| it == b"sleep\n")).collect();
    for machine in machines {
        machine.has_agent();
        for (_, gone) in machine.state().running.extract_if(.., |pid, _| machine.container(*pid).is_none()) {
            machine.recorder.record(Container { step: ContainerStep::Stop, ..gone });
        }
    }
    for machine in machines {
        let State { running, starts, .. } = &mut *machine.state();
        for &pid in &pids {
            if !running.contains_key(&pid)
                && let Some(mut container) = machine.container(pid)
            {
                container.attempt = *starts.entry(container.uid.clone()).and_modify(|it| *it += 1).or_default();
                machine.recorder.record(container.clone());
                running.insert(pid, container);
            }
        }
    }
    Ok(())
}

impl Drop for Machine {
    fn drop(&mut self) {
        // Either fails only if the node is gone already.
        drop(self.control.shutdown(Shutdown::Write));
        drop(self.keeper.wait());
    }
}
