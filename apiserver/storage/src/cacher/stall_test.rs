//! Watchers that stop reading: what they hold of the store and of memory, and how they go on.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::storage::backend::{BackendWatch, Range, Ranged, Update};
use crate::storage::memory::Memory;
use crate::storage::{Attributes, Backlogs, BoxError, Event, Record, WatchFrom, read_ahead};

const MIB: usize = 1 << 20;

/// Takes any bytes for an object.
#[derive(Debug)]
struct Opaque;

impl Codec for Opaque {
    fn attributes(&self, _: &[u8]) -> Result<Attributes, BoxError> {
        Ok(Attributes::default())
    }

    fn splice(&self, object: &Bytes, _: Revision) -> Result<Bytes, BoxError> {
        Ok(object.clone())
    }
}

/// A store whose watch streams are counted while open, and deliver one change at a time.
#[derive(Debug, Default)]
struct Store {
    memory: Memory,
    streams: Arc<AtomicUsize>,
    panics: AtomicBool,
}

struct Stream {
    watch: Box<dyn BackendWatch>,
    rest: std::vec::IntoIter<crate::storage::backend::RawChange>,
    streams: Arc<AtomicUsize>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

#[async_trait]
impl BackendWatch for Stream {
    async fn next(&mut self) -> Result<Update, Error> {
        loop {
            if let Some(change) = self.rest.next() {
                return Ok(Update::Changes(vec![change]));
            }
            match self.watch.next().await? {
                Update::Changes(changes) => self.rest = changes.into_iter(),
                progress => return Ok(progress),
            }
        }
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        self.watch.request_progress().await
    }
}

#[async_trait]
impl Backend for Store {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        self.memory.range(range).await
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
        // Only where the process's hook would not abort.
        assert!(!(self.panics.load(Ordering::Relaxed) && crate::recover::is_recovering()), "on purpose");
        self.streams.fetch_add(1, Ordering::Relaxed);
        let (watch, streams) = (self.memory.watch(scope, from), Arc::clone(&self.streams));
        Box::new(Stream { watch, rest: Vec::new().into_iter(), streams })
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.memory.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.memory.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        true
    }
}

struct World {
    store: Arc<Store>,
    backlogs: Arc<Backlogs>,
    direct: Direct,
    cacher: Cacher,
    /// One allocation for all values, so that the test itself needs little memory.
    value: Bytes,
}

fn things() -> Collection {
    Collection::new("/registry", "things")
}

impl World {
    async fn new(backlog_bytes_max: usize) -> World {
        let (store, backlogs) = (Arc::new(Store::default()), Arc::new(Backlogs::new(backlog_bytes_max)));
        let direct = Direct::sharing(Arc::clone(&store) as Arc<dyn Backend>, Arc::new(Opaque), Arc::clone(&backlogs));
        let config = Config { history_bytes_max: 8 * MIB, catch_up_watches_max: 2, ..Config::default() };
        let (cacher, feed) = Cacher::over(direct.clone(), things(), config);
        fairlead_task::spawn(feed.run(CancellationToken::new()));
        settle().await;
        World { store, backlogs, direct, cacher, value: vec![b'x'; MIB].into() }
    }

    /// Writes an object of 1 MiB so often; returns each state as the cache had it.
    async fn put(&self, name: &str, count: usize) -> Vec<(Revision, Weak<Object>)> {
        let (key, mut states) = (things().object(None, name).unwrap(), Vec::new());
        for _ in 0..count {
            let expected = self.store.latest(&key).await.unwrap().changed;
            self.store.swap(&key, expected, Write::Put { value: self.value.clone(), ttl: None }).await.unwrap();
            settle().await;
            let object = self.cacher.get(&key, At::Any).await.unwrap().object.unwrap();
            states.push((object.revision, Arc::downgrade(&object)));
        }
        states
    }

    /// Open streams besides the cache's own.
    fn streams(&self) -> usize {
        self.store.streams.load(Ordering::Relaxed) - 1
    }
}

/// Time is paused, so this returns when all other tasks are idle.
async fn settle() {
    sleep(Duration::from_millis(1)).await;
}

async fn watch(storage: &dyn Storage, from: WatchFrom) -> Box<dyn Watch> {
    storage.watch(WatchOptions::new(things().everything(), from)).await.unwrap()
}

/// A watcher that reads one event and stalls.
async fn stalled(storage: &dyn Storage, from: WatchFrom) -> Box<dyn Watch> {
    let mut watch = watch(storage, from).await;
    watch.next().await.unwrap();
    settle().await;
    watch
}

/// The error that ends a watch, after events without a gap from `last` on.
async fn end(watch: &mut dyn Watch, mut last: Revision) -> Error {
    loop {
        match tokio::time::timeout(Duration::from_secs(1), watch.next()).await.expect("the watch has not ended") {
            Ok(event) => assert_eq!(std::mem::replace(&mut last, event.revision()).next(), last),
            Err(error) => return error,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_watchers_of_the_store_hold_no_stream_and_go_on_without_a_gap() {
    let world = World::new(1 << 30).await;
    let states = world.put("a", 40).await;
    let mut watches = Vec::new();
    for storage in [&world.cacher as &dyn Storage, &world.direct].repeat(3) {
        watches.push(stalled(storage, WatchFrom::After(states[0].0)).await);
    }
    assert_eq!(world.streams(), 0);
    assert!(world.backlogs.bytes() <= watches.len() * (read_ahead::BYTES_MAX + 3 * MIB), "{}", world.backlogs.bytes());
    for watch in &mut watches {
        for (revision, _) in &states[2..] {
            assert_eq!(watch.next().await.unwrap().revision(), *revision);
        }
    }
    drop(watches);
    settle().await;
    assert_eq!((world.streams(), world.backlogs.bytes()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn backlogs_are_bounded_in_sum_at_the_cost_of_the_longest_stalled() {
    let world = World::new(32 * MIB).await;
    let states = world.put("a", 10).await;
    world.put("b", 1).await;
    let mut amid_state = stalled(&world.direct, WatchFrom::MostRecent).await;
    let mut watches = Vec::new();
    for _ in 0..30 {
        watches.push(stalled(&world.direct, WatchFrom::After(states[0].0)).await);
        assert!(world.backlogs.bytes() <= 32 * MIB, "{}", world.backlogs.bytes());
    }
    assert!(matches!(amid_state.next().await, Err(Error::Expired { .. })));
    assert!(matches!(end(&mut *watches[0], states[1].0).await, Error::TooSlow));
    for (revision, _) in &states[2..] {
        assert_eq!(watches[29].next().await.unwrap().revision(), *revision);
    }
}

#[tokio::test(start_paused = true)]
async fn watchers_that_stall_at_different_times_share_one_bound_on_memory() {
    let world = World::new(1 << 30).await;
    let (mut states, mut watches) = (world.put("a", 1).await, Vec::new());
    for _ in 0..50 {
        let now = states[states.len() - 1].0;
        watches.push((
            now,
            watch(&world.cacher, WatchFrom::After(now)).await,
            watch(&world.cacher, WatchFrom::Any).await,
        ));
        states.extend(world.put("a", 2).await);
    }
    let alive = states.iter().filter(|(_, object)| object.strong_count() > 0).count();
    assert!(alive * MIB <= history::RETAINED_BYTES_MAX + snapshots::SLACK_BYTES, "{alive} of {}", states.len());
    let (from, oldest, amid_state) = &mut watches[0];
    assert!(matches!(end(&mut **oldest, *from).await, Error::TooSlow));
    assert!(matches!(amid_state.next().await, Err(Error::Expired { .. })));
    // Behind the history by a little, and still served.
    let (from, recent, amid_state) = &mut watches[46];
    assert!(world.cacher.stats().history_from > from.next());
    assert_eq!(recent.next().await.unwrap().revision(), from.next());
    assert!(matches!(amid_state.next().await, Ok(Event::Added(_))));
}

#[tokio::test(start_paused = true)]
async fn panic_while_reading_ahead_ends_only_that_watch() {
    let world = World::new(1 << 30).await;
    let states = world.put("a", 2).await;
    world.store.panics.store(true, Ordering::Relaxed);
    let mut failing = watch(&world.direct, WatchFrom::After(states[0].0)).await;
    assert!(matches!(failing.next().await, Err(Error::Unavailable { .. })));
    world.store.panics.store(false, Ordering::Relaxed);
    stalled(&world.direct, WatchFrom::After(states[0].0)).await;
}
