//! Clients of ConfigMaps: writers, listers, watchers and probes. They need no controller.

use std::collections::VecDeque;
use std::sync::Mutex;

use async_trait::async_trait;
use fairlead_client::rest::{
    Api, AsOf, DeleteOptions, Error, Event, Events, ListOptions, Patch, Propagation, Selection, WatchOptions,
};
use fairlead_plane_history::{ONCE_LABEL, SIDE_LABEL, lock};
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;
use tokio::task::JoinSet;

use crate::actor::{Actor, Me};
use crate::{Objects, bulk, widgets};

const SELECTED: &str = "chaos.fairlead.io/side=a";

/// How many resource versions a reader remembers.
const VERSIONS_KEPT: usize = 32;

/// How many ConfigMaps with generated names a writer keeps.
const GENERATED_KEPT: usize = 2;

/// How many watches without an event a watcher keeps open. It closes further ones.
const SILENT_KEPT: usize = 4;

/// With [`Objects::Large`], one in so many writes is large.
const LARGE_EVERY: u32 = 12;

/// The same ConfigMap with data that no other write has.
pub(crate) fn changed(me: &Me, mut map: ConfigMap) -> ConfigMap {
    map.data_mut().insert("value", me.unique());
    map
}

pub(crate) fn some_side(me: &Me) -> &'static str {
    if me.below(3) == 0 { "b" } else { "a" }
}

fn on_a_side(me: &Me, map: ConfigMap) -> ConfigMap {
    let mut map = changed(me, map);
    map.meta_mut().labels_mut().insert(SIDE_LABEL, some_side(me));
    if me.objects == Objects::Large {
        map.data_mut().insert("padding", if me.below(LARGE_EVERY) == 0 { bulk::padding(me) } else { String::new() });
    }
    map
}

#[derive(Default)]
pub(crate) struct Writer {
    /// An object that was read some steps ago.
    stale: Mutex<Option<ConfigMap>>,
}

impl Writer {
    /// A create that is not idempotent, so that it shows when a client repeats it.
    async fn generate(me: &Me) -> Result<(), Error> {
        let mut map: ConfigMap = me.object(&me.namespace, "");
        map.meta_mut().set_generate_name("generated-");
        map.meta_mut().labels_mut().insert(ONCE_LABEL, me.unique());
        me.create(&on_a_side(me, map)).await?;
        for old in me.own::<ConfigMap>(&me.namespace).await?.iter().skip(GENERATED_KEPT) {
            me.delete(old, Propagation::Background).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Actor for Writer {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (api, name) = (me.api::<ConfigMap>(&me.namespace), format!("shared-{}", me.below(me.size)));
        let (choice, fresh) = (me.below(10), on_a_side(me, ConfigMap::named(&me.namespace, &name)));
        if choice == 0 {
            return Writer::generate(me).await;
        }
        let Some(map) = api.get(&name).await? else { return me.ensure(&fresh).await };
        match choice {
            1 => {
                let stale = lock(&self.stale).replace(map.clone());
                api.update(&on_a_side(me, stale.unwrap_or(map))).await.map(drop)
            }
            2 => api.patch(&name, &Patch::Merge(fresh.into_object().fields)).await.map(drop),
            3 => {
                // A server that ignores preconditions shows only in a delete that must fail.
                let stale = lock(&self.stale).take();
                let map = stale.unwrap_or(map);
                api.delete(map.name(), &DeleteOptions::of(&map)).await
            }
            4 => {
                me.delete(&map, Propagation::Background).await?;
                me.ensure(&fresh).await
            }
            _ => api.update(&on_a_side(me, map)).await.map(drop),
        }
    }
}

/// The last resource versions that a reader has seen.
#[derive(Default)]
struct Versions(Mutex<VecDeque<String>>);

impl Versions {
    fn add(&self, version: &str) {
        let mut all = lock(&self.0);
        all.push_front(version.to_owned());
        all.truncate(VERSIONS_KEPT);
    }

    /// The latest and a random one; `None` before the first.
    fn choose(&self, me: &Me) -> Option<(String, String)> {
        let mut all = lock(&self.0);
        let any = me.pick(all.make_contiguous()).cloned();
        all.front().cloned().zip(any)
    }
}

/// The writers' objects, in some version, and with `selects` only those on one side.
pub(crate) fn collection(me: &Me, selects: bool) -> (Api, Selection) {
    if me.objects == Objects::Widgets {
        return widgets::collection(me, selects);
    }
    let labels = if selects { SELECTED.to_owned() } else { String::new() };
    (me.api::<ConfigMap>(&me.namespace).untyped().clone(), Selection { labels, ..Selection::default() })
}

/// The client library has no exact lists. The proxy records the response, so it is only read.
async fn list_at(me: &Me, api: &Api, version: &str) -> Result<(), Error> {
    let query = format!("resourceVersionMatch=Exact&resourceVersion={version}");
    me.client.get_raw(api.resource().path(&me.namespace, "", ""), query, "application/json").await.map(drop)
}

#[derive(Default)]
pub(crate) struct Lister(Versions);

#[async_trait]
impl Actor for Lister {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (api, selection) = collection(me, me.below(4) == 0);
        let mut options = ListOptions { selection, ..ListOptions::default() };
        match (me.below(6), self.0.choose(me)) {
            (0, Some(_)) => options.as_of = AsOf::Any,
            (1, Some((latest, _))) => options.as_of = AsOf::NotOlderThan(latest),
            (2, Some(_)) => options.limit = me.size,
            (3, Some((_, old))) => return list_at(me, &api, &old).await,
            _ => {}
        }
        loop {
            let page = api.list(&options).await?;
            page.items.iter().for_each(|object| widgets::verify(me, &api, object));
            self.0.add(&page.resource_version);
            if page.continued.is_empty() {
                return Ok(());
            }
            options.continued = page.continued;
        }
    }
}

#[derive(Default)]
pub(crate) struct Watcher {
    versions: Versions,
    silent: Mutex<JoinSet<()>>,
}

impl Watcher {
    /// Keeps a watch open until its first event. A step is shorter than the catch-up time, so no checker could otherwise find it late.
    fn keep(&self, mut events: Events) {
        let mut silent = lock(&self.silent);
        while silent.try_join_next().is_some() {}
        if silent.len() < SILENT_KEPT {
            silent.spawn_boxed(async move { drop(events.next().await) });
        }
    }
}

#[async_trait]
impl Actor for Watcher {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (api, selection) = collection(me, me.below(4) == 0);
        let choice = me.below(8);
        let Some((latest, old)) = self.versions.choose(me).filter(|_| choice != 0) else {
            self.versions.add(&api.list(&ListOptions::default()).await?.resource_version);
            return Ok(());
        };
        let mut options = WatchOptions { selection, ..WatchOptions::default() };
        match choice {
            1 => {}
            2 => options.after = "0".to_owned(),
            3 => options.initial = Some(AsOf::Now),
            4 => options.initial = Some(AsOf::NotOlderThan(latest)),
            5 => options.after = old,
            _ => options.after = latest,
        }
        let opened = api.watch(&options).await;
        // Upstream may have streamed lists turned off. The checkers see the response.
        if options.initial.is_some() && opened.is_err() {
            return Ok(());
        }
        let mut silent = None;
        let read = async {
            let first = silent.insert(opened?).next().await;
            let (mut next, mut events) = (first, silent.take().expect("it was just inserted"));
            while let Some(event) = next {
                match event? {
                    // Only initial events may be out of order, and they are all additions.
                    Event::Added(object) => widgets::verify(me, &api, &object),
                    Event::Modified(object) | Event::Deleted(object) => {
                        widgets::verify(me, &api, &object);
                        self.versions.add(object.resource_version());
                    }
                    Event::Bookmark { resource_version, .. } => self.versions.add(&resource_version),
                }
                next = events.next().await;
            }
            Ok(())
        };
        let ended = tokio::time::timeout(me.period * (1 + me.below(me.size)), read).await.unwrap_or(Ok(()));
        if let Some(events) = silent {
            self.keep(events);
        }
        if ended.as_ref().is_err_and(Error::is_expired) && !matches!(options.after.as_str(), "" | "0") {
            // Shows the checkers whether the store has lost that revision.
            list_at(me, &api, &options.after).await?;
        }
        ended
    }
}

pub(crate) struct Probe;

#[async_trait]
impl Actor for Probe {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let api = me.api::<ConfigMap>(&me.aside);
        match api.get(&me.name).await? {
            Some(map) => api.update(&changed(me, map)).await.map(drop),
            None => me.ensure(&ConfigMap::named(&me.aside, &me.name)).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use fairlead_client::chance::Chance;
    use fairlead_harness::Cluster;
    use fairlead_plane_history::{Header, Recorder};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn silent_watches_stay_open_until_their_first_event() {
        let (cluster, file, watcher) = (Cluster::new(), tempfile::NamedTempFile::new().unwrap(), Watcher::default());
        let me = Me {
            name: "watcher".into(),
            client: cluster.client(),
            namespace: "default".into(),
            aside: String::new(),
            objects: Objects::Small,
            recorder: Arc::new(Recorder::create(file.path(), &Header::new("test", 1), || 0).unwrap()),
            nodes: Vec::new().into(),
            has_containers: false,
            period: Duration::from_millis(100),
            size: 1,
            chance: Chance::seeded(1),
            serial: 0.into(),
        };
        let open = async || {
            tokio::time::sleep(Duration::from_secs(10)).await;
            let mut silent = lock(&watcher.silent);
            while silent.try_join_next().is_some() {}
            silent.len()
        };
        for _ in 0..30 {
            watcher.step(&me).await.unwrap();
        }
        assert_eq!(open().await, SILENT_KEPT);
        let mut map = ConfigMap::named("default", "a");
        map.meta_mut().labels_mut().insert(SIDE_LABEL, "a");
        cluster.create(map);
        assert_eq!(open().await, 0);
    }
}
