//! Starts the demo's control plane and nodes, phase by phase, and says what runs.

use std::time::Instant;

use anyhow::Context;
use fairlead_chaos_tests::cluster::process::Cluster;
use fairlead_plane_run::busybox;
use fairlead_store_cli::demo::Screen;

use super::Args;
use super::plane::{Place, Plane};
use crate::role::dev::node::{Fabric, Runtime};

pub(super) async fn control_plane(
    cluster: &Cluster,
    places: Vec<Place>,
    has_nodes: bool,
    controllers: &str,
    screen: &mut Screen,
) -> anyhow::Result<Plane> {
    let begun = Instant::now();
    let plane = Plane::start(cluster, places, has_nodes, controllers)
        .await
        .context("start the control plane; --store-only does without")?;
    screen.ok("kubernetes", "apiservers a1, a2 and controllers c1, c2 ready", Some(begun.elapsed()))?;
    Ok(plane)
}

pub(super) async fn nodes(
    args: &Args,
    cluster: &Cluster,
    plane: &mut Plane,
    (runtime, fallback): (Runtime, Option<String>),
    screen: &mut Screen,
) -> anyhow::Result<()> {
    let begun = Instant::now();
    plane.start_schedulers(cluster).await.context("start the schedulers; --nodes 0 does without")?;
    screen.ok("schedulers", "s1, s2 ready", Some(begun.elapsed()))?;

    let begun = Instant::now();
    let has_image =
        plane.start_nodes(cluster, args, runtime).await.context("start the nodes; --nodes 0 does without")?;
    let names = plane.nodes().map(|node| node.name()).collect::<Vec<_>>().join(" ");
    let how = match (runtime, fallback) {
        (Runtime::Containers, _) => "with containers".to_owned(),
        (Runtime::Fake, None) => "fake: pods get a status, but no process".to_owned(),
        (Runtime::Fake, Some(reason)) => format!("fake, because containers cannot run here: {reason}"),
    };
    screen.ok("nodes", &format!("{names} ready, {how}"), Some(begun.elapsed()))?;
    let image = match has_image {
        true => format!("{} is on every node", busybox::NAME),
        false => format!("no {}: there is no statically linked busybox here (Debian: busybox-static)", busybox::NAME),
    };
    if runtime == Runtime::Containers {
        screen.ok("image", &image, None)?;
    }
    if let Some(fabric) = plane.fabric() {
        screen.ok("ingress", &fabric.ingress_urls(), None)?;
        if let Some(limitation) = Fabric::limitation() {
            screen.ok("network", limitation, None)?;
        }
    }
    Ok(())
}
