//! CPU time and memory of a process, from `/proc`.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::Pid;

use crate::error::{During as _, Error, Result};

/// A process is quiet when it uses less than [`QUIET_CPU`] in [`QUIET_WINDOW`].
const QUIET_WINDOW: Duration = Duration::from_millis(300);
const QUIET_CPU: Duration = Duration::from_millis(10);
const QUIET_ATTEMPTS: usize = 50;
/// A process is idle when it has no child and uses at most one tick of CPU in this time.
const IDLE_WINDOW: Duration = Duration::from_millis(500);
const IDLE_ATTEMPTS: usize = 1_200;
/// User and system time are each rounded down to a tick.
const ROUNDING_TICKS: u64 = 2;

/// A process's directory in `/proc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process(PathBuf);

/// The CPU time of a process at one moment. The default is its start.
#[derive(Debug, Default)]
pub struct Cpu {
    /// Of all threads, including those that have exited.
    ticks: u64,
    /// Of the children that it has waited for.
    children_ticks: u64,
    /// Of each live thread. Ticks are too coarse for an idle process.
    thread_nanos: HashMap<OsString, u64>,
}

fn time(ticks: u64) -> Duration {
    Duration::from_nanos(ticks * (1_000_000_000 / rustix::param::clock_ticks_per_second()))
}

impl Cpu {
    /// The time since the start in whole ticks, with that of the children that the process has waited for.
    pub fn total(&self) -> Duration {
        time(self.ticks + self.children_ticks)
    }

    /// Ticks are rounded and exited threads are missing from the exact times, so this is the greater of two lower bounds.
    pub fn since(&self, earlier: &Cpu) -> Duration {
        let spent = |(id, nanos): (&OsString, &u64)| nanos.saturating_sub(*earlier.thread_nanos.get(id).unwrap_or(&0));
        let threads = Duration::from_nanos(self.thread_nanos.iter().map(spent).sum());
        let rounding = if self.thread_nanos.is_empty() { 0 } else { ROUNDING_TICKS };
        let own = threads.max(time(self.ticks.saturating_sub(earlier.ticks + rounding)));
        own + time(self.children_ticks.saturating_sub(earlier.children_ticks))
    }
}

impl Process {
    pub(crate) fn at(directory: PathBuf) -> Process {
        Process(directory)
    }

    /// Its ID in the PID namespace of its `/proc`. `None` once its parent has waited for it.
    pub(crate) fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.0.file_name()?.to_str()?.parse().ok()?).filter(|_| self.0.exists())
    }

    fn read(&self, file: &str) -> Result<String> {
        let path = self.0.join(file);
        fs::read_to_string(&path).during(format_args!("read {}", path.display()))
    }

    fn malformed(&self, file: &str) -> Error {
        Error::new(format!("cannot parse {}", self.0.join(file).display()))
    }

    /// Whether the process exists and is not a zombie.
    pub fn is_running(&self) -> bool {
        self.read("stat").is_ok_and(|stat| stat_fields(&stat).next().is_some_and(|state| state != "Z"))
    }

    /// The command line, with the program first.
    pub fn arguments(&self) -> Result<Vec<String>> {
        Ok(self.read("cmdline")?.split_terminator('\0').map(str::to_owned).collect())
    }

    /// The CPU time so far.
    pub fn cpu(&self) -> Result<Cpu> {
        let (ticks, children_ticks) = parse_ticks(&self.read("stat")?).ok_or_else(|| self.malformed("stat"))?;
        let thread = |entry: fs::DirEntry| {
            let text = fs::read_to_string(entry.path().join("schedstat")).ok()?;
            Some((entry.file_name(), text.split(' ').next()?.parse().ok().filter(|nanos| *nanos > 0)?))
        };
        let threads = fs::read_dir(self.0.join("task")).during("list threads")?;
        Ok(Cpu { ticks, children_ticks, thread_nanos: threads.flatten().filter_map(thread).collect() })
    }

    /// The CPU time once work in the background, such as writing events, has finished. A process that stays busy is read after
    /// 15 seconds.
    pub async fn cpu_when_quiet(&self) -> Result<Cpu> {
        let mut last = self.cpu()?;
        for _ in 0..QUIET_ATTEMPTS {
            tokio::time::sleep(QUIET_WINDOW).await;
            let earlier = std::mem::replace(&mut last, self.cpu()?);
            if last.since(&earlier) < QUIET_CPU {
                break;
            }
        }
        Ok(last)
    }

    /// Like [`Self::cpu_when_quiet`], for a process that does its work in children. Fails if it is still busy after ten minutes.
    pub async fn cpu_when_idle(&self) -> Result<Cpu> {
        for _ in 0..IDLE_ATTEMPTS {
            let before = self.cpu()?.total();
            tokio::time::sleep(IDLE_WINDOW).await;
            let (has_child, cpu) = (self.has_child()?, self.cpu()?);
            if !has_child && cpu.total() <= before + time(1) {
                return Ok(cpu);
            }
        }
        Err(Error::new(format!("the process at {} does not become idle", self.0.display())))
    }

    fn has_child(&self) -> Result<bool> {
        let id = self.0.file_name().and_then(|name| name.to_str());
        let entries = fs::read_dir(self.0.join("..")).during("list processes")?.flatten();
        Ok(entries
            .filter_map(|entry| Process(entry.path()).read("stat").ok())
            .any(|stat| stat_fields(&stat).nth(1) == id))
    }

    /// Resident memory. Unlike the proportional size, it does not shrink when the store runs from the same executable.
    pub fn rss_mib(&self) -> Result<f64> {
        self.memory("Rss:")
    }

    /// The most resident memory that the process has had.
    pub fn peak_rss_mib(&self) -> Result<f64> {
        parse_mib(&self.read("status")?, "VmHWM:").ok_or_else(|| self.malformed("status"))
    }

    /// Proportional memory, which can be summed over processes.
    pub fn pss_mib(&self) -> Result<f64> {
        self.memory("Pss:")
    }

    fn memory(&self, key: &str) -> Result<f64> {
        parse_mib(&self.read("smaps_rollup")?, key).ok_or_else(|| self.malformed("smaps_rollup"))
    }
}

/// The fields after the command name, which may contain anything.
fn stat_fields(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace()
}

/// `utime + stime` and `cutime + cstime`, fields 14 to 17 in proc_pid_stat(5).
fn parse_ticks(stat: &str) -> Option<(u64, u64)> {
    let mut fields = stat_fields(stat).skip(11);
    let mut next = || fields.next()?.parse::<u64>().ok();
    Some((next()? + next()?, next()? + next()?))
}

fn parse_mib(rollup: &str, key: &str) -> Option<f64> {
    let value = rollup.lines().find_map(|line| line.strip_prefix(key))?;
    Some(value.trim().strip_suffix(" kB")?.parse::<f64>().ok()? / 1024.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::program::Program;
    use crate::sandbox::{Sandbox, Stop};

    fn cpu(ticks: u64, children_ticks: u64, threads: &[(&str, u64)]) -> Cpu {
        let thread_nanos = threads.iter().map(|(id, millis)| (OsString::from(id), millis * 1_000_000)).collect();
        Cpu { ticks, children_ticks, thread_nanos }
    }

    #[test]
    fn ticks_are_found_after_any_command_name() {
        assert_eq!(parse_ticks("7 (a) S 1 (b) S 1 7 7 0 -1 4194560 10 0 0 0 30 12 5 1 20 0 3"), Some((42, 6)));
        assert_eq!(parse_ticks("7 (a) S 1"), None);
    }

    #[test]
    fn memory_is_found_by_its_exact_key() {
        let rollup = "Rss:    4096 kB\nPss_Dirty: 512 kB\nPss:   1536 kB\n";
        assert_eq!((parse_mib(rollup, "Rss:"), parse_mib(rollup, "Pss:")), (Some(4.0), Some(1.5)));
        assert_eq!(parse_mib("", "Pss:"), None);
    }

    #[test]
    fn cpu_time_is_exact_for_live_threads_and_includes_exited_ones() {
        let earlier = cpu(100, 0, &[("1", 600), ("2", 409)]);
        let millis = |later: Cpu| later.since(&earlier).as_millis();
        assert_eq!(millis(cpu(101, 0, &[("1", 603), ("2", 410)])), 4);
        assert_eq!(millis(cpu(101, 0, &[("1", 603), ("3", 2)])), 5, "an idle thread has exited");
        assert_eq!(millis(cpu(150, 0, &[("1", 603)])), 480, "a busy thread has exited");
        assert_eq!(millis(cpu(100, 7, &[("1", 600), ("2", 409)])), 70, "a child has run");
        assert_eq!(millis(cpu(101, 0, &[])), 10, "the kernel has no schedstat");
    }

    #[test]
    fn this_process_can_be_read() {
        let process = Process::at("/proc/self".into());
        assert!(process.is_running());
        assert!(process.pss_mib().unwrap() > 0.0);
        process.cpu().unwrap();
    }

    #[tokio::test]
    async fn cpu_includes_a_child_that_is_still_running() {
        let sandbox = Sandbox::new(false).unwrap();
        let script = "(ulimit -t 1; while :; do :; done); exec sleep 600";
        let process = sandbox.start("shell", &Program::plain("sh"), &["-c", script], Stop::Kill).unwrap();
        assert!(process.cpu_when_idle().await.unwrap().total() > Duration::from_millis(500));
    }
}
