//! Caches and uncached watches over a store that goes away, in paused time.

use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_stall::Stall;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::storage::backend::{BackendWatch, Range, Ranged, Update};
use crate::storage::conformance::{ThingCodec, thing};
use crate::storage::memory::Memory;
use crate::storage::update::{self, Intent, Preconditions};
use crate::storage::{Event, Record, WatchFrom};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Link {
    Up,
    /// Reads fail, and watches have no stream.
    Down,
    /// Reads succeed, and the watches that began before this one deliver nothing.
    SilentBefore(usize),
    /// As etcd's gRPC proxy.
    DropsProgressRequests,
}

#[derive(Debug)]
struct Remote {
    store: Memory,
    link: watch::Sender<Link>,
    outage: Stall,
    watches: AtomicUsize,
}

struct Stream {
    watch: Box<dyn BackendWatch>,
    link: watch::Receiver<Link>,
    number: usize,
}

#[async_trait]
impl BackendWatch for Stream {
    async fn next(&mut self) -> Result<Update, Error> {
        let number = self.number;
        let delivers = |link: &Link| match link {
            Link::SilentBefore(first) => number >= *first,
            link => *link != Link::Down,
        };
        loop {
            self.link.wait_for(delivers).await.map(drop).unwrap();
            tokio::select! {
                biased;
                _ = self.link.changed() => {}
                update = self.watch.next() => return update,
            }
        }
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        if *self.link.borrow() == Link::DropsProgressRequests {
            return Ok(());
        }
        self.watch.request_progress().await
    }
}

#[async_trait]
impl Backend for Remote {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        self.revision().await?;
        self.store.range(range).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.store.count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        self.store.swap(key, expected, write).await
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        self.store.swap_while(others, key, expected, write).await
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        let number = self.watches.fetch_add(1, Ordering::Relaxed);
        Box::new(Stream { watch: self.store.watch(scope, from), link: self.link.subscribe(), number })
    }

    async fn revision(&self) -> Result<Revision, Error> {
        if *self.link.borrow() == Link::Down {
            return Err(Error::unavailable("no leader"));
        }
        self.store.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.store.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        self.store.is_progress_trusted().await
    }

    fn outage(&self) -> Stall {
        self.outage.clone()
    }
}

struct Setting {
    remote: Arc<Remote>,
    cacher: Cacher,
    collection: Collection,
    _feed: AbortOnDropHandle<()>,
}

impl Setting {
    async fn new(store: Memory) -> Setting {
        Setting::over(store, Link::Up).await
    }

    async fn over(store: Memory, link: Link) -> Setting {
        let (link, outage, watches) = (watch::Sender::new(link), Stall::default(), AtomicUsize::new(0));
        let (remote, collection) = (Arc::new(Remote { store, link, outage, watches }), Collection::new("/r", "things"));
        let (cacher, feed) = Cacher::new(remote.clone(), Arc::new(ThingCodec), collection.clone(), Config::default());
        let _feed = AbortOnDropHandle::new(fairlead_task::spawn(feed.run(CancellationToken::new())));
        sleep(SECOND).await;
        Setting { remote, cacher, collection, _feed }
    }

    fn set(&self, link: Link) {
        self.remote.link.send_replace(link);
        if link == Link::Down { self.remote.outage.begin() } else { self.remote.outage.end() }
    }

    /// Writes past the link.
    async fn create(&self, collection: &Collection, name: &str) -> Revision {
        let write = Write::Put { value: thing("ns", name, "", 1), ttl: None };
        self.remote.store.swap(&collection.object(Some("ns"), name).unwrap(), None, write).await.unwrap();
        self.remote.store.revision().await.unwrap()
    }

    /// A watch from now with bookmarks, of which the first is due after 6 s.
    fn options(&self) -> WatchOptions {
        let from = WatchFrom::After(self.cacher.stats().revision);
        let deadline = Some(Instant::now() + 8 * SECOND);
        WatchOptions { bookmarks: true, deadline, ..WatchOptions::new(self.collection.everything(), from) }
    }

    async fn watch(&self) -> Result<Box<dyn Watch>, Error> {
        self.cacher.watch(self.options()).await
    }
}

#[tokio::test(start_paused = true)]
async fn cache_without_a_store_sends_no_bookmark_ends_its_watches_and_recovers() {
    for store in [Memory::default(), Memory::default().without_trusted_progress()] {
        let setting = Setting::new(store).await;
        sleep(60 * SECOND).await;
        assert!(setting.cacher.staleness() < 11 * SECOND);
        let (mut watch, cut) = (setting.watch().await.unwrap(), Instant::now());
        setting.set(Link::Down);
        assert!(matches!(watch.next().await, Err(Error::Ended)));
        assert_eq!(cut.elapsed().as_secs(), 12);
        assert!(matches!(setting.watch().await, Err(Error::NotReady { .. })));
        assert!(setting.cacher.is_stalled() && setting.cacher.staleness() >= 12 * SECOND);

        let options = setting.options();
        let missed = setting.create(&setting.collection, "a").await;
        setting.set(Link::Up);
        sleep(SECOND).await;
        assert_eq!(setting.cacher.watch(options).await.unwrap().next().await.unwrap().revision(), missed);
        assert!(setting.cacher.staleness() <= SECOND);
        assert_eq!(setting.cacher.stats().lists, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn outage_of_eight_seconds_ends_no_cached_watch_and_only_delays_its_bookmark() {
    let setting = Setting::new(Memory::default()).await;
    let mut watch = setting.watch().await.unwrap();
    setting.set(Link::Down);
    assert!(timeout(8 * SECOND, watch.next()).await.is_err());
    setting.set(Link::Up);
    assert!(matches!(timeout(SECOND, watch.next()).await, Ok(Ok(Event::Bookmark { .. }))));
    let created = setting.create(&setting.collection, "a").await;
    assert_eq!(watch.next().await.unwrap().revision(), created);
}

#[tokio::test(start_paused = true)]
async fn silent_stream_is_replaced_and_the_cache_gives_way_if_all_are_silent() {
    for (first_working, is_delivered) in [(1, true), (usize::MAX, false)] {
        let setting = Setting::new(Memory::default()).await;
        let options = WatchOptions { bookmarks: false, ..setting.options() };
        let mut watch = setting.cacher.watch(options).await.unwrap();
        setting.set(Link::SilentBefore(first_working));
        setting.create(&setting.collection, "a").await;
        let next = timeout(25 * SECOND, watch.next()).await.unwrap();
        assert_eq!(matches!(next, Ok(Event::Added(_))), is_delivered, "{next:?}");
        assert_eq!(setting.cacher.is_stalled(), !is_delivered);
    }
}

#[tokio::test(start_paused = true)]
async fn silent_stream_that_cannot_tell_its_progress_is_noticed_by_what_it_misses() {
    for (is_cached, is_deletion) in [(true, false), (true, true), (false, false), (false, true)] {
        for has_working_stream in [true, false] {
            let setting = Setting::new(Memory::default().without_trusted_progress()).await;
            let created = setting.create(&setting.collection, "a").await;
            let options = WatchOptions::new(setting.collection.everything(), WatchFrom::After(created));
            let storage: &dyn Storage = if is_cached { &setting.cacher } else { setting.cacher.shared.direct() };
            let mut watch = storage.watch(options).await.unwrap();

            // A quiet resource in a store that moves on keeps its stream.
            setting.create(&Collection::new("/r", "others"), "a").await;
            assert!(timeout(15 * SECOND, watch.next()).await.is_err());
            let streams = setting.remote.watches.load(Ordering::Relaxed);
            assert!(timeout(60 * SECOND, watch.next()).await.is_err());
            assert_eq!(setting.remote.watches.load(Ordering::Relaxed), streams);
            assert!(setting.cacher.staleness() < 11 * SECOND);

            setting.set(Link::SilentBefore(if has_working_stream { streams } else { usize::MAX }));
            let put = Write::Put { value: thing("ns", "a", "", 2), ttl: None };
            let key = setting.collection.object(Some("ns"), "a").unwrap();
            setting
                .remote
                .store
                .swap(&key, Some(created), if is_deletion { Write::Delete } else { put })
                .await
                .unwrap();
            let next = timeout(30 * SECOND, watch.next()).await.expect("the silence is noticed");
            assert_eq!(next.is_ok(), has_working_stream, "cached: {is_cached}, deletion: {is_deletion}: {next:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_cache_keeps_its_watchers_behind_a_proxy_that_drops_progress_requests() {
    let setting = Setting::over(Memory::default(), Link::DropsProgressRequests).await;
    let mut watch = setting.cacher.watch(WatchOptions { bookmarks: false, ..setting.options() }).await.unwrap();
    setting.create(&Collection::new("/r", "others"), "a").await;
    assert!(timeout(60 * SECOND, watch.next()).await.is_err());
    assert_eq!(setting.remote.watches.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn cache_that_cannot_ask_for_progress_repeats_the_revision_of_a_list_but_not_of_the_future() {
    let untrusted = Memory::default().without_trusted_progress();
    for (store, link) in [(untrusted, Link::Up), (Memory::default(), Link::DropsProgressRequests)] {
        let setting = Setting::over(store, link).await;
        let revision = setting.create(&Collection::new("/r", "others"), "a").await;
        let after = |revision| WatchOptions { from: WatchFrom::After(revision), ..setting.options() };
        let mut watch = setting.cacher.watch(after(revision)).await.unwrap();
        let restore = setting.cacher.shared.restores().latest();
        let ahead = setting.cacher.shared.join(revision.next(), &after(revision.next()), restore);
        let mut ahead = ahead.unwrap().unwrap();
        for within in [11, 61] {
            let next = timeout(within * SECOND, watch.next()).await.unwrap().unwrap();
            assert_eq!(next, Event::Bookmark { revision, initial_events_end: false });
        }
        assert!(timeout(30 * SECOND, ahead.next()).await.is_err());
        let created = setting.create(&setting.collection, "b").await;
        assert_eq!(watch.next().await.unwrap().revision(), created);
    }
}

#[tokio::test(start_paused = true)]
async fn streamed_list_without_progress_gets_bookmarks_at_its_position() {
    let setting = Setting::new(Memory::default().without_trusted_progress()).await;
    let listed = setting.create(&Collection::new("/r", "others"), "a").await;
    let options = WatchOptions { from: WatchFrom::MostRecent, initial_events: true, ..setting.options() };
    let mut watch = setting.cacher.watch(options).await.unwrap();
    let mut next = async || timeout(61 * SECOND, watch.next()).await.unwrap().unwrap();
    for initial_events_end in [true, false] {
        assert_eq!(next().await, Event::Bookmark { revision: listed, initial_events_end });
    }
    let created = setting.create(&setting.collection, "b").await;
    setting.create(&Collection::new("/r", "others"), "b").await;
    assert!(matches!(next().await, Event::Added(_)));
    assert_eq!(next().await, Event::Bookmark { revision: created, initial_events_end: false });
}

#[tokio::test(start_paused = true)]
async fn uncached_watch_ends_with_the_cached_ones_and_new_ones_are_rejected() {
    let setting = Setting::new(Memory::default()).await;
    let direct = setting.cacher.shared.direct();
    let (mut watch, cut) = (direct.watch(setting.options()).await.unwrap(), Instant::now());
    setting.set(Link::Down);
    assert!(matches!(watch.next().await, Err(Error::Ended)));
    assert_eq!(cut.elapsed().as_secs(), 12);
    assert!(matches!(direct.watch(setting.options()).await, Err(Error::NotReady { .. })));
}

#[tokio::test(start_paused = true)]
async fn last_bookmark_has_the_revision_of_the_store() {
    let setting = Setting::new(Memory::default()).await;
    let mut watch = setting.watch().await.unwrap();
    let mut plain = setting.cacher.watch(WatchOptions { bookmarks: false, ..setting.options() }).await.unwrap();
    let revision = setting.create(&Collection::new("/r", "others"), "a").await;
    setting.cacher.send_last_bookmarks(SECOND).await;
    let last = futures::FutureExt::now_or_never(watch.next()).unwrap().unwrap();
    assert_eq!(last, Event::Bookmark { revision, initial_events_end: false });
    assert!(timeout(SECOND, plain.next()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn update_of_an_own_write_needs_no_read_though_the_stream_is_late() {
    let setting = Setting::new(Memory::default()).await;
    setting.set(Link::SilentBefore(usize::MAX));
    let key = setting.collection.object(Some("ns"), "a").unwrap();
    let mut revision = update::create(&setting.cacher, &key, thing("ns", "a", "", 0), None).await.unwrap().revision;
    let reads = setting.remote.store.ranges();
    for number in 1..4 {
        let preconditions = Preconditions { revision: Some(revision), ..Preconditions::default() };
        let change =
            |_: Option<&Arc<Object>>| Ok::<_, Error>(Intent::Put { value: thing("ns", "a", "", number), ttl: None });
        revision =
            update::guaranteed_update(&setting.cacher, &key, &preconditions, change).await.unwrap().object.revision;
    }
    assert_eq!(setting.remote.store.ranges(), reads);
}
