//! Gives generated workloads, edits and deletions to our controllers and scheduler and to upstream's, and compares what they
//! settle on after each step. Both run on our apiserver with kubeadm's flags, and with simulated nodes.
//!
//! `FAIRLEAD_SEEDS=3..4` chooses the seeds, and `FAIRLEAD_PROOF` runs 500. A seed has its own namespace and nodes.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod list_watch;
mod placement;
mod plane;
mod scenario;
mod summary;
mod workloads;

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::{StreamExt as _, stream};
use plane::Plane;
use scenario::Scenario;

use crate::swap::mix::Origin;
use crate::upstream::programs;

const CONCURRENT_SEEDS: usize = 30;
/// Longer than the second for which the Job and EndpointSlice controllers collect changes.
const SETTLED_AFTER: Duration = Duration::from_millis(2500);
/// A difference counts once neither side has changed anything for this long.
const DIFFERENT_AFTER: Duration = Duration::from_secs(45);
const STEP_TIMEOUT: Duration = Duration::from_secs(240);

fn seeds(usual: &str) -> Result<std::ops::Range<u64>> {
    let default = if std::env::var_os("FAIRLEAD_PROOF").is_some() { "0..500" } else { usual };
    let seeds = std::env::var("FAIRLEAD_SEEDS").unwrap_or_else(|_| default.to_owned());
    let (first, end) = seeds.split_once("..").context("FAIRLEAD_SEEDS is not FIRST..END")?;
    let seeds = first.parse::<u64>()?..end.parse()?;
    ensure!(!seeds.is_empty(), "FAIRLEAD_SEEDS has no seed");
    Ok(seeds)
}

#[tokio::test]
async fn generated_workloads_settle_as_on_upstream() -> Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    let seeds = seeds("0..12")?;
    let (ours, upstream) =
        tokio::try_join!(Plane::start(&programs, Origin::Ours), Plane::start(&programs, Origin::Upstream))?;
    let planes = [&ours, &upstream];
    let runs = stream::iter(seeds).map(|seed| async move {
        play(planes, &Scenario::generate(seed))
            .await
            .inspect_err(|error| println!("seed {seed} fails: {error:#}\n"))
            .ok()
    });
    let results: Vec<Option<usize>> = tokio::select! {
        results = runs.buffer_unordered(CONCURRENT_SEEDS).collect() => results,
        failure = ours.follow() => bail!("ours: {failure:?}"),
        failure = upstream.follow() => bail!("upstream: {failure:?}"),
    };
    let failed = results.iter().filter(|result| result.is_none()).count();
    let steps: usize = results.iter().flatten().sum();
    println!("differential: {} seeds, {failed} differ; the others agree after each of {steps} steps", results.len());
    ensure!(failed == 0, "{failed} seeds differ");
    Ok(())
}

/// Returns the number of steps.
async fn play([ours, upstream]: [&Plane; 2], scenario: &Scenario) -> Result<usize> {
    let namespace = &scenario.namespace;
    let mut history = String::new();
    for step in &scenario.steps {
        for action in step {
            history += &format!("\n  {action}");
            tokio::try_join!(ours.perform(namespace, action), upstream.perform(namespace, action))
                .with_context(|| history.clone())?;
        }
        settle(ours, upstream, namespace).await.with_context(|| history.clone())?;
    }
    Ok(scenario.steps.len())
}

async fn settle(ours: &Plane, upstream: &Plane, namespace: &str) -> Result<()> {
    let started = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let (ours, upstream) = (ours.state(namespace), upstream.state(namespace));
        let idle = [ours.changed, upstream.changed].into_iter().flatten().fold(started, Instant::max).elapsed();
        let is_busy = ours.is_busy() || upstream.is_busy();
        if idle >= SETTLED_AFTER && !is_busy && ours.lines() == upstream.lines() {
            return Ok(());
        }
        if idle >= DIFFERENT_AFTER || started.elapsed() >= STEP_TIMEOUT {
            bail!("idle for {idle:.0?}, unfinished: {is_busy}{}", summary::difference(&ours, &upstream));
        }
    }
}
