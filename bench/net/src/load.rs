//! Puts the same load on our server and on a baseline, in turns, and compares their rates and CPU times.
//!
//! Our server runs in this process, which does nothing else meanwhile. The load generator and the baseline are child processes.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use fairlead_bench_common::usage::Process;
use fairlead_bench_report::Bound;
use rustix::time::{ClockId, clock_gettime};

use crate::Result;
use crate::report::{Row, median};

const ROUNDS: usize = 3;
pub(crate) const START_LIMIT: Duration = Duration::from_secs(120);

/// What a load generator reports, after its responses were checked.
#[derive(Debug, PartialEq)]
pub(crate) struct Load {
    pub(crate) responses: f64,
    pub(crate) per_second: f64,
}

/// The standard output and error of a program that must succeed.
pub(crate) async fn output(directory: &Path, program: &str, args: &[&str]) -> Result<String> {
    let mut command = tokio::process::Command::new(program);
    command.args(args).current_dir(directory).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| format!("cannot run {program}: {error}"))?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(format!("{program} failed: {}", text.trim()).into()) }
}

/// The number that follows `label`.
pub(crate) fn number_after(text: &str, label: &str) -> Option<f64> {
    text.split_once(label)?.1.split_whitespace().next()?.parse().ok()
}

fn own_cpu() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}

/// The rows for the median rate and the median CPU time per response. `ports` are ours and the baseline's.
pub(crate) async fn compare(
    figures: [&'static str; 2],
    target: Bound,
    (name, baseline): (&'static str, &Process),
    ports: [u16; 2],
    load: impl AsyncFn(u16) -> Result<Load>,
) -> Result<Vec<Row>> {
    let (mut rates, mut costs) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for side in (0..ROUNDS).flat_map(|round| [round % 2, 1 - round % 2]) {
        let cpu = || if side == 0 { own_cpu() } else { Ok(baseline.cpu()?.total()) };
        let (before, load) = (cpu()?, load(ports[side]).await?);
        costs[side].push((cpu()? - before).as_secs_f64() * 1e6 / load.responses);
        rates[side].push(load.per_second);
    }
    let (rates, costs) = (rates.map(median), costs.map(median));
    Ok(vec![
        Row::new(figures[0], rates[0], (name, rates[1]), target),
        Row::new(figures[1], costs[0], (name, costs[1]), None),
    ])
}
