//! The controllers' workload: a Deployment from 0 to its size, then a rolling update. All default controllers run.
//!
//! CPU time is for both steps, without the start of the process. Memory is read after scaling to twice the size.

use std::time::{Duration, Instant};

use fairlead_assembly::Component;
use fairlead_bench_common::control_plane::until;
use fairlead_bench_common::error::{During as _, Result};
use fairlead_bench_common::sandbox::Sandbox;
use fairlead_client::rest::Patch;
use fairlead_client::typed::Api;
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;

use crate::control_plane::{self, PodWatch, api, create_all};
use crate::objects;
use crate::programs::{Programs, Side};
use crate::report::{Figure, Figures};
use crate::simulator::Simulator;

const OLD_IMAGE: &str = "registry.invalid/web:1";
const NEW_IMAGE: &str = "registry.invalid/web:2";
/// A hundred on each node at twice the size.
const PODS_PER_NODE: usize = 50;

pub(crate) async fn measure(sandbox: &Sandbox, programs: &Programs, side: Side, pods: usize) -> Result<Figures> {
    let client = control_plane::start(sandbox, programs).await?;
    let simulator = Simulator::new(&client, pods.div_ceil(PODS_PER_NODE)).await?;
    let watch = PodWatch::open(&client, "").await;
    let deployments = api(&client);
    create_all(&deployments, [objects::deployment(0, OLD_IMAGE)]).await?;
    let steps = async {
        sandbox.step("starting the controllers");
        let controllers = control_plane::start_component(sandbox, programs, side, Component::Controllers)?;
        roll_out(&deployments, &simulator, 0, OLD_IMAGE).await?;
        let started = controllers.cpu_when_quiet().await?;
        sandbox.step("scaling up");
        let scale_up = roll_out(&deployments, &simulator, pods, OLD_IMAGE).await?;
        sandbox.step("rolling out the update");
        let update = roll_out(&deployments, &simulator, pods, NEW_IMAGE).await?;
        let cpu = controllers.cpu_when_quiet().await?.since(&started);
        sandbox.step("scaling to twice the size");
        roll_out(&deployments, &simulator, 2 * pods, NEW_IMAGE).await?;
        Ok(Figures::from([
            (Figure::CpuPerPod, cpu.as_secs_f64() * 1e6 / pods as f64),
            (Figure::ScaleUpSeconds, scale_up.as_secs_f64()),
            (Figure::RolloutSeconds, update.as_secs_f64()),
            (Figure::Rss, controllers.rss_mib()?),
        ]))
    };
    tokio::select! {
        figures = steps => figures,
        Err(error) = simulator.run(watch) => Err(error),
    }
}

/// Changes the Deployment, and waits until both the pods and its status show that the change is complete.
async fn roll_out(deployments: &Api<Deployment>, simulator: &Simulator, pods: usize, image: &str) -> Result<Duration> {
    let begun = Instant::now();
    let wanted = objects::deployment(pods, image);
    let name = wanted.name().to_owned();
    deployments.patch(&name, &Patch::Strategic(wanted.into_object().fields)).await.during("change the Deployment")?;
    let is_complete = |deployment: Deployment| {
        let status = deployment.status();
        status.observed_generation() == deployment.generation()
            && [status.replicas(), status.updated_replicas(), status.available_replicas()] == [pods as i64; 3]
    };
    until(async || {
        Ok(simulator.has_only(pods, image)
            && deployments.get(&name).await.during("get the Deployment")?.is_some_and(is_complete))
    })
    .await?;
    Ok(begun.elapsed())
}
