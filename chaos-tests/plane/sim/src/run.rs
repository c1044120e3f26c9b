//! One seed: carries out its plan in a simulation, checks the history, and prints the result.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_chaos_tests::run::Verdict;
use fairlead_plane_history::{Event, Header, Phase, Recorder};
use fairlead_plane_os::{System, current_process, simulate};
use fairlead_plane_run::parts::{converge, run_waves, start_workloads};
use fairlead_plane_run::{Plan, check_file, write_report};
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::{Arguments, INCONCLUSIVE, VIOLATED};

/// Returns the exit status.
pub(crate) fn run(plan: Plan, arguments: &Arguments) -> anyhow::Result<u8> {
    let (seed, out) = (plan.seed, &arguments.out);
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let path = out.join(format!("{}-simulated-{seed}.plane.jsonl", plan.scenario));
    let now = || current_process().map_or(0, |(now, _)| now.as_nanos() as u64);
    let recorder = Recorder::create(&path, &header(&plan, arguments)?, now);
    let recorder = Arc::new(recorder.with_context(|| format!("cannot create {}", path.display()))?);
    let directory = tempfile::TempDir::with_prefix("fairlead-sim-").context("cannot create a temporary directory")?;

    let (files, shared) = (directory.path().to_owned(), Arc::clone(&recorder));
    let played = simulate(seed, async move |system| {
        fairlead_store::base::simulated::this_thread(seed);
        play(&plan, system, &files, shared).await
    });
    if let Err(error) = played.unwrap_or_else(|error| Err(error.into())) {
        recorder.record(Event::Doubt(format!("{error:#}")));
    }
    recorder.finish().with_context(|| format!("cannot write {}", path.display()))?;

    let ran = if arguments.discard_passed { check_file(&path)? } else { write_report(&path, None)? };
    let (status, word) = match ran.verdict() {
        Verdict::Pass => (0, "passed"),
        Verdict::Violated => (VIOLATED, "VIOLATED"),
        Verdict::Inconclusive => (INCONCLUSIVE, "inconclusive"),
    };
    println!("seed {seed}: {word}; {} s simulated, {} writes, {} faults", ran.took.as_secs(), ran.writes, ran.faults);
    if status != 0 {
        println!("{}\nhistory: {}", ran.report.text().trim_end(), path.display());
    }
    match (arguments.discard_passed, status) {
        (true, 0) => std::fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?,
        (true, _) => drop(write_report(&path, None)?),
        (false, _) => {}
    }
    Ok(status)
}

fn header(plan: &Plan, arguments: &Arguments) -> anyhow::Result<Header> {
    Ok(Header {
        targets: [("simulation".to_owned(), concat!("fairlead ", env!("CARGO_PKG_VERSION")).to_owned())].into(),
        argv: [vec!["fairlead-plane-sim".to_owned()], arguments.for_seed(plan.seed)].concat(),
        limits: plan.limits.clone(),
        // All processes share one heap, so memory is not recorded.
        required: plan.required.iter().filter(|name| *name != "memory-is-flat").cloned().collect(),
        plan: serde_json::to_value(plan)?,
        ..Header::new(&plan.scenario, plan.seed)
    })
}

async fn play(plan: &Plan, system: System, directory: &Path, recorder: Arc<Recorder>) -> anyhow::Result<()> {
    recorder.record(Phase::Setup);
    let cluster = Rc::new(Cluster::new(&plan.layout, system, directory, recorder).await?);
    tokio::task::spawn_local(Rc::clone(&cluster).monitor());
    cluster.start().await?;
    let mut workloads = start_workloads(&*cluster, plan).await?;
    run_waves(&*cluster, plan).await;
    // Informers are checked against the store only once they have had their time to catch up.
    let caught_up = Instant::now() + Duration::from_millis(plan.limits.catch_up_ms);
    sleep(Duration::from_millis(plan.calm_ms)).await;
    workloads.stop().await;
    sleep_until(caught_up).await;
    converge(&*cluster, plan, workloads).await?;
    cluster.stop().await
}
