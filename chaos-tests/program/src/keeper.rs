//! The keeper: a process between the suite and a replica, which ensures that nothing of the replica outlives either.
//!
//! It is a subreaper, so processes that leave their group or lose their parent stay below it. It kills them all, stopped or not,
//! when the replica's command exits or its own standard input closes. That also happens when the suite is killed.
//! Source: PR_SET_CHILD_SUBREAPER(2const).

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, set_child_subreaper, wait};
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};

use crate::processes::signal_descendants;

/// Runs a shell command until it and all its descendants are gone. Returns its exit status, in a shell's form.
///
/// # Errors
/// If the command cannot be started or waited for.
pub fn keep(command: &str) -> io::Result<u8> {
    set_child_subreaper(Some(getpid()))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut terminate = {
        let _entered = runtime.enter();
        signal(SignalKind::terminate())?
    };
    // In a group of its own, so that a wrapper's `kill 0` spares the keeper.
    let shell = Command::new("/bin/sh").args(["-c", command]).stdin(Stdio::null()).process_group(0).spawn();
    let shell = Pid::from_child(&shell?);
    // Not joined: it may wait for input until the process exits.
    std::thread::spawn(move || {
        let mut input = tokio::io::stdin();
        runtime.block_on(async {
            tokio::select! {
                _ = input.read_u8() => {}
                _ = terminate.recv() => {}
            }
        });
        signal_descendants(getpid(), Signal::KILL);
    });
    let mut code = None;
    loop {
        match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) if pid == shell => {
                code = status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal));
            }
            Ok(_) | Err(Errno::INTR) => {}
            Err(Errno::CHILD) => return Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)),
            Err(error) => return Err(error.into()),
        }
        if code.is_some() {
            signal_descendants(getpid(), Signal::KILL);
        }
    }
}
