//! The work of each member for one operation, counted by callgrind: a measure that the machine's noise does not move.
//!
//! Callgrind counts instructions in user space only, and slows a member some fifty times. So the timers are slowed too, and the
//! operations for each sync and the latencies stand beside the counts: a longer wait for a batch lowers the first and raises the others.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_bench_report::text::{aligned, number};
use fairlead_chaos_tests::cluster::process::{Cluster, Config};
use serde::Serialize;
use tokio::process::Command;

use crate::Error;
use crate::sample::{Figure, Sample};
use crate::target::{Running, Target};
use crate::workload::{Settings, Workload};

const CALLGRIND: [&str; 6] =
    ["valgrind", "--quiet", "--tool=callgrind", "--instr-atstart=no", "--collect-systime=yes", "--demangle=no"];
/// Without the last two, a fifth of the instructions would go into warnings of slow requests.
const SLOW_TIMERS: [&str; 4] = [
    "--heartbeat-interval=1000",
    "--election-timeout=10000",
    "--warning-apply-duration=1m",
    "--warning-unary-request-duration=1m",
];
const READY_WITHIN: Duration = Duration::from_secs(180);
/// Part of the mangled name of the function with which tokio polls a task.
const POLL: &str = "7runtime4task3raw4poll";

/// Only under valgrind is this a system call.
const READ_CLOCK: &str = "clock_gettime@";

/// What one member has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Work {
    instructions: u64,
    system_calls: u64,
    task_polls: u64,
}

impl Work {
    /// Reads one of callgrind's dumps. Its line `totals` also has the system calls from before the start.
    fn read(dump: &str) -> Option<Work> {
        let mut totals =
            dump.lines().find_map(|line| line.strip_prefix("summary: "))?.split(' ').map(str::parse::<u64>);
        let (instructions, system_calls) = (totals.next()?.ok()?, totals.next().unwrap_or(Ok(0)).ok()?);
        let system_calls = system_calls.saturating_sub(calls(dump, READ_CLOCK)?);
        Some(Work { instructions, system_calls, task_polls: calls(dump, POLL)? })
    }
}

/// The calls of all functions whose names contain `part`. A dump names a function once, and later only numbers it.
fn calls(dump: &str, part: &str) -> Option<u64> {
    let (mut wanted, mut is_called, mut sum) = (HashSet::new(), false, 0);
    for line in dump.lines() {
        if let Some(function) = line.strip_prefix("fn=").or_else(|| line.strip_prefix("cfn=")) {
            let (id, name) = function.split_once(' ').unwrap_or((function, ""));
            if name.contains(part) {
                wanted.insert(id);
            }
            is_called = wanted.contains(id);
        } else if let Some(calls) = line.strip_prefix("calls=").filter(|_| is_called) {
            sum += calls.split(' ').next()?.parse::<u64>().ok()?;
        }
    }
    Some(sum)
}

/// Switches the counting in members that run under callgrind.
pub(crate) struct Meter {
    dumps: PathBuf,
}

impl Meter {
    pub(crate) async fn start(&self, pids: &[u32]) -> Result<(), Error> {
        for pid in pids {
            command(*pid, &["zero"]).await?;
        }
        Ok(())
    }

    /// What each process has done since [`Meter::start`].
    pub(crate) async fn stop(&self, pids: &[u32]) -> Result<Vec<Work>, Error> {
        let mut all = Vec::new();
        for pid in pids {
            command(*pid, &["dump"]).await?;
            let path = self.dumps.join(format!("callgrind.{pid}.1"));
            let dump = tokio::fs::read_to_string(&path).await.map_err(Error::files("callgrind's dump"))?;
            all.push(Work::read(&dump).ok_or_else(|| Error::Unable(format!("{} has no summary", path.display())))?);
        }
        Ok(all)
    }
}

async fn command(pid: u32, words: &[&str]) -> Result<(), Error> {
    let mut vgdb = Command::new("vgdb");
    // Otherwise it interrupts an idle member with ptrace, which many machines forbid.
    let output = vgdb.args([&format!("--pid={pid}"), "--max-invoke-ms=0"]).args(words).output().await;
    let output = output.map_err(|error| Error::Unable(format!("cannot run vgdb, of the package valgrind: {error}")))?;
    if output.status.success() {
        return Ok(());
    }
    Err(Error::Unable(format!("vgdb {} failed: {}", words.join(" "), String::from_utf8_lossy(&output.stderr).trim())))
}

/// Runs `workload` on new members of `target`, and returns the table of their work. The dumps stay in the directory `dumps`.
pub(crate) async fn run(
    target: &Target,
    workload: &Workload,
    settings: &Settings,
    dumps: &Path,
) -> Result<String, Error> {
    let (Target::Program(candidate), true) = (target, workload.is_closed_loop()) else {
        return Err(Error::Unable(
            "--meter needs a store's program, and workloads of puts, gets, Txns or ranges".to_owned(),
        ));
    };
    let mut output = OsString::from("--callgrind-out-file=");
    output.push(dumps.join("callgrind.%p"));
    let config = Config {
        members: settings.members,
        wrapper: CALLGRIND.into_iter().map(OsString::from).chain([output]).collect(),
        args: SLOW_TIMERS.map(str::to_owned).into(),
        direct_peers: true,
        ready_within: READY_WITHIN,
        ..Config::new(candidate.program.clone())
    };
    let mut running = Running::of(Cluster::start(config).await?);
    running.arrange().await?;
    // The first run writes the keys that the workload needs. In the second, callgrind translates the code anew.
    workload.measure(&running, settings).await?;
    for pid in running.pids() {
        command(pid, &["instrumentation", "on"]).await?;
    }
    workload.measure(&running, settings).await?;
    running.meter = Some(Meter { dumps: dumps.to_owned() });
    let (sample, pids) = (workload.measure(&running, settings).await?, running.pids_in_order()?);
    running.end().await?;
    match sample.invalid {
        Some(why) => Err(Error::Unable(format!("{} on {}: {why}", workload.name, target.name()))),
        None => Ok(format!("{} on {}: {}\n{}", workload.name, target.name(), summary(&sample), table(&sample, &pids))),
    }
}

fn summary(sample: &Sample) -> String {
    let figure = |figure| sample.figures.get(&figure).copied();
    let batches =
        figure(Figure::Syncs).map(|syncs| format!(", {} for each sync", number(sample.work.len() as f64 / syncs)));
    let [p50, p99] = [Figure::P50, Figure::P99].map(|it| figure(it).map_or_else(String::new, number));
    format!("{} operations{}, p50 {p50} ms, p99 {p99} ms", sample.operations, batches.unwrap_or_default())
}

fn table(sample: &Sample, pids: &[u32]) -> String {
    let row = |name: String, members: &[Work]| {
        let each =
            |count: fn(&Work) -> u64| number(members.iter().map(count).sum::<u64>() as f64 / sample.operations as f64);
        vec![name, each(|it| it.instructions), each(|it| it.system_calls), each(|it| it.task_polls)]
    };
    let mut lines = vec![["for one operation", "instructions", "system calls", "task polls"].map(str::to_owned).into()];
    for (at, (pid, work)) in pids.iter().zip(&sample.work).enumerate() {
        lines.push(row(format!("{}, pid {pid}", if at == 0 { "leader" } else { "follower" }), &[*work]));
    }
    lines.push(row("all members".to_owned(), &sample.work));
    aligned(&lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_gives_its_totals_and_the_calls_of_every_poll_function() {
        let dump = "events: Ir sysCount sysTime\nsummary: 1200 34 5\nfn=(1) run\ncfn=(2) _RINvNtNtNt5tokio7runtime4task3raw4pollA\ncalls=3 0\n0 90\n\
                    cfn=(3) other\ncalls=100 0\n0 5\nfn=(4) _RINvNtNtNt5tokio7runtime4task3raw4pollB\ncfn=(3)\ncalls=50 0\n0 1\n\
                    fn=(5) main\ncfn=(4)\ncalls=2 0\n0 7\ncfn=(2)\ncalls=1 0\n0 7\n\
                    cfn=(6) clock_gettime@@GLIBC_2.17\ncalls=30 0\n0 9\ntotals: 1201 99 9\n";
        assert_eq!(Work::read(dump), Some(Work { instructions: 1200, system_calls: 4, task_polls: 6 }));
        assert_eq!(Work::read("events: Ir\nfn=(1) run\n"), None, "a dump that was cut short");
    }
}
