//! One process of the control plane. Every start, signal and exit is recorded.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Seek as _, SeekFrom};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_chaos_tests::cluster::process::{self, Port, State, Supervised};
use fairlead_chaos_tests::traffic::cpu::status_field;
use fairlead_plane_history::{Memory, Process, ProcessInfo, ProcessStep};

use super::Recorder;
use crate::Error;
use crate::error::During as _;
use crate::target::{Kind, Program};

/// Upstream's apiserver waits up to a minute for its connections to close.
const TERMINATE_WITHIN: Duration = Duration::from_secs(75);
const PANIC_MARKS: [&str; 3] = ["panicked at", "panic: ", "fatal error: "];
const PANIC_CHARS_MAX: usize = 500;

/// A process that can be stopped and started again.
pub struct Component {
    pub(super) process: Supervised,
    pub(super) program: Program,
    pub(super) flags: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) info: ProcessInfo,
    pub(super) recorder: Recorder,
    pub(super) life: Mutex<Life>,
    /// Of an apiserver.
    pub(super) port: Option<Port>,
    pub(crate) kind: Kind,
}

/// What is known of the current process.
#[derive(Default)]
pub(super) struct Life {
    /// It was started, and its exit has not been recorded.
    is_started: bool,
    /// It was not told to stop.
    should_run: bool,
    /// Where its output starts in the log.
    log_offset: u64,
}

impl Component {
    /// Its name, which is also its name as a client.
    pub fn name(&self) -> &str {
        self.process.name()
    }

    /// Its process.
    pub fn process(&self) -> &Supervised {
        &self.process
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.port.as_ref().map(|port| port.address().into())
    }

    fn life(&self) -> MutexGuard<'_, Life> {
        self.life.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record(&self, step: ProcessStep) {
        self.recorder.record(Process { name: self.name().to_owned(), step });
    }

    /// Starts it unless it runs.
    pub(super) fn spawn(&self, store: &process::Cluster) -> Result<(), Error> {
        let mut life = self.life();
        life.should_run = true;
        self.respawn(&mut life, store).map(drop)
    }

    /// Starts it again if it has exited without being told to, and returns whether it had.
    pub(super) fn supervise(&self, store: &process::Cluster) -> Result<bool, Error> {
        let mut life = self.life();
        if life.should_run { self.respawn(&mut life, store) } else { Ok(false) }
    }

    fn respawn(&self, life: &mut Life, store: &process::Cluster) -> Result<bool, Error> {
        if self.process.state() != State::Stopped {
            return Ok(false);
        }
        self.record_exit(life);
        life.log_offset = self.process.log_path().metadata().map_or(0, |log| log.len());
        let mut command = self.program.command();
        command.args(&self.flags).envs(self.env.iter().map(|(name, value)| (name, value)));
        self.record(ProcessStep::Start(Box::new(self.info.clone())));
        self.process.spawn(command, Some(store.roster())).during(format_args!("start {}", self.name()))?;
        life.is_started = true;
        Ok(true)
    }

    fn record_exit(&self, life: &mut Life) {
        if let Some(status) = self.process.exit_status().filter(|_| life.is_started) {
            life.is_started = false;
            self.record(ProcessStep::Exit {
                code: status.code(),
                panic: find_panic(self.process.log_path(), life.log_offset),
            });
        }
    }

    /// Records that it is about to be stopped, and returns whether there is a process to stop.
    fn announce(&self, step: ProcessStep) -> bool {
        let mut life = self.life();
        life.should_run = false;
        self.record_exit(&mut life);
        if life.is_started {
            self.record(step);
        }
        life.is_started
    }

    /// Sends SIGKILL, and waits for the exit.
    ///
    /// # Errors
    /// If it cannot be signalled.
    pub async fn kill(&self) -> Result<(), Error> {
        if self.announce(ProcessStep::Kill) {
            self.process.kill().await.during(format_args!("kill {}", self.name()))?;
            self.record_exit(&mut self.life());
        }
        Ok(())
    }

    /// Sends SIGTERM, and waits for the exit.
    ///
    /// # Errors
    /// If it cannot be signalled, or does not exit.
    pub async fn terminate(&self) -> Result<(), Error> {
        if self.announce(ProcessStep::Terminate) {
            match self.process.terminate(TERMINATE_WITHIN).await {
                Ok(_) | Err(process::Error::WrongState { .. }) => self.record_exit(&mut self.life()),
                Err(error) => return Err(error).during(format_args!("stop {}", self.name())),
            }
        }
        Ok(())
    }

    pub(crate) fn pause(&self) -> Result<(), Error> {
        self.record(ProcessStep::Pause);
        self.process.pause().during(format_args!("pause {}", self.name()))
    }

    pub(crate) fn resume(&self) -> Result<(), Error> {
        if self.process.state() == State::Paused {
            self.process.resume().during(format_args!("resume {}", self.name()))?;
            self.record(ProcessStep::Resume);
        }
        Ok(())
    }

    /// A field of `/proc/PID/status`.
    pub(crate) fn status(&self, field: &str) -> Option<String> {
        status_field(self.process.pid().filter(|_| self.process.state() != State::Stopped)?, field).ok()
    }

    pub(super) fn sample_memory(&self) {
        if let Some(kib) = self.status("VmRSS").and_then(|size| size.strip_suffix(" kB")?.parse::<u64>().ok()) {
            self.recorder.record(Memory { name: self.name().to_owned(), bytes: kib << 10 });
        }
    }

    /// The last lines of its log.
    pub(super) fn log_tail(&self) -> String {
        let log = String::from_utf8_lossy(&std::fs::read(self.process.log_path()).unwrap_or_default()).into_owned();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(8)..].iter().map(|line| format!("\n  {line:.300}")).collect()
    }
}

/// The first line of a log, from an offset on, that reports a panic.
pub(crate) fn find_panic(log: &Path, offset: u64) -> Option<String> {
    let mut log = File::open(log).ok()?;
    log.seek(SeekFrom::Start(offset)).ok()?;
    let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
    let mut lines = lines.map(|line| String::from_utf8_lossy(&line).into_owned());
    let line = lines.find(|line| PANIC_MARKS.iter().any(|mark| line.contains(mark)))?;
    Some(line.chars().take(PANIC_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_of_an_earlier_life_is_not_found_again() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let first_life = "starting\nthread 'main' panicked at main.rs:1\n";
        std::fs::write(log.path(), format!("{first_life}starting\n")).unwrap();
        assert_eq!(find_panic(log.path(), 0).unwrap(), "thread 'main' panicked at main.rs:1");
        assert_eq!(find_panic(log.path(), first_life.len() as u64), None);
    }
}
