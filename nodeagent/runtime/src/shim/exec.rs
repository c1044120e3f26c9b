//! The helper that runs one command in a container.
//!
//! Entering a container takes as long as its CPU limit makes it, so the pod's shim does not do it. The command's streams go
//! straight to the agent. When the agent closes the socket, the command's process group is killed.

use std::os::fd::{AsFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{self, Pid, PidfdFlags, Signal, WaitOptions};

use super::launch::{self, Started, Streams};
use crate::protocol::{self, Exec, Process, Response};
use crate::support::{Context, Result, failed, remove_directory};

pub(super) fn run(socket: &OwnedFd) -> Result<()> {
    let response = serve(socket).map_or_else(|error| Response::Failed(error.to_string()), Response::Exited);
    let sent = protocol::send(socket, &response, &[]);
    // A process that failed to start is a child too.
    while process::wait(WaitOptions::empty()).is_ok() {}
    sent.context("failed to report the command's exit code")
}

fn serve(socket: &OwnedFd) -> Result<i32> {
    let (request, descriptors): (Exec, _) = protocol::receive(socket).context("failed to read the request")?;
    let mut process = Process {
        command: request.command,
        volumes: Vec::new(),
        readonly_root: false,
        ..launch::read_launch(&request.bundle)?.process
    };
    let streams = match <[OwnedFd; 3]>::try_from(descriptors) {
        _ if request.tty => {
            process.env.entry("TERM".into()).or_insert("xterm".into());
            Streams::Terminal
        }
        Ok([stdin, stdout, stderr]) => Streams::Pipes { stdin: Some(stdin), stdout, stderr },
        Err(_) => return failed("an exec request needs three pipes"),
    };
    let scratch = request.bundle.join(format!("exec-{}", std::process::id()));
    let started = launch::exec(&request.bundle, &scratch, process, streams);
    super::lower_oom_score();
    drop(remove_directory(&scratch));
    let Started { pid, terminal } = started?;
    let Some(pid) = Pid::from_raw(pid) else { return failed("the command has no process") };
    let announced = protocol::send(socket, &Response::Done, terminal.as_ref().map(AsFd::as_fd).as_slice());
    drop(terminal);
    if announced.is_err() || !exits_before_hangup(pid, socket) {
        process::kill_process_group(pid, Signal::KILL).context("failed to kill the command")?;
    }
    let status = process::waitpid(Some(pid), WaitOptions::empty()).context("failed to wait for the command")?;
    Ok(status.map_or(255, |(_, status)| super::exit_code(status)))
}

fn exits_before_hangup(pid: Pid, socket: &OwnedFd) -> bool {
    let Ok(exit) = process::pidfd_open(pid, PidfdFlags::empty()) else { return false };
    let mut events = [PollFd::new(&exit, PollFlags::IN), PollFd::new(socket, PollFlags::IN)];
    rustix::io::retry_on_intr(|| poll(&mut events, None)).is_ok() && !events[0].revents().is_empty()
}
