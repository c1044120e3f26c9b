//! `fairlead bench envelope`: a whole cluster at the size that Kubernetes publishes as its limit.
//!
//! It runs ours at a small size, upstream's control plane at that size, and ours at the full size. All use our fake nodes.

mod cluster;
mod load;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use fairlead_assembly::Component;
use fairlead_bench_common::command::{self, print, save};
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::program::{Program, fairlead_path};
use fairlead_bench_common::sandbox::Sandbox;

use self::cluster::COMPONENTS;
use self::table::{Run, Table};

/// Fills 5,000 fake nodes with 30 pods each, updates a tenth of the pods, and deletes them all.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The number of nodes, and of Deployments of 30 pods. The targets are meant for the default.
    #[arg(long, value_name = "N", default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(1..=20_000))]
    nodes: u16,
    /// The size of the runs that growth and ratios come from; 0 for none. Default: a tenth.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(..=2_000))]
    small_nodes: Option<u16>,
    /// The directory with kube-apiserver, kube-controller-manager and kube-scheduler. Without it, upstream is not measured.
    #[arg(long, value_name = "DIR")]
    kubernetes: Option<PathBuf>,
    /// Upstream's etcd. Default: the one on PATH.
    #[arg(long, value_name = "PATH", requires = "kubernetes")]
    etcd: Option<PathBuf>,
    /// The build of Fairlead to measure. Default: the running executable.
    #[arg(long, value_name = "PATH")]
    fairlead: Option<PathBuf>,
    /// The longest that one run may take.
    #[arg(long, value_name = "MINUTES", default_value_t = 60)]
    timeout: u16,
    /// Write the figures to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// Runs the benchmark, and prints its table as Markdown.
///
/// Exit status: 0 every run has finished, 1 one has not, 3 another error, 130 interrupted. A missed target is not a failure.
pub fn run(args: &Args) -> ExitCode {
    command::run("envelope", measure(args))
}

/// The programs in the order of [`COMPONENTS`].
fn programs(args: &Args, kubernetes: Option<&PathBuf>) -> Result<Vec<Program>> {
    let fairlead = fairlead_path(args.fairlead.as_deref())?;
    let plain = |path: PathBuf| std::path::absolute(&path).map(Program::plain).during(format_args!("resolve {path:?}"));
    let program = |component: Component| match (component, kubernetes) {
        (_, None) | (Component::NodeAgent, _) => Ok(Program::fairlead(&fairlead, component.command())),
        (Component::Store, _) => args.etcd.clone().map_or_else(|| Ok(Program::plain("etcd")), plain),
        (_, Some(directory)) => plain(directory.join(component.upstream())),
    };
    COMPONENTS.into_iter().map(program).collect()
}

async fn measure(args: &Args) -> Result<u8> {
    let (ours, theirs) = (programs(args, None)?, programs(args, args.kubernetes.as_ref())?);
    let mut table = Table::new(theirs.iter().map(Program::version).collect::<Result<_>>()?);
    let small = args.small_nodes.unwrap_or(args.nodes.div_ceil(10));
    let plan = [(&ours, small), (&theirs, if args.kubernetes.is_some() { small } else { 0 }), (&ours, args.nodes)];
    for (index, (programs, nodes)) in plan.into_iter().enumerate().filter(|(_, (_, nodes))| *nodes > 0) {
        save(args.json.as_deref(), &table, None, String::new())?;
        let (sandbox, mut run) = (Sandbox::new(false)?, Run { nodes: nodes.into(), ..Run::default() });
        eprintln!("{} with {nodes} nodes", table::SIDES[index]);
        let limit = Duration::from_secs(60 * u64::from(args.timeout));
        let result = sandbox.supervise(limit, Box::pin(load::measure(&sandbox, programs, &mut run))).await;
        table.runs[index] = Run { error: result.err().map(|error| error.to_string()), ..run };
    }
    print(&table.markdown())?;
    save(args.json.as_deref(), &table, None, String::new())?;
    Ok(table.runs.iter().any(|run| run.error.is_some()).into())
}
