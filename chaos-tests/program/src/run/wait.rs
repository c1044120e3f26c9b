//! Waiting, with a clock that the machine's load does not advance.
//!
//! Time counts only while the store responds promptly and no thread of a replica runs or waits for a CPU or a disk. A stall of
//! the suite itself counts as one tick. If the real time runs out first, the run is inconclusive: slow is not dead.

use std::time::{Duration, Instant};

use rustix::process::Pid;
use tokio::time::sleep;

use super::Run;
use crate::Error;
use crate::history::{BYTES_MAX, Event, RECORDS_MAX};
use crate::processes::{descendants, is_busy};
use crate::replica::Replica;
use crate::store::STORE_WITHIN;

/// A file and a process table cannot be subscribed to.
const TICK: Duration = Duration::from_millis(25);
const TICKS_PER_SAMPLE: u32 = 8;
/// The real time that a wait may take, as a multiple of its idle time.
const SLOWDOWN_MAX: u32 = 5;

enum Waited {
    Done,
    Idle,
    Busy,
}

impl Run<'_> {
    /// How long the program may be idle before it has to show progress.
    pub(super) fn limit(&self) -> Duration {
        self.settings.recovery_timeout + self.ttl
    }

    /// Adds what has happened to the history.
    pub(super) fn poll(&mut self) -> Result<(), Error> {
        while !self.history.is_full()
            && let Some((at, changes)) = self.store.poll()?
        {
            for change in changes {
                self.history.push(at.saturating_duration_since(self.began), Event::Change(change));
            }
        }
        if self.history.is_full() {
            let limits = format!("{RECORDS_MAX} lines and changes, or {} MiB of keys", BYTES_MAX >> 20);
            return Err(Error::Inconclusive(format!("the run has more than {limits}; let the program act less often")));
        }
        for replica in &mut self.replicas {
            for event in replica.poll(self.settings)? {
                self.history.push(self.began.elapsed(), event);
            }
        }
        self.check_starts()
    }

    fn is_idle(&self) -> bool {
        let keepers: Vec<Pid> = self.replicas.iter().filter_map(Replica::pid).collect();
        !self.store.is_slow() && !keepers.iter().copied().chain(descendants(&keepers)).any(is_busy)
    }

    async fn watch(
        &mut self,
        idle: Duration,
        real: Duration,
        is_done: &dyn Fn(&Run<'_>) -> bool,
    ) -> Result<Waited, Error> {
        let (began, mut counted, mut ticks) = (Instant::now(), Duration::ZERO, 0_u32);
        loop {
            self.poll()?;
            if is_done(self) {
                return Ok(Waited::Done);
            } else if counted >= idle {
                return Ok(Waited::Idle);
            } else if began.elapsed() >= real {
                return Ok(Waited::Busy);
            }
            sleep(TICK).await;
            ticks += 1;
            if ticks.is_multiple_of(TICKS_PER_SAMPLE) && self.is_idle() {
                counted += TICK * TICKS_PER_SAMPLE;
            }
        }
    }

    /// Whether the condition came true before the program had been idle for that long.
    pub(super) async fn wait(&mut self, idle: Duration, is_done: impl Fn(&Run<'_>) -> bool) -> Result<bool, Error> {
        let real = (idle * SLOWDOWN_MAX).max(STORE_WITHIN);
        match self.watch(idle, real, &is_done).await? {
            Waited::Done => Ok(true),
            Waited::Idle => Ok(false),
            Waited::Busy => Err(Error::Inconclusive(format!(
                "a step took over {} s, in which a replica was busy or the store was slow; the machine is overloaded, or the \
                 program spins",
                real.as_secs()
            ))),
        }
    }

    /// Like [`Self::wait`], for a condition that a correct program need not meet.
    pub(super) async fn allow(&mut self, idle: Duration, is_done: impl Fn(&Run<'_>) -> bool) -> Result<bool, Error> {
        Ok(matches!(self.watch(idle, idle * SLOWDOWN_MAX, &is_done).await?, Waited::Done))
    }

    /// Lets the program run. No verdict depends on how long.
    pub(super) async fn linger(&mut self, idle: Duration) -> Result<(), Error> {
        self.watch(idle, idle * 2, &|_| false).await.map(drop)
    }

    /// Waits until the history has every line and change up to now. Returns the store's revision.
    pub(super) async fn catch_up(&mut self) -> Result<i64, Error> {
        self.poll()?;
        let revision = self.store.revision().await?;
        match self.watch(Duration::MAX, STORE_WITHIN, &|run| run.history.revision >= revision).await? {
            Waited::Done => Ok(revision),
            _ => Err(Error::Inconclusive(format!("the suite's watch did not reach revision {revision}"))),
        }
    }
}
