//! The objects of one resource, kept as the server has them, and news of them for any number of readers.
//!
//! One task ([`Informer::run`]) applies what the reflector brings, whole and in order, and puts the difference into each reader's
//! queue. It waits for no reader, except one of [`Informer::every_change`] whose queue is full.
//! Source: client-go `tools/cache/shared_informer.go`.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_api::object::Object;
use fairlead_api::protobuf::ManagedFields;
use fairlead_sync::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use super::delta_fifo::{Delta, DeltaFifo, IDLE_CAPACITY};
use super::indexer::{Index, Indexer};
use super::key::Key;
use super::lister::Lister;
use super::reflector::{Change, Reflector};
use crate::rest::{Api, Event, Selection};

/// How many differences a reader of [`Informer::every_change`] may be behind, besides those of two lists.
const BEHIND_MAX: usize = 65_536;
/// How often an informer repeats that it waits for such a reader.
const PAUSE_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// What an informer keeps, and how.
#[derive(Debug)]
pub struct InformerOptions {
    /// Which objects. Default all.
    pub selection: Selection,
    /// What is taken off each object before it is kept. Default `managedFields`, which are large and whose absence in an
    /// update changes nothing.
    pub trim: fn(&mut Object),
}

impl Default for InformerOptions {
    fn default() -> InformerOptions {
        InformerOptions { selection: Selection::default(), trim: DEFAULT_TRIM }
    }
}

/// A static, so that it has one address by which it is recognized: what it removes need not be decoded.
static DEFAULT_TRIM: fn(&mut Object) = |object| drop(object.metadata_mut().remove("managedFields"));

/// Keeps the objects of one resource; cheap to clone.
///
/// Promises, while [`Informer::run`] runs and the server can be reached now and then:
/// - the objects are, in the end, those of the server, and until then each is in a state that it had;
/// - a relist takes effect in one step: a [`Lister`] sees all of it or none, and so does a reader that empties its queue;
/// - an object that cannot be decoded neither stops the others nor seems absent: it is cached as a placeholder, for which
///   [`Object::decode_error`] is set;
/// - [`Informer::is_synced`] is true only after a complete and consistent state has been there;
/// - every reader is told of each life of an object, known by its uid, when it begins, when it changes and exactly once when
///   it ends, even where the end itself was missed; what a [`Lister`] says is never behind it;
/// - for one object states come in the order of their resource versions, whatever server they are from. Only a store that was
///   restored from a copy goes back, and then all readers go back with it.
///
/// Does not promise: each state in between; an order between objects; the same moment for two informers. Objects are shared by
/// all readers: they are not to be changed, and cannot be.
#[derive(Clone)]
pub struct Informer {
    shared: Arc<Shared>,
}

/// How far a cache has followed the server.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    /// The cache contains every change up to this revision.
    pub(crate) revision: u64,
    /// How often the revision has gone back.
    pub(crate) restores: u64,
}

struct Shared {
    api: Api,
    trim: fn(&mut Object),
    objects: Arc<RwLock<Indexer>>,
    /// Held while a change is applied and told, so that a new reader begins between two changes.
    readers: Mutex<Readers>,
    synced: watch::Sender<bool>,
    progress: watch::Sender<Progress>,
    has_seen_placeholder: AtomicBool,
    /// Until it runs.
    reflector: Mutex<Option<Reflector>>,
}

#[derive(Default)]
struct Readers {
    mailboxes: Vec<Arc<Mailbox>>,
    ended: bool,
}

/// One reader's queue.
#[derive(Default)]
struct Mailbox {
    letters: Mutex<Letters>,
    arrived: Notify,
    /// Tells the informer that the reader has caught up, or is gone.
    emptied: Notify,
}

#[derive(Default)]
struct Letters {
    /// Whether all of `fifo` moves to `unjoined` after each change.
    wants_every_change: bool,
    /// Each with whether it belongs to the first state.
    unjoined: VecDeque<(Delta, bool)>,
    /// The most differences that one change has brought.
    largest_list: usize,
    /// From when the reader falls too far behind until it has caught up.
    is_full: bool,
    fifo: DeltaFifo,
    /// The place behind the last object of the first complete state.
    first_state_end: Option<u64>,
    ended: bool,
}

impl fmt::Debug for Informer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Informer").field("resource", &self.shared.api.resource().name).finish_non_exhaustive()
    }
}

impl Informer {
    /// Of the objects behind `api`. Nothing happens before it runs.
    pub fn new(api: Api, options: InformerOptions) -> Informer {
        let is_default = std::ptr::fn_addr_eq(options.trim, DEFAULT_TRIM);
        let managed_fields = if is_default { ManagedFields::Skip } else { ManagedFields::Decode };
        let reflector = Reflector::decoding(api.clone(), options.selection, managed_fields);
        let shared = Shared {
            api,
            trim: options.trim,
            objects: Arc::default(),
            readers: Mutex::default(),
            synced: watch::Sender::new(false),
            progress: watch::Sender::default(),
            has_seen_placeholder: AtomicBool::new(false),
            reflector: Mutex::new(Some(reflector)),
        };
        Informer { shared: Arc::new(shared) }
    }

    /// Follows the server until `shutdown`; then every reader's changes end. A second call returns at once.
    #[fairlead_task::compiled_once]
    pub async fn run(&self, shutdown: CancellationToken) {
        let Some(mut reflector) = self.shared.reflector.lock().take() else { return };
        loop {
            tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                change = self.shared.next_change(&mut reflector) => self.shared.apply(change),
            }
            let revision = reflector.resource_version().parse().unwrap_or_default();
            self.shared.progress.send_modify(|progress| {
                progress.restores += u64::from(revision < progress.revision);
                progress.revision = revision;
            });
        }
        let mut readers = self.shared.readers.lock();
        readers.ended = true;
        for mailbox in readers.mailboxes.drain(..) {
            mailbox.tell(|letters| letters.ended = true);
        }
    }

    /// Where its objects come from.
    pub fn api(&self) -> &Api {
        &self.shared.api
    }

    /// Lets its objects be found by something else too; an index of that name that is there already stays.
    pub fn index(&self, index: Index) {
        self.shared.objects.write().index(index);
    }

    pub(crate) fn has_index(&self, name: &str) -> bool {
        self.shared.objects.read().has_index(name)
    }

    /// The placeholder whose key prints as `key` does, if there is one.
    pub(crate) fn placeholder(&self, key: &dyn fmt::Display) -> Option<Arc<Object>> {
        let key = self.shared.has_seen_placeholder.load(Ordering::Acquire).then(|| Key::new("", &key.to_string()))?;
        self.lister().get(&key).filter(|object| object.decode_error().is_some())
    }

    /// Changes after the cache does.
    pub(crate) fn progress(&self) -> watch::Receiver<Progress> {
        self.shared.progress.subscribe()
    }

    /// Reads the objects.
    pub fn lister(&self) -> Lister {
        Lister::new(Arc::clone(&self.shared.objects))
    }

    /// Whether a complete state has been there.
    pub fn is_synced(&self) -> bool {
        *self.shared.synced.borrow()
    }

    /// Waits until a complete state has been there.
    #[fairlead_task::compiled_once]
    pub async fn synced(&self) {
        let waited = self.shared.synced.subscribe().wait_for(|synced| *synced).await.map(drop);
        waited.expect("the sender is ours");
    }

    /// News for one reader, which begins with every object that is there. With `resync` all are told again that often, for
    /// readers whose work depends on more than the objects; the server is not asked for that.
    pub fn changes(&self, resync: Option<Duration>) -> Changes {
        self.subscribe(resync, false)
    }

    /// Like [`Informer::changes`], but no differences are joined.
    ///
    /// Use it to keep something up to date that is computed from a [`Lister`]. A lister can be ahead of the reader, and show a
    /// state that joining would hide: an object that came and went, or a field that changed and changed back.
    ///
    /// If the reader falls more than 65,536 changes behind, the cache stands still until it has caught up, and then goes on as
    /// after a broken connection. So keep reading, also while other work fails, or drop the stream.
    pub fn every_change(&self) -> Changes {
        self.subscribe(None, true)
    }

    fn subscribe(&self, resync: Option<Duration>, wants_every_change: bool) -> Changes {
        let mailbox = Arc::<Mailbox>::default();
        let mut readers = self.shared.readers.lock();
        mailbox.tell(|letters| {
            letters.wants_every_change = wants_every_change;
            for (key, object) in self.shared.objects.read().iter() {
                letters.fifo.put(key, None, object);
            }
            letters.first_state_end = self.is_synced().then(|| letters.fifo.end());
            letters.ended = readers.ended;
        });
        if !readers.ended {
            readers.mailboxes.push(Arc::clone(&mailbox));
        }
        let resync = resync.map(|period| {
            let mut interval = tokio::time::interval_at(Instant::now() + period, period);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            interval
        });
        Changes { shared: Arc::clone(&self.shared), mailbox, resync, synced: watch::Sender::new(false) }
    }
}

impl Shared {
    fn trimmed(&self, mut object: Object) -> Arc<Object> {
        (self.trim)(&mut object);
        object.fields.compact();
        Arc::new(object)
    }

    /// Takes no change while a reader's queue is full: a lister would show a state of which that reader cannot be told.
    async fn next_change(&self, reflector: &mut Reflector) -> Change {
        while let Some(mailbox) = self.full_mailbox() {
            tracing::warn!(resource = %self.api.resource().name, "the cache stands still until a slow reader has caught up");
            reflector.close_stream();
            drop(tokio::time::timeout(PAUSE_REPORT_INTERVAL, mailbox.emptied.notified()).await);
        }
        reflector.next().await
    }

    fn full_mailbox(&self) -> Option<Arc<Mailbox>> {
        self.readers.lock().mailboxes.iter().find(|mailbox| mailbox.letters.lock().is_full).cloned()
    }

    fn apply(&self, change: Change) {
        let readers = self.readers.lock();
        match change {
            Change::Replaced(objects) => {
                self.replace(&readers, objects);
                self.synced.send_replace(true);
            }
            Change::Event(Event::Added(object) | Event::Modified(object)) => {
                self.put(&readers, Key::of(&object), self.trimmed(object));
            }
            Change::Event(Event::Deleted(object)) => {
                let (key, revision) =
                    (Key::of(&object), |object: &Object| object.resource_version().parse::<u64>().ok());
                // A deletion that arrives late does not remove a newer state.
                let cached = self.objects.read().get(&key).and_then(|cached| revision(cached));
                if cached.zip(revision(&object)).is_none_or(|(cached, deleted)| cached <= deleted) {
                    self.remove(&readers, &key, self.trimmed(object));
                }
            }
            Change::Event(Event::Bookmark { .. }) => {}
        }
    }

    /// Publishes a list in one step to listers, and then in one step to each reader's queue.
    fn replace(&self, readers: &Readers, objects: Vec<Object>) {
        // Nothing else changes the objects while `readers` is held, so listers need not wait for the comparison.
        let objects: HashMap<Key, Object> = objects.into_iter().map(|object| (Key::of(&object), object)).collect();
        let missing: Vec<(Key, Arc<Object>)> = (self.objects.read().iter())
            .filter(|(key, _)| !objects.contains_key(*key))
            .map(|(key, old)| (key.clone(), Arc::clone(old)))
            .collect();
        let mut changed = Vec::new();
        for (key, object) in objects {
            let (old, new) = (self.objects.read().get(&key).cloned(), self.trimmed(object));
            // By content: a restored store hands out the same resource versions again, for other states.
            if old.as_ref().is_none_or(|old| old.fields != new.fields) {
                self.note_placeholder(&new);
                changed.push((key, old, new));
            }
        }

        let mut cache = self.objects.write();
        for (key, _) in &missing {
            cache.remove(key);
        }
        for (key, _, new) in &changed {
            cache.put(key.clone(), Arc::clone(new));
        }
        drop(cache);

        for mailbox in &readers.mailboxes {
            mailbox.tell(|letters| {
                missing.iter().for_each(|(key, old)| letters.fifo.gone(key, old, old, false));
                changed.iter().for_each(|(key, old, new)| letters.fifo.put(key, old.as_ref(), new));
                letters.first_state_end.get_or_insert(letters.fifo.end());
            });
        }
    }

    fn note_placeholder(&self, object: &Object) {
        if object.decode_error().is_some() {
            self.has_seen_placeholder.store(true, Ordering::Release);
        }
    }

    fn put(&self, readers: &Readers, key: Key, object: Arc<Object>) {
        self.note_placeholder(&object);
        let old = self.objects.write().put(key.clone(), Arc::clone(&object));
        for mailbox in &readers.mailboxes {
            mailbox.tell(|letters| letters.fifo.put(&key, old.as_ref(), &object));
        }
    }

    /// `last` is the state in which it ended.
    fn remove(&self, readers: &Readers, key: &Key, last: Arc<Object>) {
        let Some(old) = self.objects.write().remove(key) else { return };
        // Of another life under the same name: the end of the one that we know was missed.
        let last = Some(last).filter(|last| last.uid() == old.uid());
        for mailbox in &readers.mailboxes {
            mailbox.tell(|letters| letters.fifo.gone(key, &old, last.as_ref().unwrap_or(&old), last.is_some()));
        }
    }
}

impl Mailbox {
    fn tell(&self, letter: impl FnOnce(&mut Letters)) {
        let mut letters = self.letters.lock();
        letter(&mut letters);
        if letters.wants_every_change {
            letters.protect_from_joining();
        }
        drop(letters);
        self.arrived.notify_one();
    }
}

impl Letters {
    fn has_first_state_left_fifo(&self) -> bool {
        self.first_state_end.is_some_and(|end| self.fifo.is_past(end))
    }

    fn is_first_state_taken(&self) -> bool {
        self.has_first_state_left_fifo() && self.unjoined.front().is_none_or(|(_, is_first)| !is_first)
    }

    fn protect_from_joining(&mut self) {
        let before = self.unjoined.len();
        loop {
            let is_first = !self.has_first_state_left_fifo();
            let Some(delta) = self.fifo.pop() else { break };
            self.unjoined.push_back((delta, is_first));
        }
        self.largest_list = self.largest_list.max(self.unjoined.len() - before);
        self.is_full |= self.unjoined.len() > BEHIND_MAX + 2 * self.largest_list;
    }

    fn pop(&mut self) -> Option<Delta> {
        self.unjoined.pop_front().map(|(delta, _)| delta).or_else(|| {
            // The first list made room for every object.
            self.unjoined.shrink_to(IDLE_CAPACITY);
            self.fifo.pop()
        })
    }
}

/// News for one reader, at its own speed.
///
/// A reader that is slow finds the differences of an object joined into one; what waits for it is never more than it knows of
/// or could know of, and it costs the others nothing. A reader of [`Informer::every_change`] is the exception to both.
/// See [`Informer`] for what is promised.
pub struct Changes {
    shared: Arc<Shared>,
    mailbox: Arc<Mailbox>,
    resync: Option<Interval>,
    synced: watch::Sender<bool>,
}

impl fmt::Debug for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("resource", &self.shared.api.resource().name).finish_non_exhaustive()
    }
}

impl Changes {
    /// The next difference; `None` when the informer has ended and all is told.
    ///
    /// # Cancel safety
    /// Nothing is lost when the future is dropped.
    pub async fn next(&mut self) -> Option<Delta> {
        loop {
            {
                let mut letters = self.mailbox.letters.lock();
                if letters.unjoined.len() <= 1 && std::mem::take(&mut letters.is_full) {
                    self.mailbox.emptied.notify_one();
                }
                // To ask for the next is to be done with the last.
                if letters.is_first_state_taken() {
                    self.synced.send_if_modified(|synced| !std::mem::replace(synced, true));
                }
                if let Some(delta) = letters.pop() {
                    return Some(delta);
                }
                if letters.ended {
                    return None;
                }
            }
            match &mut self.resync {
                None => self.mailbox.arrived.notified().await,
                Some(interval) => tokio::select! {
                    biased;
                    () = self.mailbox.arrived.notified() => {}
                    _ = interval.tick() => self.repeat(),
                },
            }
        }
    }

    /// Tells when the reader has dealt with the whole first state: it becomes true once, when the reader asks for more.
    pub fn synced(&self) -> watch::Receiver<bool> {
        self.synced.subscribe()
    }

    /// Puts every object into the queue again.
    fn repeat(&self) {
        let _between_changes = self.shared.readers.lock();
        let mut letters = self.mailbox.letters.lock();
        for (key, object) in self.shared.objects.read().iter() {
            letters.fifo.put(key, Some(object), object);
        }
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        self.shared.readers.lock().mailboxes.retain(|mailbox| !Arc::ptr_eq(mailbox, &self.mailbox));
        self.mailbox.emptied.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use fairlead_api::object::Map;
    use futures::FutureExt as _;

    use super::*;
    use crate::fake::Server;
    use crate::rest::Resource;

    const LIST_OBJECTS: usize = 200;

    /// Relists again and again, each time with every object under a new name. Meanwhile another thread takes the names that
    /// `observer` sees in a tight loop, and they must be those of one list.
    fn assert_relists_are_atomic<F: FnMut() -> Vec<String> + Send>(observer: impl FnOnce(&Informer) -> F) {
        const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
        let informer = Informer::new(Server::new([PODS]).client(1).api(&PODS), InformerOptions::default());
        informer.index(Index::new("all", |_| vec![String::new()]));
        let relist = |round: usize| {
            let pod = |index| {
                let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
                pod.set_name(&format!("{round}-{index}"));
                pod
            };
            informer.shared.apply(Change::Replaced((0..LIST_OBJECTS).map(pod).collect()));
        };
        relist(0);
        let mut observe = observer(&informer);
        std::thread::scope(|scope| {
            let reader = scope.spawn(|| {
                let mut seen = BTreeSet::new();
                while seen.len() < 20 {
                    let names = observe();
                    let rounds: BTreeSet<_> =
                        names.iter().map(|name| name.split('-').next().unwrap().to_owned()).collect();
                    assert_eq!((names.len(), rounds.len()), (LIST_OBJECTS, 1), "saw parts of the lists {rounds:?}");
                    seen.extend(rounds);
                }
            });
            (1..).take_while(|_| !reader.is_finished()).for_each(relist);
        });
    }

    #[tokio::test]
    async fn lister_on_another_thread_sees_no_part_of_a_relist() {
        assert_relists_are_atomic(|informer| {
            let lister = informer.lister();
            move || lister.indexed("all", "").iter().map(|pod| pod.name().to_owned()).collect()
        });
    }

    #[tokio::test]
    async fn reader_that_empties_its_queue_sees_no_part_of_a_relist() {
        assert_relists_are_atomic(|informer| {
            let (mut changes, mut names) = (informer.changes(None), BTreeSet::new());
            move || {
                for delta in waiting(&mut changes) {
                    match delta {
                        Delta::Deleted { last, .. } => names.remove(last.name()),
                        delta => names.insert(delta.object().name().to_owned()),
                    };
                }
                names.iter().cloned().collect()
            }
        });
    }

    fn waiting(changes: &mut Changes) -> Vec<Delta> {
        std::iter::from_fn(|| changes.next().now_or_never().flatten()).collect()
    }

    #[tokio::test]
    async fn every_change_hides_no_state() {
        const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
        let informer = Informer::new(Server::new([PODS]).client(1).api(&PODS), InformerOptions::default());
        let pod = |name: &str, version: usize| {
            let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
            pod.set_name(name);
            pod.set_resource_version(&version.to_string());
            pod
        };
        let (mut every, mut joined) = (informer.every_change(), informer.changes(None));
        informer.shared.apply(Change::Replaced(vec![pod("a", 1)]));
        informer.shared.apply(Change::Event(Event::Added(pod("b", 2))));
        informer.shared.apply(Change::Event(Event::Deleted(pod("b", 3))));
        assert_eq!(waiting(&mut joined).len(), 1);
        assert!(matches!(every.next().await, Some(Delta::Added(pod)) if pod.name() == "a"));
        assert!(!*every.synced().borrow());
        assert!(matches!(every.next().await, Some(Delta::Added(pod)) if pod.name() == "b"));
        assert!(*every.synced().borrow());
        assert!(matches!(waiting(&mut every)[..], [Delta::Deleted { is_final: true, .. }]));
    }

    #[tokio::test(start_paused = true)]
    async fn cache_stands_still_until_a_reader_that_is_too_far_behind_catches_up_or_leaves() {
        const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
        for (leaves, is_compacted) in [(false, false), (false, true), (true, false)] {
            let server = Server::new([PODS]);
            let put = |name: &str| {
                let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
                pod.set_namespace("x");
                pod.set_name(name);
                server.put(pod)
            };
            let informer = Informer::new(server.client(1).api(&PODS), InformerOptions::default());
            let (running, mut slow, busy) = (informer.clone(), informer.every_change(), put("busy"));
            let _task = fairlead_task::spawn(async move { running.run(CancellationToken::new()).await });
            let is_shown = async |name: &str| {
                tokio::time::sleep(Duration::from_secs(100)).await;
                informer.lister().get(&Key::new("x", name)).is_some()
            };
            assert!(is_shown("busy").await);
            (0..BEHIND_MAX).for_each(|_| informer.shared.apply(Change::Event(Event::Modified(busy.clone()))));
            put("brief");
            assert!(is_shown("brief").await);
            server.delete(&PODS, &Key::new("x", "brief"));
            assert!(!is_shown("brief").await);

            put("late");
            assert!(!is_shown("late").await);
            if is_compacted {
                server.compact();
            }
            if leaves {
                drop(slow);
                assert!(is_shown("late").await);
                continue;
            }
            let told = waiting(&mut slow);
            assert!(matches!(&told[BEHIND_MAX + 1..], [Delta::Added(_), Delta::Deleted { is_final: true, .. }]));
            assert!(is_shown("late").await);
            assert!(matches!(&waiting(&mut slow)[..], [Delta::Added(pod)] if pod.name() == "late"));
        }
    }

    #[tokio::test]
    async fn relist_replaces_an_object_whose_resource_version_was_reused() {
        const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
        let informer = Informer::new(Server::new([PODS]).client(1).api(&PODS), InformerOptions::default());
        for node in ["before the restore", "after the restore"] {
            let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
            pod.set_name("a");
            pod.set_resource_version("7");
            pod.fields.map_entry("spec").insert("nodeName", node);
            informer.shared.apply(Change::Replaced(vec![pod.clone()]));
            assert_eq!(informer.shared.objects.read().get(&Key::of(&pod)).map(|known| &**known), Some(&pod));
        }
    }

    #[tokio::test]
    async fn late_deletion_spares_a_newer_object_of_the_same_name() {
        const PODS: Resource = Resource::namespaced("", "v1", "pods", "Pod");
        let informer = Informer::new(Server::new([PODS]).client(1).api(&PODS), InformerOptions::default());
        let pod = |uid, version| {
            let mut pod = Object { kind: PODS.gvk(), fields: Map::new() };
            pod.set_name("a");
            pod.set_uid(uid);
            pod.set_resource_version(version);
            pod
        };
        informer.shared.apply(Change::Event(Event::Added(pod("new", "352"))));
        for (deleted, remains) in [(pod("old", "351"), true), (pod("new", "352"), false)] {
            informer.shared.apply(Change::Event(Event::Deleted(deleted.clone())));
            assert_eq!(informer.shared.objects.read().get(&Key::of(&deleted)).is_some(), remains);
        }
    }
}
