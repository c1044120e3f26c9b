//! Upstream's own programs on Fairlead, unchanged: kube-apiserver on our store, its controllers, scheduler, kubeadm and kubelet on
//! our apiserver.
//!
//! kubeadm lays out the cluster ([`layout`]), so every program gets the flags that it gets elsewhere. What users ask for is in the
//! transcripts beside this file. They are played on upstream's apiserver and on ours, with the same text expected, and the
//! components must complain of nothing on ours that they do not complain of on theirs. `UPDATE=1` writes what is said on upstream's.
//!
//! Takes the folder of the programs from `FAIRLEAD_KUBERNETES_BIN`; says that it was skipped where that is not set.

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod complaints;
mod endurance;
mod exchange;
mod join;
pub(crate) mod layout;
mod node;
pub(crate) mod programs;
mod stage;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::ensure;
use complaints::Complaints;
use join::Node;
use stage::{Make, Stage};

use crate::kubectl::player::Player;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// How many more runs on each apiserver must confirm a difference. A complaint that is equally likely on both is then mistaken
/// for one with a probability of at most 1/256.
const CONFIRMATIONS: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upstream_s_apiserver_loses_nothing_when_a_leader_of_our_store_is_killed() -> anyhow::Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    endurance::play(&Stage::set(&programs, Make::Upstream).await?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upstream_s_apiserver_and_ours_read_what_the_other_has_written() -> anyhow::Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    exchange::play(&programs).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upstream_s_controllers_and_scheduler_do_the_same_on_our_apiserver_as_on_theirs() -> anyhow::Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    on_both(&programs, employ).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upstream_s_kubelet_joins_our_apiserver_as_it_joins_theirs_and_runs_pods() -> anyhow::Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    if let Some(obstacle) = join::obstacle() {
        fairlead_dev::skip!("{obstacle}");
        return Ok(());
    }
    on_both(&programs, join).await
}

/// Runs something on upstream's apiserver and on ours. On ours nobody may complain of anything else.
async fn on_both(programs: &Path, run: impl AsyncFn(&Path, Make) -> anyhow::Result<Complaints>) -> anyhow::Result<()> {
    let theirs = run(programs, Make::Upstream).await?;
    if is_updated() {
        return Ok(());
    }
    let ours = run(programs, Make::Ours).await?;
    println!("upstream: complaints at {} places on theirs, at {} on ours", theirs.len(), ours.len());
    let mut more: BTreeMap<_, _> = ours.into_iter().filter(|(place, _)| !theirs.contains_key(place)).collect();
    // Components also log races with each other, on any apiserver. An incompatibility shows in every run on ours and in none on theirs.
    for make in [Make::Ours, Make::Upstream].repeat(CONFIRMATIONS) {
        if more.is_empty() {
            break;
        }
        println!("upstream: running again on {make:?} apiserver to confirm {more:#?}");
        let again = run(programs, make).await?;
        more.retain(|place, _| again.contains_key(place) == (make == Make::Ours));
    }
    ensure!(more.is_empty(), "on our apiserver alone they complain: {more:#?}");
    Ok(())
}

/// Controllers and a scheduler at work for nodes that are played; one manager of two is killed on the way.
async fn employ(programs: &Path, make: Make) -> anyhow::Result<Complaints> {
    let stage = Stage::set(programs, make).await?;
    let first = stage.hire("kube-controller-manager", "first").await?;
    let second = stage.hire("kube-controller-manager", "second").await?;
    let scheduler = stage.hire("kube-scheduler", "scheduler").await?;
    let client = stage.client()?;
    let work = async {
        play(&stage, make, "work").await?;
        first.process.kill().await?;
        play(&stage, make, "cluster").await
    };
    tokio::select! {
        done = work => done?,
        ended = node::play(&client, &NODES) => anyhow::bail!("the nodes have ended: {ended:?}"),
    }
    complaints::of([&first, &second, &scheduler].map(|part| part.process.log_path()))
}

/// What kubeadm does once an apiserver is there, and a real node.
async fn join(programs: &Path, make: Make) -> anyhow::Result<Complaints> {
    let stage = Stage::set(programs, make).await?;
    let manager = stage.hire("kube-controller-manager", "manager").await?;
    let scheduler = stage.hire("kube-scheduler", "scheduler").await?;
    let admin = stage.layout.admin();
    let phase = |words: &str| stage.layout.phase(&format!("{words} --kubeconfig={}", admin.display()));
    for words in ["upload-config all", "bootstrap-token"] {
        phase(words)?;
    }
    let node = Node::join(&stage).await?;
    play(&stage, make, "node").await?;
    let log = node.process.log_path().to_owned();
    drop(node);
    // Nobody is there to run these.
    phase("addon all")?;
    complaints::of([manager.process.log_path(), scheduler.process.log_path(), log.as_path()])
}

fn is_updated() -> bool {
    std::env::var_os("UPDATE").is_some()
}

/// Plays a transcript in a namespace of its name. Whatever is written down is upstream's.
async fn play(stage: &Stage, make: Make, name: &'static str) -> anyhow::Result<()> {
    let (kubeconfig, programs) = (stage.layout.admin(), stage.layout.programs().to_owned());
    let wrong = fairlead_task::spawn_blocking(move || {
        let file = std::env::current_dir().unwrap().join(format!("../e2e/upstream/{name}.txt"));
        Player::new(name, &kubeconfig, Some(&programs)).play(&file, is_updated() && make == Make::Upstream)
    });
    let wrong = wrong.await?;
    ensure!(wrong.is_empty(), "on {make:?} apiserver {} steps said something else:\n{}", wrong.len(), wrong.join("\n"));
    println!("upstream: {name} is as it should be on {make:?} apiserver");
    Ok(())
}
