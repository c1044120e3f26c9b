//! The command line, and the run of the selected workloads.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::ValueEnum as _;
use fairlead_bench_common::command::{self, FAILED, PRECONDITION, print};
use fairlead_bench_common::error::Result;
use fairlead_errors::chain;

use crate::bench::Bench;
use crate::report::{Measured, Report};
use crate::{dns, ingress, services};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Workload {
    Services,
    Dns,
    Ingress,
}

impl Workload {
    async fn measure(self, bench: &Bench<'_>) -> crate::Result<Measured> {
        match self {
            Workload::Services => services::measure(bench).await,
            Workload::Dns => dns::measure(bench).await,
            Workload::Ingress => ingress::measure(bench).await,
        }
    }
}

/// Measures the node's network components beside their usual counterparts. Needs root.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Run only these workloads.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<Workload>,
    /// The directory with kube-proxy. Default: it is on PATH.
    #[arg(long, value_name = "DIR")]
    pub(crate) kubernetes: Option<PathBuf>,
    /// The number of Services. The targets are meant for 10000.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(10..=50_000))]
    pub(crate) services: u32,
    /// The number of endpoints of each Service.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=50))]
    pub(crate) endpoints: u32,
    /// How many changes of one endpoint are measured.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) changes: u32,
    /// How long each of the three rounds of load on a DNS server or an ingress proxy lasts.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=600))]
    pub(crate) seconds: u32,
    /// Write the results as JSON to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the results as Markdown to this file.
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// The build of Fairlead whose Service proxy is measured. Default: the running executable.
    #[arg(long, value_name = "PATH")]
    pub(crate) fairlead: Option<PathBuf>,
    /// The build of Fairlead for the store and the apiserver. Default: the running executable.
    #[arg(long, value_name = "PATH")]
    pub(crate) server: Option<PathBuf>,
}

/// Runs the benchmark, and prints each workload as it finishes. It moves the calling thread into a network namespace.
///
/// Exit status: 0 everything was measured, 3 a workload failed, 4 it is not run as root, 130 interrupted. A missed target is a
/// result, not a failure.
pub fn run(args: &Args) -> ExitCode {
    if !rustix::process::geteuid().is_root() {
        eprintln!("fairlead bench net: it needs root, to create network namespaces");
        return ExitCode::from(PRECONDITION);
    }
    command::run("net", measure(args))
}

async fn measure(args: &Args) -> Result<u8> {
    let (mut report, mut status) = (Report::new(), 0);
    // A path that cannot be written fails at once, not after minutes.
    save(args, &report)?;
    print(&report.machine)?;
    for workload in Workload::value_variants().iter().filter(|each| args.only.is_empty() || args.only.contains(each)) {
        match workload.measure(&Bench::start(args).await?).await {
            Ok(measured) => {
                print(&format!("\n{}", measured.markdown().trim_end()))?;
                report.workloads.push(measured);
                save(args, &report)?;
            }
            Err(error) => {
                eprintln!("fairlead bench net: the workload {workload:?} failed: {}", chain(&*error));
                status = FAILED;
            }
        }
    }
    Ok(status)
}

fn save(args: &Args, report: &Report) -> Result<()> {
    command::save(args.json.as_deref(), report, args.markdown.as_deref(), report.markdown())
}
