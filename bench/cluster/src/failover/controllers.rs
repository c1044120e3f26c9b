//! Two controller managers, and the time from a signal to the leader until the other one has handled a change of a Deployment.
//!
//! The change is made once the old leader has exited, so that it cannot be the one that handles it.

use std::path::Path;

use fairlead_assembly::ManagerFlags;
use fairlead_bench_common::control_plane::{KUBECONFIG, until};
use fairlead_bench_common::error::{During as _, Error, Result};
use fairlead_bench_common::program::Program;
use fairlead_bench_common::sandbox::{Sandbox, Stop};
use fairlead_client::cache::InformerOptions;
use fairlead_client::rest::{Client, Patch};
use fairlead_client::typed::{Api, Changes, Informer};
use fairlead_typed::Kind as _;
use fairlead_typed::apps_v1::Deployment;
use rustix::process::Signal;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::lead_in;
use super::table::Round;
use crate::control_plane::{api, create_all};
use crate::objects;

const NAMES: [&str; 2] = ["c1", "c2"];
const IMAGE: &str = "registry.invalid/web:1";
/// What both programs log when they become candidates.
const CANDIDATE_LINE: &str = "attempting to acquire";
/// And when they become the leader.
const LEADER_WORD: &str = "acquired";

pub(super) async fn repeat(
    sandbox: &Sandbox,
    client: &Client,
    program: &Program,
    signal: Signal,
    repetitions: u16,
) -> Result<Vec<Round>> {
    let deployments = api(client);
    create_all(&deployments, [objects::deployment(0, IMAGE)]).await?;
    let informer = Informer::new(&deployments, InformerOptions::default());
    let mut changes = informer.changes(None);
    let rounds = async {
        start(sandbox, NAMES[0], program).await?;
        work(&deployments, &mut changes, 1).await?;
        let mut rounds = Vec::new();
        for number in 0..repetitions {
            let [leader, standby] = [number, number + 1].map(|turn| NAMES[usize::from(turn % 2)]);
            start(sandbox, standby, program).await?;
            sleep(lead_in(number)).await;
            if sandbox.log(standby).contains(LEADER_WORD) {
                return Err(Error::new("the standby took over before the fault".to_owned()));
            }
            sandbox.step("waiting for the standby to take over");
            let struck = Instant::now();
            sandbox.signal(leader, signal).await?;
            work(&deployments, &mut changes, i64::from(number) + 2).await?;
            rounds.push(Round { gap_seconds: struck.elapsed().as_secs_f64(), ..Round::default() });
        }
        Ok(rounds)
    };
    tokio::select! {
        rounds = rounds => rounds,
        () = informer.run(CancellationToken::new()) => Err(watch_ended()),
    }
}

fn watch_ended() -> Error {
    Error::new("the watch of Deployments has ended".to_owned())
}

async fn start(sandbox: &Sandbox, name: &'static str, program: &Program) -> Result<()> {
    sandbox.step("starting a controller manager");
    let flags = ManagerFlags::default().kubeconfig(Path::new(KUBECONFIG)).without_port().strings();
    // The log of its previous run has the line already.
    sandbox.write(&format!("{name}.log"), "")?;
    sandbox.start(name, program, &flags, Stop::Kill)?;
    until(async || Ok(sandbox.log(name).to_lowercase().contains(CANDIDATE_LINE))).await
}

/// Changes the Deployment's spec, and returns at the event that shows the new generation in its status.
async fn work(deployments: &Api<Deployment>, changes: &mut Changes<Deployment>, value: i64) -> Result<()> {
    let mut wanted = objects::deployment(0, IMAGE);
    wanted.spec_mut().set_min_ready_seconds(value);
    let name = wanted.name().to_owned();
    let patch = Patch::Strategic(wanted.into_object().fields);
    let generation = deployments.patch(&name, &patch).await.during("change the Deployment")?.generation();
    while changes.next().await.ok_or_else(watch_ended)?.object().status().observed_generation() < generation {}
    Ok(())
}
