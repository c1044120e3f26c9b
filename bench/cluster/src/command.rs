//! The command line, and the run from the first sample to the files of the report.

use std::path::PathBuf;
use std::process::ExitCode;

use fairlead_bench_common::command::{self, FAILED, PRECONDITION, print, until_interrupted};
use fairlead_bench_common::error::{Error, Result};

use crate::programs::{Programs, Side};
use crate::report::{Measured, Report};
use crate::text;
use crate::workload::{self, Workload};

const INVALID: u8 = 1;
const USAGE: u8 = 2;

/// Measures the scheduler, the controllers, the node agent and `fairlead dev` beside upstream's programs.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The directory with kube-apiserver, kube-controller-manager, kube-scheduler and kubelet.
    #[arg(long, value_name = "DIR")]
    pub(crate) kubernetes: PathBuf,
    /// Only the workloads whose names begin so: schedule-plain, schedule-spread, schedule-anti-affinity, deployment, pod-start,
    /// idle, start. The last three need root.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Multiplies the numbers of pods and nodes, and the idle time. The targets are meant for 1.
    #[arg(long, value_name = "FRACTION", default_value_t = 1.0, value_parser = scale)]
    scale: f64,
    /// How often each workload is measured on each side.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    repetitions: u16,
    /// Write every sample and the table to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the table as Markdown to this file.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// The build of Fairlead to measure. Default: the running executable.
    #[arg(long, value_name = "PATH")]
    pub(crate) fairlead: Option<PathBuf>,
    /// Another build of Fairlead as the store and apiserver under both sides.
    #[arg(long, value_name = "PATH")]
    pub(crate) server: Option<PathBuf>,
    /// A program with kube-scheduler's flags, in place of ours. A file whose name begins with "fairlead" gets the role first.
    #[arg(long, value_name = "PATH")]
    pub(crate) scheduler: Option<PathBuf>,
    /// A program with kube-controller-manager's flags, in place of ours.
    #[arg(long, value_name = "PATH")]
    pub(crate) controllers: Option<PathBuf>,
    /// A program with the kubelet's flags and the embedded runtime, in place of our node agent.
    #[arg(long, value_name = "PATH")]
    pub(crate) nodeagent: Option<PathBuf>,
    /// The etcd of upstream's one-node cluster. Default: the one on PATH.
    #[arg(long, value_name = "PATH")]
    pub(crate) etcd: Option<PathBuf>,
}

fn scale(text: &str) -> std::result::Result<f64, String> {
    text.parse().ok().filter(|scale| (0.01..=1.0).contains(scale)).ok_or_else(|| "a number from 0.01 to 1".to_owned())
}

/// Runs the benchmark on the calling thread, and prints each workload as it finishes.
///
/// Exit status: 0 all samples are valid, 1 a sample is invalid, 2 the command line is wrong, 3 the run failed, 4 a program or root
/// is missing, 130 interrupted. A missed target is a result, not a failure.
pub fn run(args: &Args) -> ExitCode {
    command::exit_code("cluster", prepare_and_measure(args))
}

fn prepare_and_measure(args: &Args) -> std::result::Result<u8, (u8, Error)> {
    let workloads = workload::select(&args.only).map_err(|error| (USAGE, error))?;
    let programs = Programs::new(args).map_err(|error| (PRECONDITION, error))?;
    let versions = programs.check(&workloads).map_err(|error| (PRECONDITION, error))?;
    let mut report = Report::new(versions, args.scale, args.repetitions);
    until_interrupted(measure(args, &workloads, &programs, &mut report)).map_err(|error| (FAILED, error))
}

async fn measure(args: &Args, workloads: &[Workload], programs: &Programs, report: &mut Report) -> Result<u8> {
    // A path that cannot be written fails at once, not after minutes.
    save(args, report)?;
    print(&text::heading(report))?;
    for &workload in workloads {
        let mut samples = [Vec::new(), Vec::new()];
        for repetition in 0..args.repetitions {
            let mut sides = [Side::Fairlead, Side::Upstream];
            sides.rotate_left(usize::from(repetition % 2));
            for side in sides {
                samples[side as usize].push(workload.sample(programs, side, args.scale).await);
            }
        }
        let measured = Measured::new(workload, args.scale, samples);
        print(&text::workload(&measured))?;
        report.measured.push(measured);
        save(args, report)?;
    }
    print(&text::tally(report))?;
    Ok(if report.measured.iter().all(Measured::is_valid) { 0 } else { INVALID })
}

/// Writes what has been measured so far, so that an interrupted run keeps it.
fn save(args: &Args, report: &Report) -> Result<()> {
    command::save(args.json.as_deref(), report, args.markdown.as_deref(), text::markdown(report))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scale_is_a_fraction() {
        assert_eq!(scale("0.1"), Ok(0.1));
        for wrong in ["0", "-1", "1.5", "NaN", "x"] {
            scale(wrong).unwrap_err();
        }
    }
}
