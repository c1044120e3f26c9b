//! The processes that the agent starts from its own binary: a pod's shim, its pause process, and the helper for one exec.
//!
//! All of them have a single thread, because libcontainer forks.

mod exec;
mod launch;
pub(crate) mod log;
mod log_file;
mod output;
mod paths;
mod pod;
mod seccomp;
mod server;
mod users;

use std::ffi::{OsStr, OsString};
use std::os::fd::{AsFd, OwnedFd};
use std::process::{Command, ExitCode, Stdio};

use nix::sys::signal::{SigSet, Signal};
use rustix::process::WaitStatus;

use crate::support::{Context, Result, failed};

/// Runs a helper process of the embedded runtime. `args` are those that follow [`Settings::shim_command`](crate::Settings).
///
/// It must be called before any thread starts.
pub fn shim_main(args: Vec<OsString>) -> ExitCode {
    let result = match args.first().and_then(|mode| mode.to_str()) {
        Some("serve") => {
            let leading = std::env::args_os().count().saturating_sub(args.len());
            detach().and_then(|listener| server::run(listener, std::env::args_os().take(leading).skip(1).collect()))
        }
        Some("exec") => detach().and_then(|socket| exec::run(&socket)),
        Some("users") => users::hold(&args[1..]),
        Some("pause") => pod::pause(),
        _ => failed("this command is only for the node agent to run"),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("shim: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The command for a helper process. It gets none of the agent's environment, which may hold secrets.
pub(crate) fn command(program: &OsStr, leading: &[OsString], mode: &str) -> Command {
    let mut command = Command::new(program);
    command.args(leading).arg(mode).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.env_clear().envs(std::env::var_os("LD_LIBRARY_PATH").map(|value| ("LD_LIBRARY_PATH", value)));
    command
}

/// Leaves the agent's session and directory, blocks the signals meant for it, and returns the socket that came as stdin.
fn detach() -> Result<OwnedFd> {
    let signals = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM, Signal::SIGCHLD];
    SigSet::from_iter(signals).thread_block().context("failed to block signals")?;
    rustix::process::setsid().context("failed to start a session")?;
    // The process is named after the descriptor that it was started from.
    rustix::thread::set_name(c"fairlead-shim").context("failed to name the process")?;
    std::env::set_current_dir("/").context("failed to change directory")?;
    rustix::process::umask(rustix::fs::Mode::from(0o022));
    lower_oom_score();
    let socket = std::io::stdin().as_fd().try_clone_to_owned().context("failed to inherit the shim's socket")?;
    let null = std::fs::File::open("/dev/null").context("failed to open /dev/null")?;
    rustix::stdio::dup2_stdin(null).context("failed to replace stdin")?;
    Ok(socket)
}

/// Where the kernel allows it, the processes that report an out-of-memory kill are not its victims.
fn lower_oom_score() {
    drop(std::fs::write("/proc/self/oom_score_adj", "-998"));
}

fn exit_code(status: WaitStatus) -> i32 {
    status.exit_status().or(status.terminating_signal().map(|signal| 128 + signal)).unwrap_or(255)
}
