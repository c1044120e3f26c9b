//! Runs one of the user's shell commands with a time limit.
//!
//! The command has a process group of its own, so that Ctrl-C does not cut it short. What it leaves running in the background,
//! such as a restarted member, outlives the run. That is why its output goes to a file and not to a pipe.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

/// Each message continues the sentence "the command ...".
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("could not be run: {0}")]
    Run(#[from] io::Error),
    #[error("failed with {0}")]
    Failed(ExitStatus),
    #[error("was killed after its timeout of {0:?}")]
    TimedOut(Duration),
}

/// Kills the process group if it is dropped before the shell has exited.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(group) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            // An error means that the group has exited, or belongs to another user.
            kill_process_group(group, Signal::KILL).ok();
        }
    }
}

/// Values reach the script only as variables, never as part of its text.
pub(super) async fn run(script: &str, variables: &[(&str, String)], limit: Duration, log: &Path) -> Result<(), Error> {
    // A full disk must not keep a fault from being ended.
    let output = || File::options().create(true).append(true).mode(0o600).open(log).map_or(Stdio::null(), Stdio::from);
    let mut command = Command::new("sh");
    command.args(["-euc", script]).envs(variables.iter().cloned()).process_group(0);
    let mut running = Running(command.stdin(Stdio::null()).stdout(output()).stderr(output()).spawn()?);
    let status = tokio::time::timeout(limit, running.0.wait()).await.map_err(|_| Error::TimedOut(limit))??;
    if status.success() { Ok(()) } else { Err(Error::Failed(status)) }
}
