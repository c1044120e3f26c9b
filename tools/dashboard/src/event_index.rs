//! The names of a namespace's Events by their object, kept current by one watch for all tabs.
//!
//! The apiserver has no such index: for one object's Events it reads all of the namespace. An index is whole, or else not used.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use fairlead_client::rest::{Api, Event as Change, ListOptions, WatchOptions};
use fairlead_inspect::Target;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Event;
use tokio_util::task::AbortOnDropHandle;

use crate::cluster::page;
use crate::lock;
use crate::pages::events::last_seen;

/// The least recently used is dropped.
const NAMESPACES_MAX: usize = 3;
/// A namespace with more has no index, and is not tried again for [`OVERFLOW_PAUSE`].
const EVENTS_MAX: usize = 100_000;
const OVERFLOW_PAUSE: Duration = Duration::from_secs(1800);
const CHUNK_EVENTS: u32 = 250;

#[derive(Default)]
struct Index {
    hasher: RandomState,
    /// When each Event was last seen, by the hash of its object's kind and name, and by its own `namespace/name`.
    events: BTreeMap<(u64, Box<str>), i64>,
}

impl Index {
    /// Returns whether the index is within its limit.
    fn record(&mut self, change: &Change) -> bool {
        if let Change::Added(event) | Change::Modified(event) | Change::Deleted(event) = change {
            let about = Event::from_ref(event).involved_object();
            let key = (
                self.hasher.hash_one((about.kind(), about.name())),
                [event.namespace(), event.name()].join("/").into(),
            );
            match change {
                Change::Deleted(_) => self.events.remove(&key),
                _ => self.events.insert(key, last_seen(event).map_or(0, |time| time.seconds)),
            };
        }
        self.events.len() <= EVENTS_MAX
    }

    fn latest(&self, kind: &str, name: &str, count: usize) -> Vec<String> {
        let hash = self.hasher.hash_one((kind, name));
        let mut own: Vec<_> =
            self.events.range((hash, Box::<str>::default())..).take_while(|(key, _)| key.0 == hash).collect();
        own.sort_by_key(|(_, time)| **time);
        own.iter().rev().take(count).map(|(key, _)| key.1.to_string()).collect()
    }
}

struct Watched {
    namespace: String,
    index: Arc<Mutex<Option<Index>>>,
    task: AbortOnDropHandle<()>,
}

#[derive(Default)]
pub(crate) struct EventIndexes(Mutex<VecDeque<Watched>>);

impl EventIndexes {
    /// The `namespace/name` of an object's Events, the latest first. `None` without an index.
    pub(crate) fn latest(&self, target: &Target, count: usize) -> Option<Vec<String>> {
        let mut all = lock(&self.0);
        let found = all.iter().position(|each| each.namespace == target.namespace).and_then(|at| all.remove(at))?;
        let names = lock(&found.index).as_ref().map(|index| index.latest(&target.resource.kind, &target.name, count));
        all.push_front(found);
        names
    }

    /// Builds the index of `namespace`, whose Events `api` reads, unless that has begun.
    pub(crate) fn start(&self, api: Api, namespace: &str) {
        let mut all = lock(&self.0);
        all.retain(|each| !each.task.is_finished());
        if all.iter().all(|each| each.namespace != namespace) {
            let index = Arc::default();
            let task = AbortOnDropHandle::new(fairlead_task::spawn(run(api, Arc::clone(&index))));
            all.push_front(Watched { namespace: namespace.to_owned(), index, task });
            all.truncate(NAMESPACES_MAX);
        }
    }
}

async fn run(api: Api, shared: Arc<Mutex<Option<Index>>>) {
    let has_overflowed = watch_until_full(&api, &shared).await.is_some();
    *lock(&shared) = None;
    if has_overflowed {
        tokio::time::sleep(OVERFLOW_PAUSE).await;
    }
}

/// `None` after a failure. Pages then list for themselves, and report it.
async fn watch_until_full(api: &Api, shared: &Mutex<Option<Index>>) -> Option<()> {
    let (mut index, mut options) = (Index::default(), ListOptions { limit: CHUNK_EVENTS, ..ListOptions::default() });
    let after = loop {
        let list = page(api, &options).await.ok()?;
        if !list.items.into_iter().all(|event| index.record(&Change::Added(event))) {
            return Some(());
        }
        options.continued = list.continued;
        if options.continued.is_empty() {
            break list.resource_version;
        }
    };
    let mut changes = api.watch(&WatchOptions { after, ..WatchOptions::default() }).await.ok()?;
    *lock(shared) = Some(index);
    loop {
        let change = changes.next().await?.ok()?;
        if !lock(shared).as_mut()?.record(&change) {
            return Some(());
        }
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::object::Object;
    use fairlead_typed::Instant;
    use fairlead_typed::core_v1::ObjectReference;

    use super::*;

    fn event(name: &str, kind: &str, seconds: i64) -> Object {
        let mut time = Instant::ZERO;
        time.seconds = seconds;
        let about = ObjectReference::default().with_kind(kind).with_name("web");
        Object::clone(&Event::named("shop", name).with_involved_object(about).with_last_timestamp(time))
    }

    #[test]
    fn an_objects_latest_events_follow_changes() {
        let mut index = Index::default();
        for (name, kind, seconds) in [("a", "Pod", 1), ("b", "Pod", 3), ("c", "Pod", 2), ("d", "Job", 9)] {
            index.record(&Change::Added(event(name, kind, seconds)));
        }
        assert_eq!(index.latest("Pod", "web", 2), ["shop/b", "shop/c"]);
        index.record(&Change::Modified(event("a", "Pod", 4)));
        index.record(&Change::Deleted(event("b", "Pod", 3)));
        assert_eq!(index.latest("Pod", "web", 9), ["shop/a", "shop/c"]);
    }
}
