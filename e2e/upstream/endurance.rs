//! Writes through upstream's apiserver while our store breaks under it: what was acknowledged is there, and was told once.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use fairlead_api::object::{Map, Object};
use fairlead_chaos_tests::cluster::process::Port;
use fairlead_client::rest::{Api, Event, ListOptions, Resource, Selection, Watch};
use fairlead_etcd_client::{self as etcd, kv};
use tokio::time::{sleep, timeout};

use super::stage::{Make, Stage};

const CONFIG_MAPS: Resource = Resource::namespaced("", "v1", "configmaps", "ConfigMap");
/// In each act.
const WRITES: usize = 200;
const ACT_WITHIN: Duration = Duration::from_secs(180);
const AGAIN_AFTER: Duration = Duration::from_millis(100);
/// The key by which apiservers agree on compactions.
const COMPACTION: &str = "compact_rev_key";

/// Kills the store's leader while objects are made, restarts the apiserver, and waits for compactions.
pub(crate) async fn play(stage: &Stage) -> anyhow::Result<()> {
    let api = stage.client()?.api(&CONFIG_MAPS).within("default");
    let begun = api.list(&ListOptions::default()).await?;
    let follow = follow(Watch::new(api.clone(), Selection::default(), begun.resource_version), WRITES);
    let write = async {
        create(&api, 0..WRITES / 4).await?;
        let leader = stage.cluster.wait_leader(ACT_WITHIN).await?;
        let leader = stage.cluster.member(&leader)?;
        tokio::try_join!(async { anyhow::Ok(leader.kill().await?) }, create(&api, WRITES / 4..WRITES))?;
        leader.start().await?;
        anyhow::Ok(())
    };
    timeout(ACT_WITHIN, async { tokio::try_join!(follow, write) })
        .await
        .context("the leader's end takes too long")??;
    println!("upstream: {WRITES} objects made while the store's leader was killed, each told once");

    stage.restart(&stage.apiserver).await?;
    let names = api.list_all(&ListOptions::default()).await?;
    let names: HashSet<_> = names.items.iter().map(|object| object.name().to_owned()).collect();
    let lost: Vec<_> = (0..WRITES).map(name).filter(|name| !names.contains(name)).collect();
    ensure!(lost.is_empty(), "gone after a restart of the apiserver: {lost:?}");

    // Not before: a watch that is cut off may miss what is compacted so fast.
    let port = Port::reserve()?;
    let _compactor = stage.another(Make::Upstream, &port, &["--etcd-compaction-interval=2s"]).await?;
    timeout(ACT_WITHIN, compacted(stage)).await.context("no compaction")??;
    println!("upstream: its apiserver compacts our store");
    Ok(())
}

fn name(number: usize) -> String {
    format!("written-{number:04}")
}

/// Makes objects one after the other, each until that is acknowledged.
async fn create(api: &Api, numbers: Range<usize>) -> anyhow::Result<()> {
    for name in numbers.map(name) {
        let mut object = Object { kind: CONFIG_MAPS.gvk(), fields: Map::new() };
        object.set_name(&name);
        object.set_namespace("default");
        loop {
            match api.create(&object).await {
                // Done without an answer before.
                Err(error) if error.is_already_exists() => break,
                // What the store's election takes; no event tells its end.
                Err(_) => sleep(AGAIN_AFTER).await,
                Ok(_) => break,
            }
        }
    }
    Ok(())
}

/// Reads until so many objects have been told, in order and once each.
async fn follow(mut watch: Watch, count: usize) -> anyhow::Result<()> {
    for wanted in (0..count).map(name) {
        let told = loop {
            match watch.next().await? {
                Event::Added(object) if object.name().starts_with("written-") => break object,
                Event::Modified(object) | Event::Deleted(object) => anyhow::bail!("nobody did that: {object:?}"),
                _ => {}
            }
        };
        ensure!(told.name() == wanted, "told {} instead of {wanted}", told.name());
    }
    Ok(())
}

/// Waits until the first revisions are gone, which takes two turns of the apiserver's compactor.
async fn compacted(stage: &Stage) -> anyhow::Result<()> {
    let store = etcd::Client::connect(stage.cluster.client_urls(), etcd::Options::default())?;
    let mut turns = store.watch(kv::watch_key(COMPACTION));
    loop {
        let old = etcd::pb::RangeRequest { revision: 1, ..kv::key(COMPACTION) };
        match store.range(old).await {
            Err(error) if error.message().contains("has been compacted") => return Ok(()),
            Err(error) => return Err(error.into()),
            Ok(_) => drop(turns.next().await?),
        }
    }
}
