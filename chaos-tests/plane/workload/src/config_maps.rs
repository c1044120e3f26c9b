//! Clients of ConfigMaps: writers, listers, watchers and probes. They need no controller.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use fairlead_client::rest::{
    AsOf, DeleteOptions, Error, Event, ListOptions, Patch, Propagation, Selection, WatchOptions,
};
use fairlead_plane_history::ONCE_LABEL;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::ConfigMap;

use crate::actor::{Actor, Me};
use crate::{ASIDE, NAMESPACE, raw};

/// Writers change this label, so that objects enter and leave the selection.
const SIDE_LABEL: &str = "chaos.fairlead.io/side";
pub(crate) const SELECTED: &str = "chaos.fairlead.io/side=a";

/// How many resource versions a reader remembers.
const VERSIONS_KEPT: usize = 32;

/// How many ConfigMaps with generated names a writer keeps.
const GENERATED_KEPT: usize = 2;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The same ConfigMap with data that no other write has.
pub(crate) fn changed(me: &Me, mut map: ConfigMap) -> ConfigMap {
    map.data_mut().insert("value", me.unique());
    map
}

fn on_a_side(me: &Me, map: ConfigMap) -> ConfigMap {
    let mut map = changed(me, map);
    map.meta_mut().labels_mut().insert(SIDE_LABEL, if me.below(3) == 0 { "b" } else { "a" });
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
        let mut map: ConfigMap = me.object(NAMESPACE, "");
        map.meta_mut().set_generate_name("generated-");
        map.meta_mut().labels_mut().insert(ONCE_LABEL, me.unique());
        me.create(&on_a_side(me, map)).await?;
        for old in me.own::<ConfigMap>(NAMESPACE).await?.iter().skip(GENERATED_KEPT) {
            me.delete(old, Propagation::Background).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Actor for Writer {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let (api, name) = (me.api::<ConfigMap>(NAMESPACE), format!("shared-{}", me.below(me.size)));
        let (choice, fresh) = (me.below(10), on_a_side(me, ConfigMap::named(NAMESPACE, &name)));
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
            3 => api.delete(&name, &DeleteOptions::of(&map)).await,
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

fn some_selection(me: &Me) -> Selection {
    Selection { labels: if me.below(4) == 0 { SELECTED.to_owned() } else { String::new() }, ..Selection::default() }
}

#[derive(Default)]
pub(crate) struct Lister(Versions);

#[async_trait]
impl Actor for Lister {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let mut options = ListOptions { selection: some_selection(me), ..ListOptions::default() };
        match (me.below(6), self.0.choose(me)) {
            (0, Some(_)) => options.as_of = AsOf::Any,
            (1, Some((latest, _))) => options.as_of = AsOf::NotOlderThan(latest),
            (2, Some(_)) => options.limit = me.size,
            (3, Some((_, old))) => {
                // The client library has no exact lists. The proxy records the response, so it is only read.
                let path = format!(
                    "/api/v1/namespaces/{NAMESPACE}/configmaps?resourceVersionMatch=Exact&resourceVersion={old}"
                );
                return raw::get(&me.config, &path).await;
            }
            _ => {}
        }
        let api = me.api::<ConfigMap>(NAMESPACE);
        loop {
            let page = api.untyped().list(&options).await?;
            self.0.add(&page.resource_version);
            if page.continued.is_empty() {
                return Ok(());
            }
            options.continued = page.continued;
        }
    }
}

#[derive(Default)]
pub(crate) struct Watcher(Versions);

#[async_trait]
impl Actor for Watcher {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let api = me.api::<ConfigMap>(NAMESPACE);
        let choice = me.below(8);
        let Some((latest, old)) = self.0.choose(me).filter(|_| choice != 0) else {
            self.0.add(&api.untyped().list(&ListOptions::default()).await?.resource_version);
            return Ok(());
        };
        let mut options = WatchOptions { selection: some_selection(me), ..WatchOptions::default() };
        match choice {
            1 => {}
            2 => options.after = "0".to_owned(),
            3 => options.initial = Some(AsOf::Now),
            4 => options.initial = Some(AsOf::NotOlderThan(latest)),
            5 => options.after = old,
            _ => options.after = latest,
        }
        let mut events = api.untyped().watch(&options).await?;
        let read = async {
            while let Some(event) = events.next().await {
                match event? {
                    // Only initial events may be out of order, and they are all additions.
                    Event::Added(_) => {}
                    Event::Modified(object) | Event::Deleted(object) => self.0.add(object.resource_version()),
                    Event::Bookmark { resource_version, .. } => self.0.add(&resource_version),
                }
            }
            Ok(())
        };
        tokio::time::timeout(me.period * (1 + me.below(me.size)), read).await.unwrap_or(Ok(()))
    }
}

pub(crate) struct Probe;

#[async_trait]
impl Actor for Probe {
    async fn step(&self, me: &Me) -> Result<(), Error> {
        let api = me.api::<ConfigMap>(ASIDE);
        match api.get(&me.name).await? {
            Some(map) => api.update(&changed(me, map)).await.map(drop),
            None => me.ensure(&ConfigMap::named(ASIDE, &me.name)).await,
        }
    }
}
