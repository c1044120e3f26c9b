//! Clients that watch Events, which no apiserver caches, and that resume when a watch ends.

use std::cell::Cell;
use std::time::Duration;

use fairlead_client::rest::{Api, Event, ListOptions, WatchOptions};
use fairlead_client::typed::resource;
use fairlead_typed::core_v1;
use futures::future::join_all;
use tokio::time::sleep;

use super::Active;
use crate::Error;
use crate::cluster::unlimited;
use crate::error::During as _;

/// Their name as a client of the proxy.
pub(crate) const EVENT_WATCHER: &str = "event-watchers";
const RESUME_AFTER: Duration = Duration::from_millis(500);

pub(super) async fn watch(active: &Active<'_>, count: u32) -> Result<String, Error> {
    let api = unlimited(active.cluster.client(EVENT_WATCHER).await?)?.api(&resource::<core_v1::Event>());
    let start = api.list(&ListOptions::default()).await.during("list the Events")?.resource_version;
    let opened = Cell::new(0);
    tokio::select! {
        stayed = active.stay(|| opened.get()) => Ok(format!("{count} clients have opened {} watches", stayed?)),
        _ = join_all((0..count).map(|_| follow(&api, start.clone(), &opened))) => Err(super::no_effect("nobody watches")),
    }
}

async fn follow(api: &Api, mut after: String, opened: &Cell<u64>) {
    loop {
        if let Ok(mut events) = api.watch(&WatchOptions { after: after.clone(), ..WatchOptions::default() }).await {
            opened.set(opened.get() + 1);
            while let Some(Ok(event)) = events.next().await {
                after = match event {
                    Event::Added(it) | Event::Modified(it) | Event::Deleted(it) => it.resource_version().to_owned(),
                    Event::Bookmark { resource_version, .. } => resource_version,
                };
            }
        }
        sleep(RESUME_AFTER).await;
    }
}
