//! A reflector and a controller, while one apiserver after the other is restarted and others write.
//!
//! The counter goes up by one with each write. What the reflector hears of it must be what was acknowledged: each state once, in
//! order, with one streamed list at the beginning. The controller writes a receipt for each order; in the end all fit.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::controller::Action;
use kube::runtime::reflector::{self, Store};
use kube::runtime::wait::await_condition;
use kube::runtime::watcher::{self, Event, watcher};
use kube::runtime::{Controller, WatchStreamExt as _};
use kube::{Client, Resource as _, ResourceExt as _};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{config_map, config_maps, value};

/// How long what must come may take.
const WITHIN: Duration = Duration::from_secs(30);
const ORDERS: usize = 5;
const LEAST_WRITES: usize = 50;
/// The counter's last value.
const END: &str = "end";

pub(super) async fn play(client: &Client) -> anyhow::Result<()> {
    let maps = config_maps(client);
    let counter = maps.create(&PostParams::default(), &config_map("counter", "counter", "0")).await?;
    for number in 0..ORDERS {
        maps.create(&PostParams::default(), &config_map(&format!("order-{number}"), "order", "0")).await?;
    }
    let (synced, is_synced) = oneshot::channel();
    let heard = tokio::spawn(listen(maps.clone(), synced));
    is_synced.await.context("the reflector has ended")?;
    let (stop, stopped) = oneshot::channel::<()>();
    let controller = tokio::spawn(control(maps.clone(), stopped));

    let is_over = Cell::new(false);
    let restart = async {
        let mut answers = BufReader::new(tokio::io::stdin()).lines();
        for _ in 0..2 {
            println!("restart the next apiserver");
            answers.next_line().await?.context("whoever restarts them has gone")?;
        }
        is_over.set(true);
        anyhow::Ok(())
    };
    let write = async {
        let mut acknowledged = vec![counter.resource_version().unwrap_or_default()];
        while !is_over.get() || acknowledged.len() < LEAST_WRITES {
            let next = acknowledged.len().to_string();
            acknowledged.push(set(&maps, "counter", &next).await?);
            if acknowledged.len() % ORDERS == 0 {
                set(&maps, &format!("order-{}", acknowledged.len() / ORDERS % ORDERS), &next).await?;
            }
        }
        acknowledged.push(set(&maps, "counter", END).await?);
        anyhow::Ok(acknowledged)
    };
    let ((), acknowledged) = tokio::try_join!(restart, write)?;

    let heard = timeout(WITHIN, heard).await.context("the reflector has not heard the end")??;
    let (store, heard) = heard?;
    ensure!(heard == acknowledged, "acknowledged {acknowledged:?}, heard {heard:?}");
    ensure!(store.state().len() == 1 && value(&store.state()[0]) == END);
    for number in 0..ORDERS {
        receipt(&maps, number).await?;
    }
    drop(stop);
    timeout(WITHIN, controller).await.context("the controller does not end")??;
    println!("kube-rs: {} writes in a rolling restart, each heard once", acknowledged.len());
    Ok(())
}

/// Follows the counter to its end: what is kept of it, and the resource versions of its states.
async fn listen(maps: Api<ConfigMap>, synced: oneshot::Sender<()>) -> anyhow::Result<(Store<ConfigMap>, Vec<String>)> {
    let (store, writer) = reflector::store();
    let config = watcher::Config::default().labels("role=counter").streaming_lists();
    let events = reflector::reflector(writer, watcher(maps, config)).default_backoff();
    let (mut events, mut synced, mut heard) = (std::pin::pin!(events), Some(synced), Vec::new());
    while let Some(event) = events.next().await {
        match event {
            // The first state may be a little old; then the counter comes behind it.
            Ok(Event::InitApply(map) | Event::Apply(map)) => {
                heard.push(map.resource_version().unwrap_or_default());
                if value(&map) == END {
                    break;
                }
            }
            Ok(Event::InitDone) => {
                let first = synced.take().context("the state was asked for again")?;
                first.send(()).ok().context("nobody waits for the first state")?;
            }
            Ok(Event::Init) => {}
            Ok(Event::Delete(_)) => anyhow::bail!("nobody deletes the counter"),
            // It goes on by itself.
            Err(error) => println!("kube-rs: {error}"),
        }
    }
    Ok((store, heard))
}

/// Changes a value whatever happens on the way: if no answer came, what is there tells whether it was done.
async fn set(maps: &Api<ConfigMap>, name: &str, wanted: &str) -> anyhow::Result<String> {
    loop {
        let attempt = async {
            let mut map = maps.get(name).await?;
            if value(&map) != wanted {
                map.data = config_map("", "", wanted).data;
                map = maps.replace(name, &PostParams::default(), &map).await?;
            }
            kube::Result::Ok(map.resource_version().unwrap_or_default())
        };
        match attempt.await {
            Ok(version) => return Ok(version),
            Err(kube::Error::Api(status)) if !matches!(status.code, 409 | 429 | 500..) => anyhow::bail!("{status}"),
            Err(_) => {}
        }
    }
}

/// For each order a receipt with its value, until `stopped`.
async fn control(maps: Api<ConfigMap>, stopped: oneshot::Receiver<()>) {
    let role = |role: &str| watcher::Config::default().labels(&format!("role={role}"));
    Controller::new(maps.clone(), role("order"))
        .owns(maps.clone(), role("receipt"))
        .graceful_shutdown_on(async { drop(stopped.await) })
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_millis(200)), Arc::new(maps))
        .for_each(|_| std::future::ready(()))
        .await;
}

async fn reconcile(order: Arc<ConfigMap>, maps: Arc<Api<ConfigMap>>) -> kube::Result<Action> {
    let name = order.name_any().replace("order", "receipt");
    let receipt = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "labels": {"role": "receipt"}, "ownerReferences": [order.controller_owner_ref(&())]},
        "data": {"value": value(&order)},
    });
    maps.patch(&name, &PatchParams::apply("clerk").force(), &Patch::Apply(receipt)).await?;
    Ok(Action::await_change())
}

/// Waits until an order's receipt fits.
async fn receipt(maps: &Api<ConfigMap>, number: usize) -> anyhow::Result<()> {
    let wanted = maps.get(&format!("order-{number}")).await?;
    let name = format!("receipt-{number}");
    let fits = await_condition(maps.clone(), &name, |map: Option<&ConfigMap>| {
        map.is_some_and(|map| value(map) == value(&wanted))
    });
    timeout(WITHIN, fits).await.with_context(|| format!("{name} never fits"))??;
    Ok(())
}
