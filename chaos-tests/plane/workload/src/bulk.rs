//! A writer of large ConfigMaps that also resumes many watches from before more changes than a watch cache keeps.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_client::rest::{Error, Event, Patch, Selection, WatchOptions};
use fairlead_plane_history::lock;
use fairlead_typed::core_v1::{ConfigMap, Namespace};
use futures::future::join_all;

use crate::actor::{Actor, Me};
use crate::config_maps::changed;

const NAMESPACE: &str = "chaos-bulk";
const BYTES_MIN: u32 = 200_000;
const BYTES_MAX: u32 = 1_000_000;
/// Changes of the largest object between two rounds of watches.
const UPDATES: u32 = 24;
const WATCHES: usize = 20;
/// A small object, which is all that the watches select.
const MARKER: &str = "marker";
/// Longer than the catch-up time, so that the checkers see a watch that stays silent.
const WATCH_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) fn padding(me: &Me) -> String {
    "x".repeat((BYTES_MIN + me.below(BYTES_MAX - BYTES_MIN)) as usize)
}

fn large(me: &Me, number: u32) -> ConfigMap {
    let padding = if number == 0 { "x".repeat(BYTES_MAX as usize) } else { padding(me) };
    ConfigMap::named(NAMESPACE, &format!("large-{number}")).with_data([("padding", padding)])
}

#[derive(Default)]
pub(crate) struct Writer {
    /// The marker's resource version, and the updates since. `None` until the objects exist.
    round: Mutex<Option<(String, u32)>>,
}

#[async_trait]
impl Actor for Writer {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (api, marker) = (me.api::<ConfigMap>(NAMESPACE), changed(me, ConfigMap::named(NAMESPACE, MARKER)));
        let round = lock(&self.round).clone();
        match &round {
            None => {
                me.ensure(&Namespace::named("", NAMESPACE)).await?;
                for number in 0..me.size {
                    me.ensure(&large(me, number)).await?;
                }
                me.ensure(&ConfigMap::named(NAMESPACE, MARKER)).await?;
            }
            Some((version, updates @ ..UPDATES)) => {
                api.patch("large-0", &Patch::Merge(changed(me, ConfigMap::default()).fields.clone())).await?;
                *lock(&self.round) = Some((version.clone(), updates + 1));
                return Ok(());
            }
            Some(_) => {}
        }
        let version = api.update(&marker).await?.resource_version().to_owned();
        *lock(&self.round) = Some((version, 0));
        let Some((after, _)) = round else { return Ok(()) };
        let watches = join_all((0..WATCHES).map(|_| resume(me, &after)));
        tokio::time::timeout(WATCH_TIME_MAX, watches).await.unwrap_or_default().into_iter().collect()
    }
}

/// Watches until the marker has changed.
async fn resume(me: &Me, after: &str) -> Result<(), Error> {
    let selection = Selection { fields: format!("metadata.name={MARKER}"), ..Selection::default() };
    let options = WatchOptions { selection, after: after.to_owned(), ..WatchOptions::default() };
    let mut events = me.api::<ConfigMap>(NAMESPACE).untyped().watch(&options).await?;
    while let Some(Event::Bookmark { .. }) = events.next().await.transpose()? {}
    Ok(())
}
