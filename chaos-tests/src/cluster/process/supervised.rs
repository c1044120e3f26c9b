//! A process under supervision: started, signalled, waited for, and gone with whoever owns it.
//!
//! Its name and log stay the same over restarts. A signal is sent only to a process that has not been reaped.
//! Does not: know what it runs; members of a store are [`Member`](super::Member)s, built on this.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use tokio::sync::watch;
use tokio::time::timeout;

use super::guard::Guard;
use super::output::{Progress, SharedChild, follow, tail};
use super::{Error, signal_child};
use crate::cluster::proxy::Roster;

/// How long a killed process may take to be gone.
const GONE_WITHIN: Duration = Duration::from_secs(20);

/// What a process is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Started, not yet ready.
    Starting,
    /// Ready to serve when last heard of.
    Running,
    /// Stopped by SIGSTOP.
    Paused,
    /// No process.
    Stopped,
}

/// How a process ended after SIGTERM.
#[derive(Clone, Copy, Debug)]
pub struct Terminated {
    /// Its exit status.
    pub status: ExitStatus,
    /// From the signal to the end.
    pub took: Duration,
}

struct Run {
    child: SharedChild,
    pid: u32,
    progress: watch::Receiver<Progress>,
    paused: bool,
}

/// A process that can be started again and again.
pub struct Supervised {
    name: String,
    log: PathBuf,
    ready_line: &'static str,
    ready_within: Duration,
    guard: Arc<Guard>,
    run: Mutex<Option<Run>>,
}

impl Supervised {
    /// None yet. `ready_line` is in the line that it writes to its standard error once it serves.
    pub(super) fn new(
        name: String,
        log: PathBuf,
        ready_line: &'static str,
        ready_within: Duration,
        guard: Arc<Guard>,
    ) -> Supervised {
        Supervised { name, log, ready_line, ready_within, guard, run: Mutex::new(None) }
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The pid of the process that runs now.
    pub fn pid(&self) -> Option<u32> {
        self.with(|run| run.pid)
    }

    /// The file that has everything it has written to its standard error, over all its runs.
    pub fn log_path(&self) -> &Path {
        &self.log
    }

    /// What the process is doing.
    pub fn state(&self) -> State {
        self.with(|run| match *run.progress.borrow() {
            Progress::Ended(_) => State::Stopped,
            _ if run.paused => State::Paused,
            Progress::Starting => State::Starting,
            Progress::Ready => State::Running,
        })
        .unwrap_or(State::Stopped)
    }

    /// How the last run ended, if it has.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.with(|run| match *run.progress.borrow() {
            Progress::Ended(status) => Some(status),
            _ => None,
        })
        .flatten()
    }

    /// Starts this command and returns at once; [`ready`](Self::ready) waits. With a `roster`, the connections of the process to
    /// fault proxies are links under its name.
    ///
    /// # Errors
    /// When a process runs already, or cannot be started.
    pub fn spawn(&self, mut command: Command, roster: Option<&Roster>) -> Result<(), Error> {
        let mut run = self.run.lock().unwrap_or_else(PoisonError::into_inner);
        if run.as_ref().is_some_and(|run| !matches!(*run.progress.borrow(), Progress::Ended(_))) {
            return Err(Error::WrongState { member: self.name.clone(), state: "running" });
        }
        let program = command.get_program().display().to_string();
        let failed = |source| Error::Spawn { program: program.clone(), source };
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).process_group(0);
        let mut child = command.spawn().map_err(failed)?;
        let pid = child.id();
        self.guard.add(pid);
        roster.inspect(|roster| roster.enter(&self.name, pid));
        let stderr = child.stderr.take().expect("standard error was asked for as a pipe");
        let child = Arc::new(Mutex::new(child));
        let release = self.guard.del_later(pid);
        let roster = roster.cloned();
        let name = self.name.clone();
        // After the exit, and before the pid is reaped.
        let ended = move || {
            release();
            roster.inspect(|roster| roster.leave(&name));
        };
        let progress =
            follow(&self.name, child.clone(), stderr, self.log.clone(), self.ready_line, ended).map_err(failed)?;
        *run = Some(Run { child, pid, progress, paused: false });
        Ok(())
    }

    /// Waits until it says that it serves.
    ///
    /// # Errors
    /// When it ends first or is not ready in time; the end of its log is in the message.
    pub async fn ready(&self) -> Result<(), Error> {
        let mut progress = self.progress()?;
        match timeout(self.ready_within, progress.wait_for(|progress| *progress != Progress::Starting)).await {
            Ok(Ok(progress)) => match *progress {
                Progress::Ended(status) => Err(self.ended_early(status.to_string())),
                _ => Ok(()),
            },
            Ok(Err(_)) => Err(self.ended_early("its output could not be read".to_owned())),
            Err(_) => Err(self.too_late("ready", self.ready_within)),
        }
    }

    /// kill -9, and waits until the process is gone.
    ///
    /// One that ends by itself meanwhile has ended as well.
    ///
    /// # Errors
    /// When there has been no process.
    pub async fn kill(&self) -> Result<ExitStatus, Error> {
        match self.kill_now() {
            Ok(()) | Err(Error::WrongState { .. }) => self.gone(GONE_WITHIN).await,
            Err(error) => Err(error),
        }
    }

    /// kill -9 without waiting.
    ///
    /// # Errors
    /// When there is no process.
    pub fn kill_now(&self) -> Result<(), Error> {
        self.signal(Signal::KILL, "SIGKILL")
    }

    /// SIGTERM, and waits for the end.
    ///
    /// # Errors
    /// When there is no process, or it is still there after `within`.
    pub async fn terminate(&self, within: Duration) -> Result<Terminated, Error> {
        let from = Instant::now();
        self.signal(Signal::TERM, "SIGTERM")?;
        let status = self.gone(within).await?;
        Ok(Terminated { status, took: from.elapsed() })
    }

    /// SIGSTOP: the process holds its connections and says nothing.
    ///
    /// # Errors
    /// When there is no process.
    pub fn pause(&self) -> Result<(), Error> {
        self.signal(Signal::STOP, "SIGSTOP")?;
        self.set_paused(true);
        Ok(())
    }

    /// SIGCONT.
    ///
    /// # Errors
    /// When there is no process.
    pub fn resume(&self) -> Result<(), Error> {
        self.signal(Signal::CONT, "SIGCONT")?;
        self.set_paused(false);
        Ok(())
    }

    /// Waits until the process has ended.
    ///
    /// # Errors
    /// When there has been none, or it is still there after `within`.
    pub async fn gone(&self, within: Duration) -> Result<ExitStatus, Error> {
        let mut progress = self.progress()?;
        let ended = async {
            loop {
                if let Progress::Ended(status) = *progress.borrow_and_update() {
                    return Ok(status);
                }
                if progress.changed().await.is_err() {
                    return Err(self.ended_early("its output could not be read".to_owned()));
                }
            }
        };
        timeout(within, ended).await.unwrap_or_else(|_| Err(self.too_late("gone", within)))
    }

    fn signal(&self, signal: Signal, name: &'static str) -> Result<(), Error> {
        let stopped = || Error::WrongState { member: self.name.clone(), state: "stopped" };
        let child = self.with(|run| run.child.clone()).ok_or_else(stopped)?;
        let failed = |source| Error::Signal { member: self.name.clone(), signal: name, source };
        let mut child = child.lock().unwrap_or_else(PoisonError::into_inner);
        if child.try_wait().map_err(failed)?.is_some() {
            return Err(stopped());
        }
        let pid = Pid::from_raw(child.id() as i32).ok_or_else(stopped)?;
        signal_child(pid, signal).map_err(|errno| failed(errno.into()))
    }

    fn set_paused(&self, paused: bool) {
        if let Some(run) = self.run.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            run.paused = paused;
        }
    }

    fn progress(&self) -> Result<watch::Receiver<Progress>, Error> {
        self.with(|run| run.progress.clone())
            .ok_or_else(|| Error::WrongState { member: self.name.clone(), state: "not started" })
    }

    fn with<T>(&self, f: impl FnOnce(&Run) -> T) -> Option<T> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner).as_ref().map(f)
    }

    fn ended_early(&self, status: String) -> Error {
        Error::EndedEarly { member: self.name.clone(), status, log: self.log.clone(), tail: tail(&self.log) }
    }

    fn too_late(&self, wanted: &'static str, within: Duration) -> Error {
        Error::TooLate { member: self.name.clone(), wanted, within, log: self.log.clone(), tail: tail(&self.log) }
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        let run = self.run.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(run) = run.as_ref() else { return };
        let mut child = run.child.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(None) = child.try_wait() {
            // Waited for, so that nothing writes into a folder that is being removed. The guard has whatever fails here.
            let ended = child.kill().map(|()| self.guard.del(run.pid)).and_then(|()| child.wait());
            if let Err(error) = ended {
                tracing::warn!(member = self.name, %error, "a process could not be killed");
            }
        }
    }
}
