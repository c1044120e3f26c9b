//! Carries out a plan: setup, faults, convergence, and the checks of both histories.

use std::path::PathBuf;
use std::time::Duration;

use fairlead_chaos_tests::history::Phase as StorePhase;
use fairlead_chaos_tests::run::Verdict;
use fairlead_plane_history::Event;
use fairlead_plane_workload::Workload;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::During as _;
use crate::fault::Nemesis;
use crate::testbed::{converge, run_waves, start_workloads};
use crate::{Cluster, Error, Options, Plan, Ran, Target, write_report};

/// Where the runs of one command keep their files.
#[derive(Clone, Debug, Default)]
pub struct Places {
    /// The directory of histories and reports.
    pub out: PathBuf,
    /// The directory of the undo ledgers.
    pub ledgers: PathBuf,
    /// A directory in which each run keeps its data and logs.
    pub keep: Option<PathBuf>,
}

impl Places {
    /// The options of one run, whose files are named by scenario, target and seed.
    pub fn options(&self, plan: &Plan, target: &Target) -> Options {
        let scenario = plan.scenario.replace(|c: char| !c.is_alphanumeric() && c != '-', "_");
        let name = format!("{scenario}-{}-{}", target.name(), plan.seed);
        Options {
            history: self.out.join(format!("{name}.plane.jsonl")),
            ledgers: self.ledgers.clone(),
            keep: self.keep.as_ref().map(|keep| keep.join(name)),
            env: Vec::new(),
            argv: std::env::args().skip(1).collect(),
        }
    }
}

/// Carries out a plan, checks its history, and writes the report beside it.
///
/// # Errors
/// If the run could not be carried out. One that was has a verdict, however bad.
pub async fn run(plan: &Plan, target: &Target, options: &Options) -> Result<Ran, Error> {
    Workload::check(&plan.workloads).during("use the plan")?;
    let cluster = Cluster::start(&plan.layout, target, options, plan.header()?).await?;
    let played = play(plan, &cluster).await;
    if let Err(error) = &played {
        cluster.recorder().record(Event::Doubt(error.to_string()));
    }
    let finished = played.and(cluster.stop().await);

    let history = options.history.clone();
    let checked =
        fairlead_task::spawn_blocking(move || write_report(&history, None)).await.during("check the history")?;
    // A violation counts although the harness failed later, perhaps because of it.
    match checked {
        Ok(ran) if ran.verdict() == Verdict::Violated => Ok(ran),
        checked => finished.and(checked),
    }
}

async fn play(plan: &Plan, cluster: &Cluster) -> Result<(), Error> {
    let nemesis = Nemesis::of_plan(cluster, plan).await?;
    let mut workloads = start_workloads(&nemesis, plan).await?;
    cluster.host().recorder().phase(StorePhase::Safety);
    run_waves(&nemesis, plan).await;
    // A shorter calm could not show that a watch or an informer is late.
    let caught_up = Instant::now() + Duration::from_millis(plan.limits.catch_up_ms);
    let (concluded, ()) = tokio::join!(cluster.host().conclude(), sleep(Duration::from_millis(plan.calm_ms)));
    concluded?;
    workloads.stop().await;
    sleep_until(caught_up).await;
    converge(&nemesis, plan, workloads).await
}
