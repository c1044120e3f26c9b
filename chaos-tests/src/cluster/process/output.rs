//! Reads one run of a process: copies its output to its log, notices that it is ready, reaps it.
//!
//! A thread of its own and not a task: it must not block on a full pipe because a runtime is busy or gone.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStderr, ExitStatus};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use rustix::io::Errno;
use rustix::process::{Pid, WaitId, WaitIdOptions, waitid};
use tokio::sync::watch;

/// How much of a log an error message shows.
const TAIL_BYTES_MAX: u64 = 4096;

/// How far a run has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Starting,
    Ready,
    Ended(ExitStatus),
}

/// A child that is reaped under its lock: whoever holds the lock and finds it alive may signal its pid.
pub(crate) type SharedChild = Arc<Mutex<Child>>;

/// Starts the reader of a run. `ended` is called after the exit and before the reader reaps the pid.
pub(crate) fn follow(
    member: &str,
    child: SharedChild,
    stderr: ChildStderr,
    log: PathBuf,
    ready_line: &'static str,
    ended: impl FnOnce() + Send + 'static,
) -> io::Result<watch::Receiver<Progress>> {
    let mut file = OpenOptions::new().create(true).append(true).open(&log)?;
    let (progress, receiver) = watch::channel(Progress::Starting);
    thread::Builder::new().name(format!("output {member}")).spawn(move || {
        if let Err(error) = copy(stderr, &mut file, ready_line.as_bytes(), &progress) {
            tracing::error!(log = %log.display(), %error, "failed to write a member's log");
        }
        match reap(&child, ended) {
            Ok(status) => {
                progress.send_replace(Progress::Ended(status));
            }
            Err(error) => tracing::error!(log = %log.display(), %error, "could not wait for a member"),
        }
    })?;
    Ok(receiver)
}

fn copy(stderr: ChildStderr, file: &mut File, ready_line: &[u8], progress: &watch::Sender<Progress>) -> io::Result<()> {
    let mut lines = BufReader::new(stderr);
    let mut line = Vec::new();
    while lines.read_until(b'\n', &mut line)? > 0 {
        file.write_all(&line)?;
        let ready = line.windows(ready_line.len()).any(|window| window == ready_line);
        if ready && *progress.borrow() == Progress::Starting {
            progress.send_replace(Progress::Ready);
        }
        line.clear();
    }
    Ok(())
}

fn reap(child: &SharedChild, ended: impl FnOnce()) -> io::Result<ExitStatus> {
    let pid = child.lock().unwrap_or_else(PoisonError::into_inner).id();
    let pid = Pid::from_raw(pid as i32).ok_or_else(|| io::Error::other("a child has pid 0"))?;
    // Waits without reaping, so that the lock is not held while the child lives.
    match waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
        // No such child: somebody who came to signal it has reaped it, and `Child` has kept its status.
        Ok(_) | Err(Errno::CHILD) => ended(),
        Err(errno) => return Err(errno.into()),
    }
    child.lock().unwrap_or_else(PoisonError::into_inner).wait()
}

/// The last lines of a log, for an error message.
pub(crate) fn tail(log: &Path) -> String {
    read_end(log, TAIL_BYTES_MAX).unwrap_or_else(|error| format!("(no log: {error})"))
}

/// The last `bytes` of a log, as text.
///
/// # Errors
/// If it cannot be read.
pub fn read_end(log: &Path, bytes: u64) -> io::Result<String> {
    let mut file = File::open(log)?;
    let mut end = Vec::new();
    file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(bytes)))?;
    file.take(bytes).read_to_end(&mut end)?;
    Ok(String::from_utf8_lossy(&end).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_child_that_was_reaped_by_who_came_to_kill_it_has_ended_all_the_same() {
        let mut child = std::process::Command::new("false").spawn().expect("it starts");
        let status = child.wait().expect("it ends");
        let mut is_told = false;
        assert_eq!(reap(&Arc::new(Mutex::new(child)), || is_told = true).expect("its end is known"), status);
        assert!(is_told);
    }
}
