//! A pod's shim: the parent of its containers, which logs their output and records their exits whether or not the agent runs.
//!
//! On SIGTERM, which every process gets when the machine shuts down, it stops its containers and exits.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{RecvFlags, SocketFlags};
use rustix::process::{self, WaitOptions};

use super::launch::{self, Streams};
use super::output::Output;
use crate::cgroup::Cgroup;
use crate::protocol::{self, MAX_CONNECTIONS, ROOTFS, Request, Response, Status};
use crate::support::{Context, Result, failed, now};

/// If the agent dies before it has set the pod up, the shim exits after this long.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);
/// How long containers may take to stop after the shim has got SIGTERM.
const TERMINATION_GRACE: Duration = Duration::from_secs(10);

struct Container {
    status: Status,
    status_path: PathBuf,
    cgroup: Cgroup,
    stop_signal: i32,
    output: Output,
    /// The terminal, or the pipe to stdin.
    input: Option<OwnedFd>,
    /// Whether the first client that writes to stdin takes the pipe away, so that its end is the end of the input.
    hand_over_input: bool,
}

#[derive(Default)]
struct Shim {
    leading_args: Vec<OsString>,
    is_set_up: bool,
    is_done: bool,
    is_terminating: bool,
    /// When the containers that ignore their stop signal are killed.
    kill_at: Option<Instant>,
    pause: u32,
    containers: HashMap<String, Container>,
    /// Connections whose request has not arrived.
    waiting: Vec<OwnedFd>,
    watchers: Vec<OwnedFd>,
}

/// Whether the agent still holds a connection on which it sends nothing more.
pub(super) fn is_open(connection: &OwnedFd) -> bool {
    matches!(rustix::net::recv(connection, &mut [0u8; 1], RecvFlags::DONTWAIT), Err(rustix::io::Errno::AGAIN))
}

pub(super) fn run(listener: OwnedFd, leading_args: Vec<OsString>) -> Result<()> {
    process::set_child_subreaper(Some(process::getpid())).context("failed to become a subreaper")?;
    let signals = SigSet::from_iter([Signal::SIGCHLD, Signal::SIGTERM]);
    let signals = SignalFd::with_flags(&signals, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC);
    let signals = signals.context("failed to watch for signals")?;
    let mut shim = Shim { leading_args, ..Shim::default() };
    while !shim.is_done {
        let mut events = vec![PollFd::new(&listener, PollFlags::IN), PollFd::new(&signals, PollFlags::IN)];
        events.extend(shim.waiting.iter().map(|connection| PollFd::new(connection, PollFlags::IN)));
        events.extend(shim.containers.values().flat_map(|container| container.output.interests()));
        let grace = shim.kill_at.map(|at| at.saturating_duration_since(Instant::now()));
        let timeout = if shim.is_set_up { grace } else { Some(SETUP_TIMEOUT) };
        let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
        if poll(&mut events, timeout.as_ref()) == Ok(0) && !shim.is_set_up {
            return failed("timed out waiting for the node agent's setup request");
        }
        let (has_connection, has_signal) = (!events[0].revents().is_empty(), !events[1].revents().is_empty());
        if has_signal {
            while let Ok(Some(signal)) = signals.read_signal() {
                if signal.ssi_signo == Signal::SIGTERM as u32 && !shim.is_terminating {
                    shim.begin_termination();
                }
            }
            shim.reap();
        }
        for container in shim.containers.values_mut() {
            container.output.pump();
        }
        if has_connection
            && let Ok(connection) = rustix::net::accept_with(&listener, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)
            && shim.waiting.len() < MAX_CONNECTIONS
        {
            shim.waiting.push(connection);
        }
        shim.serve();
        if shim.is_terminating && !shim.is_done {
            shim.continue_termination()?;
        }
    }
    Ok(())
}

impl Shim {
    fn all_running(&self) -> impl Iterator<Item = &Container> {
        self.containers.values().filter(|container| container.status.is_running())
    }

    fn begin_termination(&mut self) {
        (self.is_terminating, self.kill_at) = (true, Some(Instant::now() + TERMINATION_GRACE));
        self.all_running().for_each(|container| drop(container.signal(container.stop_signal)));
    }

    fn continue_termination(&mut self) -> Result<()> {
        if self.kill_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.all_running().for_each(|container| drop(container.signal(Signal::SIGKILL as i32)));
        }
        if self.all_running().count() == 0 { self.shut_down() } else { Ok(()) }
    }

    /// With a pause process, the shim exits once it has reaped that.
    fn shut_down(&mut self) -> Result<()> {
        if self.pause == 0 {
            self.is_done = true;
            return Ok(());
        }
        nix::sys::signal::kill(Pid::from_raw(self.pause as i32), Signal::SIGKILL)
            .context("failed to kill the pause process")
    }

    fn serve(&mut self) {
        for connection in std::mem::take(&mut self.waiting) {
            let result = match protocol::receive(&connection) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.waiting.push(connection);
                    continue;
                }
                Err(error) => failed(format!("invalid request: {error}")),
                Ok((request, descriptors)) => self.handle(request, descriptors, &connection),
            };
            let (response, descriptor) = result.unwrap_or_else(|error| (Response::Failed(error.to_string()), None));
            // An agent that has gone away learns the outcome when it asks for the status.
            drop(protocol::send(&connection, &response, descriptor.as_ref().map(AsFd::as_fd).as_slice()));
        }
    }

    fn handle(
        &mut self,
        request: Request,
        descriptors: Vec<OwnedFd>,
        connection: &OwnedFd,
    ) -> Result<(Response, Option<OwnedFd>)> {
        match request {
            Request::Setup(setup) => {
                self.pause = super::pod::set_up(&setup, &self.leading_args)?;
                self.is_set_up = true;
                return Ok((Response::Ready { pause: self.pause }, None));
            }
            Request::Watch => {
                self.watchers.retain(is_open);
                self.watchers.push(connection.try_clone().context("failed to register a watch on the shim")?);
                return Ok((Response::Changed, None));
            }
            Request::Start { .. } if self.is_terminating => return failed("the pod's shim is terminating"),
            Request::Start { id, bundle } => {
                if !self.containers.contains_key(&id) {
                    self.containers.insert(id.clone(), Container::start(&bundle)?);
                    self.notify();
                }
                return Ok((self.status(&id), None));
            }
            Request::Status { id } => return Ok((self.status(&id), None)),
            Request::Attach { id, stdin } => {
                return Ok((Response::Done, self.running(&id)?.attach(connection, descriptors, stdin)?));
            }
            Request::Signal { id, signal } => {
                if let Ok(container) = self.running(&id) {
                    container.signal(signal)?;
                }
            }
            Request::ReopenLog { id } => self.running(&id)?.output.reopen_log()?,
            Request::Forget { id } => drop(self.containers.remove(&id)),
            Request::Shutdown => self.shut_down()?,
        }
        Ok((Response::Done, None))
    }

    fn status(&self, id: &str) -> Response {
        Response::Status(self.containers.get(id).map(|container| container.status.clone()).unwrap_or_default())
    }

    fn running(&mut self, id: &str) -> Result<&mut Container> {
        self.containers
            .get_mut(id)
            .filter(|container| container.status.is_running())
            .map_or_else(|| failed("container is not running"), Ok)
    }

    /// A watcher whose socket is full has unread notifications already.
    fn notify(&mut self) {
        let stays = |error: io::Error| error.kind() == io::ErrorKind::WouldBlock;
        self.watchers.retain(|watcher| protocol::send(watcher, &Response::Changed, &[]).map_or_else(stays, |()| true));
    }

    fn reap(&mut self) {
        while let Ok(Some((pid, status))) = process::wait(WaitOptions::NOHANG) {
            let pid = pid.as_raw_nonzero().get();
            self.is_done |= pid as u32 == self.pause;
            if let Some(container) = self.containers.values_mut().find(|c| c.status.is_running() && c.status.pid == pid)
            {
                container.record_exit(match super::exit_code(status) {
                    // A job that exits with 0 on its stop signal has not done its work.
                    0 if self.is_terminating => 128 + Signal::SIGTERM as i32,
                    code => code,
                });
                self.notify();
            }
        }
    }
}

impl Container {
    fn start(bundle: &Path) -> Result<Self> {
        let launch = launch::read_launch(bundle)?;
        let mut output = Output::new(launch.log_path)?;
        let pipe = || rustix::pipe::pipe_with(rustix::pipe::PipeFlags::CLOEXEC).context("failed to create a pipe");
        let (streams, mut input) = if launch.tty {
            (Streams::Terminal, None)
        } else {
            let ((stdout_reader, stdout), (stderr_reader, stderr)) = (pipe()?, pipe()?);
            let (stdin, input) = launch.stdin.then(pipe).transpose()?.unzip();
            output.connect(vec![stdout_reader, stderr_reader])?;
            (Streams::Pipes { stdin, stdout, stderr }, input)
        };
        let started_at = now();
        let started = launch::container(bundle, &launch.cgroup, launch.process, streams);
        // The container has its own copy of the mount. Every mount on the node makes later starts slower.
        drop(crate::mount::unmount(&bundle.join(ROOTFS)));
        drop(crate::layers::unmount_staged(bundle));
        let started = started?;
        if let Some(terminal) = started.terminal {
            output.connect(vec![terminal.try_clone().context("failed to set up the terminal")?])?;
            input = Some(terminal);
        }
        let status = Status { pid: started.pid, started_at, ..Status::default() };
        status.save(&launch.status_path);
        let hand_over_input = launch.stdin_once && !launch.tty;
        let stop_signal = launch.stop_signal.unwrap_or(Signal::SIGTERM as i32);
        Ok(Self {
            status,
            status_path: launch.status_path,
            cgroup: launch.cgroup,
            stop_signal,
            output,
            input,
            hand_over_input,
        })
    }

    fn attach(&mut self, connection: &OwnedFd, pipes: Vec<OwnedFd>, stdin: bool) -> Result<Option<OwnedFd>> {
        self.output.attach(connection, pipes)?;
        if self.hand_over_input {
            return Ok(self.input.take_if(|_| stdin));
        }
        self.input.as_ref().map(OwnedFd::try_clone).transpose().context("failed to attach to the container's stdin")
    }

    fn signal(&self, number: i32) -> Result<()> {
        let Some(pid) = process::Pid::from_raw(self.status.pid) else { return Ok(()) };
        // Neither nix nor rustix has a safe way to name a real-time signal, and systemd's images stop on SIGRTMIN+3.
        // SAFETY: the number is between 1 and 64, so it is a signal. It is sent only to the container, so it cannot
        // interfere with the signals that this process's C library reserves.
        #[allow(unsafe_code)]
        let signal = unsafe { process::Signal::from_raw_unchecked(number.clamp(1, 64)) };
        process::kill_process(pid, signal).context("failed to signal the container")
    }

    fn record_exit(&mut self, exit_code: i32) {
        // Without a PID namespace of its own, a container's other processes outlive the first.
        self.cgroup.kill();
        self.output.finish();
        self.input = None;
        let reason = match exit_code {
            0 => "Completed",
            _ if self.cgroup.was_oom_killed() => "OOMKilled",
            _ => "Error",
        };
        self.status = Status { finished_at: now(), exit_code, reason: reason.into(), ..self.status.clone() };
        self.status.save(&self.status_path);
    }
}
