//! The members' CPU time and heap during one step, from `/proc`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use fairlead_chaos_tests::traffic::cpu::status_bytes;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::target::Running;

/// The error of a process's CPU time, which is user and system time in ticks of 10 ms.
const TICKS_ERROR: Duration = Duration::from_millis(20);
/// Members are quiet when each has used less than a tenth of a core for this long.
const QUIET_WINDOW: Duration = Duration::from_millis(250);

/// CPU time of the members so far. The default is that of their start.
#[derive(Default)]
pub(super) struct Cpu {
    /// Exact, but a thread that exits takes its time with it.
    threads: BTreeMap<PathBuf, Duration>,
    /// Coarse, but complete.
    processes: Duration,
}

impl Cpu {
    pub(super) fn now(running: &Running) -> Result<Cpu, Error> {
        let mut threads = BTreeMap::new();
        for pid in running.pids() {
            let tasks = fs::read_dir(format!("/proc/{pid}/task")).map_err(Error::files("the threads of a member"))?;
            for path in tasks.flatten().map(|task| task.path().join("schedstat")) {
                let text = fs::read_to_string(&path).unwrap_or_default();
                if let Some(nanos) = text.split(' ').next().and_then(|nanos| nanos.parse().ok()) {
                    threads.insert(path, Duration::from_nanos(nanos));
                }
            }
        }
        Ok(Cpu { threads, processes: Duration::from_secs_f64(running.cpu_seconds()?.unwrap_or_default()) })
    }

    /// CPU time since then. Both sources give a lower bound, so this is the greater one.
    pub(super) fn elapsed(&self, running: &Running) -> Result<Duration, Error> {
        let now = Cpu::now(running)?;
        let before = |path| self.threads.get(path).copied().unwrap_or_default();
        let threads: Duration = now.threads.iter().map(|(path, used)| used.saturating_sub(before(path))).sum();
        Ok(threads.max(now.processes.saturating_sub(self.processes + TICKS_ERROR * running.pids().len() as u32)))
    }
}

/// Waits until the members have finished their background work, but no longer than six times `length`.
pub(super) async fn settle(running: &Running, length: Duration) -> Result<(), Error> {
    let (deadline, window) = (Instant::now() + length * 6, QUIET_WINDOW.min(length));
    while Instant::now() < deadline {
        let cpu = Cpu::now(running)?;
        sleep(window).await;
        if cpu.elapsed(running)? < window / 10 * running.pids().len() as u32 {
            break;
        }
    }
    Ok(())
}

/// Each member's `RssAnon` in bytes: resident memory without mapped files.
pub(super) fn heaps(pids: &[u32]) -> Result<Vec<u64>, Error> {
    let heap = |pid: &u32| status_bytes(*pid, "RssAnon");
    pids.iter().map(heap).collect::<io::Result<_>>().map_err(Error::files("the heap of a member"))
}
