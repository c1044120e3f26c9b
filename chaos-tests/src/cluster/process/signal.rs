//! Signals to a child process.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

/// A thread that waits for a stalled disk stops only afterwards. The others have stopped by then.
const STOP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Sends a signal. After SIGSTOP it waits until the child has stopped: on a busy machine, its threads go on serving until the one
/// that got the signal is scheduled.
///
/// # Errors
/// If there is no such child.
pub fn signal_child(pid: Pid, signal: Signal) -> rustix::io::Result<()> {
    kill_process(pid, signal)?;
    let began = Instant::now();
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    while signal == Signal::STOP && began.elapsed() < STOP_WAIT_MAX && waitid(WaitId::Pid(pid), options)?.is_none() {
        std::thread::sleep(Duration::from_micros(200));
    }
    Ok(())
}
