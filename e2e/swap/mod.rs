//! One kubectl script on our controllers, scheduler and node agent, on upstream's, and on mixes of the two ([`mix`]).
//!
//! The script is the transcripts beside this file, with the shell functions of `functions.sh`. Their output is recorded from
//! upstream's programs alone. kubeadm lays out the cluster, so each controller has only its own role and the Node authorizer applies.
//! Node `n1` runs containers; the others are simulated ([`nodes`]). A cluster lives in namespaces of its own (`isolate.sh`).
//!
//! | variable | effect |
//! |---|---|
//! | `FAIRLEAD_KUBERNETES_BIN` | the directory of upstream's programs; without it the tests are skipped |
//! | `FAIRLEAD_MIXES` | `all`, or names separated by commas, in place of `ours` |
//! | `PLAY` | only these transcripts, separated by commas |
//! | `UPDATE` | records the transcripts, on the mix `upstream` |
//! | `FAIRLEAD_PATIENCE` | seconds for which a step marked `~$` may keep the same wrong output |
//! | `FAIRLEAD_KEEP` | keeps the directory with the logs |

#![allow(clippy::unwrap_used, reason = "the helpers below are part of tests")]

mod cluster;
mod isolation;
pub(crate) mod mix;
pub(crate) mod nodes;
mod player;

use std::path::Path;
use std::time::Instant;

use anyhow::ensure;
use cluster::Cluster;
use mix::Mix;
use player::Player;

use crate::upstream::programs;

/// Played at the same time, each in the namespace of its name, after `setup`.
const SCRIPT: [&str; 10] =
    ["deployments", "sets", "jobs", "services", "policy", "storage", "nodes", "scheduler", "pods", "failures"];

#[test]
fn the_script_gives_upstream_s_results() -> anyhow::Result<()> {
    let mixes = std::env::var("FAIRLEAD_MIXES").unwrap_or_else(|_| "ours".to_owned());
    compare("swap::the_script_gives_upstream_s_results", &mixes, &SCRIPT)
}

#[test]
fn fifty_pods_on_containerd_outlive_the_node_agent() -> anyhow::Result<()> {
    compare("swap::fifty_pods_on_containerd_outlive_the_node_agent", "ours-containerd", &["restart"])
}

/// Runs the test of this name again in new namespaces, once per mix. There it plays the transcripts.
fn compare(test: &str, mixes: &str, transcripts: &[&str]) -> anyhow::Result<()> {
    let Some(programs) = programs::folder() else { return Ok(()) };
    if let Some((mix, directory)) = isolation::inside() {
        return play(&programs, Mix::named(&mix)?, &directory, transcripts);
    }
    if let Some(obstacle) = isolation::obstacle() {
        fairlead_dev::skip!("{obstacle}");
        return Ok(());
    }
    let mut failed = Vec::new();
    for mix in Mix::list(if player::is_recording() { "upstream" } else { mixes })? {
        let started = Instant::now();
        let passed = isolation::run(test, mix.name)?;
        println!("mix {}: {} after {:.0?}", mix.name, if passed { "passed" } else { "FAILED" }, started.elapsed());
        if !passed {
            failed.push(mix.name);
        }
    }
    ensure!(failed.is_empty(), "these mixes differ from the transcripts: {failed:?}");
    Ok(())
}

fn play(programs: &Path, mix: Mix, directory: &Path, transcripts: &[&str]) -> anyhow::Result<()> {
    let chosen = std::env::var("PLAY").ok();
    let is_chosen = |name: &&&str| chosen.as_ref().is_none_or(|chosen| chosen.split(',').any(|each| each == **name));
    let transcripts: Vec<_> = transcripts.iter().filter(is_chosen).collect();
    ensure!(!transcripts.is_empty(), "PLAY names none of this test's transcripts");

    let mut cluster = Cluster::start(programs, mix, directory)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let simulation = runtime.spawn(nodes::simulate(cluster.layout.admin()));
    let player = Player::new(&cluster.layout, directory);
    let mut differences = player.play("setup");
    if differences == 0 {
        differences = std::thread::scope(|scope| {
            let player = &player;
            let threads: Vec<_> = transcripts.iter().map(|name| scope.spawn(move || player.play(name))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).sum()
        });
    }
    ensure!(!simulation.is_finished(), "the simulated nodes have stopped: {:?}", runtime.block_on(simulation));
    cluster.check()?;
    ensure!(differences == 0, "{differences} steps differ\n{}", cluster.log_tails());
    Ok(())
}
