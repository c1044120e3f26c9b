//! The cacher with large objects behind a link of 100 Mbit/s, in paused time.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::sync::Mutex;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::storage::backend::{BackendWatch, Range, Ranged, RawChange, Update};
use crate::storage::memory::Memory;
use crate::storage::restore::Restore;
use crate::storage::{Attributes, BoxError, Event, Predicate, Record, Restores, WatchFrom};

const OBJECT_BYTES: usize = 500_000;
/// An object takes this long on the link.
const TRANSFER: Duration = Duration::from_millis(40);
const NODES: usize = 7;
const SECOND: Duration = Duration::from_secs(1);

/// An object's length tells its node, so that all can share one allocation.
#[derive(Debug)]
struct ByLength;

impl Codec for ByLength {
    fn attributes(&self, stored: &[u8]) -> Result<Attributes, BoxError> {
        let fields = [("spec.nodeName".into(), (OBJECT_BYTES - stored.len()).to_string().into())].into();
        Ok(Attributes { fields, ..Attributes::default() })
    }

    fn splice(&self, object: &Bytes, _: Revision) -> Result<Bytes, BoxError> {
        Ok(object.clone())
    }
}

#[derive(Debug)]
struct OnNode(String);

impl Predicate for OnNode {
    fn matches(&self, attributes: &Attributes) -> bool {
        attributes.node_name() == Some(&self.0)
    }

    fn node_name(&self) -> Option<&str> {
        Some(&self.0)
    }
}

#[derive(Debug, Default)]
struct Traffic {
    objects: usize,
    largest_page: usize,
    /// Ranges that are still to fail.
    failures: usize,
}

/// A store behind a link that its streams share evenly.
#[derive(Clone, Debug, Default)]
struct Remote {
    memory: Memory,
    link: Arc<tokio::sync::Mutex<()>>,
    traffic: Arc<Mutex<Traffic>>,
    restores: Arc<tokio::sync::watch::Sender<Restore>>,
}

impl Remote {
    async fn transfer(self, objects: usize) {
        for _ in 0..objects {
            let _turn = self.link.lock().await;
            sleep(TRANSFER).await;
            self.traffic.lock().unwrap().objects += 1;
        }
    }

    fn transferred(&self) -> usize {
        self.traffic.lock().unwrap().objects
    }

    async fn write(&self, name: usize, node: Option<usize>) -> Revision {
        static VALUE: [u8; OBJECT_BYTES] = [0; OBJECT_BYTES];
        let write = node.map_or(Write::Delete, |node| Write::Put { value: VALUE[node..].into(), ttl: None });
        let mut expected = None;
        loop {
            match self.memory.swap(&key(name), expected, write.clone()).await.unwrap() {
                Swapped::Done(revision) => return revision,
                Swapped::Lost(record) => expected = record.map(|record| record.revision),
            }
        }
    }

    async fn put_all(&self, names: impl Iterator<Item = usize>) -> Revision {
        for name in names {
            self.write(name, Some(name % NODES)).await;
        }
        self.revision().await.unwrap()
    }

    fn cacher(&self, config: Config) -> Cacher {
        let (cacher, feed) = Cacher::new(Arc::new(self.clone()), Arc::new(ByLength), things(), config);
        fairlead_task::spawn(feed.run(CancellationToken::new()));
        cacher
    }
}

struct Stream {
    remote: Remote,
    watch: Box<dyn BackendWatch>,
    has_previous: bool,
    queued: VecDeque<RawChange>,
    arriving: Option<tokio::task::JoinHandle<()>>,
}

#[async_trait]
impl BackendWatch for Stream {
    async fn next(&mut self) -> Result<Update, Error> {
        if self.queued.is_empty() {
            match self.watch.next().await? {
                Update::Changes(changes) => self.queued = changes.into(),
                progress @ Update::Progress(_) => return Ok(progress),
            }
        }
        let objects = 1 + usize::from(self.has_previous);
        self.arriving.get_or_insert_with(|| fairlead_task::spawn(self.remote.clone().transfer(objects))).await.unwrap();
        self.arriving = None;
        Ok(Update::Changes(self.queued.drain(..1).collect()))
    }

    fn omit_previous(&mut self) {
        self.has_previous = false;
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        self.watch.request_progress().await
    }
}

#[async_trait]
impl Backend for Remote {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        let page = self.memory.range(range).await?;
        self.clone().transfer(page.records.len()).await;
        let mut traffic = self.traffic.lock().unwrap();
        traffic.largest_page = traffic.largest_page.max(page.records.len());
        let Some(failures) = traffic.failures.checked_sub(1) else { return Ok(page) };
        traffic.failures = failures;
        Err(Error::unavailable("connection reset"))
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.memory.count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        self.memory.swap(key, expected, write).await
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        self.memory.swap_while(others, key, expected, write).await
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        let watch = self.memory.watch(scope, from);
        Box::new(Stream { remote: self.clone(), watch, has_previous: true, queued: VecDeque::new(), arriving: None })
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.memory.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.memory.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        self.memory.is_progress_trusted().await
    }

    fn restores(&self) -> Restores {
        Restores::of(&self.restores)
    }
}

fn things() -> Collection {
    Collection::new("/registry", "things")
}

fn key(name: usize) -> Key {
    things().object(Some(&(name % 3).to_string()), &name.to_string()).unwrap()
}

fn after(revision: Revision) -> WatchOptions {
    WatchOptions::new(things().everything(), WatchFrom::After(revision))
}

fn on_node(node: usize, options: WatchOptions) -> WatchOptions {
    WatchOptions { predicate: Arc::new(OnNode(node.to_string())), ..options }
}

#[tokio::test(start_paused = true)]
async fn store_serves_while_the_cache_loads() {
    let remote = Remote::default();
    let last = remote.put_all(0..600).await;
    let (cacher, started) = (remote.cacher(Config::default()), Instant::now());
    assert!(cacher.get(&key(599), At::Any).await.unwrap().object.is_some());
    let all = ListOptions::new(things().everything(), At::MostRecent);
    let page = cacher.list(&ListOptions { limit: NonZeroUsize::new(1), ..all.clone() }).await.unwrap();
    assert_eq!(page.remaining, Some(599));
    let mut resumed = cacher.watch(after(last)).await.unwrap();
    let mut one = cacher.watch(WatchOptions::new(Scope::Object(key(1)), WatchFrom::Any)).await.unwrap();
    assert!(matches!(one.next().await, Ok(Event::Added(_))));
    remote.write(1, None).await;
    assert!(matches!((resumed.next().await, one.next().await), (Ok(Event::Deleted(_)), Ok(Event::Deleted(_)))));
    assert!(started.elapsed() < 2 * SECOND && !cacher.is_ready(), "{:?}", started.elapsed());
    assert!(matches!(cacher.list(&all).await, Err(Error::NotReady { .. })));

    assert!(timeout(600 * TRANSFER, resumed.next()).await.is_err());
    assert_eq!((cacher.stats().objects, cacher.stats().watchers), (599, 1));
    assert!(remote.traffic.lock().unwrap().largest_page * OBJECT_BYTES <= 8 << 20);
}

#[tokio::test(start_paused = true)]
async fn load_outlasts_compactions_and_lost_connections() {
    let (remote, mut random) = (Remote::default(), StdRng::seed_from_u64(1));
    remote.put_all(0..600).await;
    let cacher = remote.cacher(Config::default());
    for _ in 0..20 {
        remote.write(random.random_range(0..600), None).await;
        let revision = remote.write(random.random_range(0..700), Some(0)).await;
        sleep(3 * SECOND).await;
        remote.compact(revision).await.unwrap();
        remote.traffic.lock().unwrap().failures = 1;
    }
    let (truth, digest) = (Direct::new(Arc::new(remote.memory.clone()), Arc::new(ByLength)), cacher.digest());
    let list = truth.list(&ListOptions::new(things().everything(), At::MostRecent)).await.unwrap();
    assert_eq!((digest, cacher.stats().lists), (Digest::of_list(&list), 1));
}

#[tokio::test(start_paused = true)]
async fn reload_holds_up_no_watch_and_is_not_repeated_by_readers() {
    let remote = Remote::default();
    let first = remote.put_all(0..600).await;
    let cacher = remote.cacher(Config::default());
    sleep(700 * TRANSFER).await;
    let mut old = cacher.watch(after(first)).await.unwrap();
    // The feed does not run before these changes are compacted.
    let last = remote.put_all(0..3).await;
    remote.compact(last).await.unwrap();
    assert!(matches!(timeout(SECOND, old.next()).await, Ok(Err(Error::Ended))));

    let mut resumed = cacher.watch(after(last)).await.unwrap();
    let mut one = cacher.watch(WatchOptions::new(Scope::Object(key(1)), WatchFrom::Any)).await.unwrap();
    assert_eq!(one.next().await.unwrap().revision(), last.back(1));
    let deleted = remote.write(1, None).await;
    for watch in [&mut resumed, &mut one] {
        assert_eq!(timeout(SECOND, watch.next()).await.unwrap().unwrap().revision(), deleted);
    }
    let all = ListOptions::new(things().everything(), At::MostRecent);
    let page = ListOptions { limit: NonZeroUsize::new(1), ..all.clone() };
    assert_eq!(timeout(SECOND, cacher.list(&page)).await.unwrap().unwrap().remaining, Some(598));
    assert!(matches!(cacher.list(&all).await, Err(Error::NotReady { .. })));
    let streamed = WatchOptions { initial_events: true, ..after(deleted) };
    assert!(matches!(cacher.watch(streamed).await.map(drop), Err(Error::NotReady { .. })));
    assert_eq!(cacher.list(&ListOptions { at: At::Any, ..all.clone() }).await.unwrap().revision, first);

    assert!(timeout(600 * TRANSFER, resumed.next()).await.is_err());
    assert_eq!((cacher.list(&all).await.unwrap().objects.len(), cacher.stats().watchers), (599, 1));
    assert!(remote.transferred() < 2 * 600 + 20, "{}", remote.transferred());
}

#[tokio::test(start_paused = true)]
async fn restore_ends_watches_before_the_reload() {
    let remote = Remote::default();
    let revision = remote.put_all(0..100).await;
    let cacher = remote.cacher(Config::default());
    sleep(200 * TRANSFER).await;
    let mut watch = cacher.watch(after(revision)).await.unwrap();
    remote.restores.send_replace(Restore { count: 1, revision });
    assert!(matches!(timeout(SECOND, watch.next()).await, Ok(Err(Error::Expired { .. }))));
}

#[tokio::test(start_paused = true)]
async fn new_events_do_not_wait_for_old_history() {
    let remote = Remote::default();
    let last = remote.put_all([0; 300].into_iter()).await;
    let cacher = remote.cacher(Config::default());
    sleep(SECOND).await;
    assert_eq!(remote.transferred(), 1);
    for revision in [2, 100] {
        let mut old = cacher.watch(after(Revision::new(revision))).await.unwrap();
        fairlead_task::spawn(async move { while old.next().await.is_ok() {} });
        sleep(SECOND).await;
    }
    let mut recent = cacher.watch(after(last.back(1))).await.unwrap();
    for expected in [last, remote.write(1, Some(0)).await] {
        assert_eq!(timeout(SECOND, recent.next()).await.unwrap().unwrap().revision(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn five_thousand_watchers_share_a_replay() {
    let remote = Remote::default();
    remote.put_all([0; 150].into_iter()).await;
    remote.put_all(1..NODES).await;
    let cacher = remote.cacher(Config::default());
    let watchers = (0..5_000).map(|number: usize| {
        let (cacher, node) = (cacher.clone(), 1 + number % (NODES - 1));
        fairlead_task::spawn(async move {
            sleep(Duration::from_millis(number as u64)).await;
            let options = on_node(node, after(Revision::new(2 + number as u64 % 20)));
            let event = cacher.watch(options).await.unwrap().next().await.unwrap();
            assert!(matches!(event, Event::Added(object) if object.key == key(node)));
        })
    });
    assert!(join_all(watchers).await.iter().all(Result::is_ok));
    let one_replay = 2 * (150 + NODES);
    assert!(remote.transferred() < one_replay * 11 / 10, "{}", remote.transferred());
}

#[tokio::test(start_paused = true)]
async fn streamed_list_ends_though_changes_overtake_its_reader() {
    let remote = Remote::default();
    let last = remote.put_all(0..2).await;
    let cacher = remote.cacher(Config { watch_buffer_events_max: 4, ..Config::default() });
    let mut watch = cacher.watch(WatchOptions { initial_events: true, ..after(last) }).await.unwrap();
    remote.put_all([0; 200].into_iter()).await;
    sleep(20 * SECOND).await;
    assert!(matches!((watch.next().await, watch.next().await), (Ok(Event::Added(_)), Ok(Event::Added(_)))));
    assert_eq!(watch.next().await.unwrap(), Event::Bookmark { revision: last, initial_events_end: true });
}

#[tokio::test(start_paused = true)]
async fn only_a_revision_beyond_the_store_s_is_too_large() {
    let remote = Remote::default();
    let cacher = remote.cacher(Config::default());
    sleep(SECOND).await;
    let last = remote.put_all([0; 300].into_iter()).await;
    assert_eq!(cacher.get(&key(0), At::NotOlderThan(last)).await.unwrap().revision, last);
    let list = cacher.list(&ListOptions::new(things().everything(), At::NotOlderThan(last))).await.unwrap();
    assert_eq!(list.revision, last);
    let mut streamed = cacher.watch(WatchOptions { initial_events: true, ..after(last.next()) }).await.unwrap();
    assert!(matches!(streamed.next().await, Err(Error::TooLargeRevision { .. })));
    let mut largest = cacher.watch(after(Revision::new(u64::MAX))).await.unwrap();
    assert!(timeout(SECOND, largest.next()).await.is_err());
}

/// The type and revision of each event until the watch falls silent, and whether it expired.
async fn events(
    storage: Arc<dyn Storage>,
    mut options: WatchOptions,
    pauses: BTreeMap<usize, Duration>,
) -> Vec<String> {
    let (mut watch, mut events) = (storage.watch(options.clone()).await.unwrap(), Vec::new());
    loop {
        sleep(pauses.get(&events.len()).copied().unwrap_or_default()).await;
        match timeout(600 * SECOND, watch.next()).await {
            Ok(Ok(event)) => {
                options.from = WatchFrom::After(event.revision());
                events.push(format!("{:?} {}", std::mem::discriminant(&event), event.revision()));
            }
            Ok(Err(Error::TooSlow)) => watch = storage.watch(options.clone()).await.unwrap(),
            Ok(Err(Error::Expired { .. })) => return vec!["expired".to_owned()],
            Ok(Err(error)) => panic!("{error}"),
            Err(_) => return events,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn generated_watchers_see_what_the_store_has() {
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        let memory = if seed % 2 == 0 { Memory::default() } else { Memory::default().without_trusted_progress() };
        let remote = Remote { memory, ..Remote::default() };
        let change = |random: &mut StdRng| {
            remote.write(random.random_range(0..12), random.random_bool(0.8).then(|| random.random_range(0..NODES)))
        };
        for _ in 0..200 {
            change(&mut random).await;
        }
        remote.compact(Revision::new(20)).await.unwrap();
        let cacher = Arc::new(remote.cacher(Config { catch_up_watches_max: 3, ..Config::default() }));
        let truth = Arc::new(Direct::new(Arc::new(remote.memory.clone()), Arc::new(ByLength)));
        let mut watchers = Vec::new();
        for _ in 0..40 {
            let all = after(Revision::new(random.random_range(1..220)));
            let options = match random.random_range(0..4) {
                0 => on_node(random.random_range(0..NODES), all),
                1 => WatchOptions { scope: Scope::Object(key(random.random_range(0..12))), ..all },
                2 => WatchOptions { scope: things().namespace("1").unwrap(), ..all },
                _ => all,
            };
            let pauses = (0..3).map(|_| (random.random_range(0..50), random.random_range(0..30) * SECOND)).collect();
            watchers.push((options.clone(), fairlead_task::spawn(events(cacher.clone(), options, pauses))));
            change(&mut random).await;
            sleep(random.random_range(0..20) * TRANSFER).await;
        }
        for (options, seen) in watchers {
            let expected = events(truth.clone(), options.clone(), BTreeMap::new()).await;
            assert_eq!(seen.await.unwrap(), expected, "seed {seed}: {options:?}");
        }
    }
}
