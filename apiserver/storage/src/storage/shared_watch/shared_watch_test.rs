//! How many watches of the store the watchers of an uncached resource need, in paused time.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::*;
use crate::storage::conformance::{ThingCodec, thing};
use crate::storage::memory::Memory;
use crate::storage::{Collection, Direct, Event, Storage as _, Swapped, Watch, WatchFrom, WatchOptions, Write};

const SECOND: Duration = Duration::from_secs(1);

struct Setting {
    store: Memory,
    direct: Direct,
    things: Collection,
}

impl Setting {
    fn new(store: Memory) -> Setting {
        let things = Collection::new("/r", "things");
        let direct = Direct::new(Arc::new(store.clone()), Arc::new(ThingCodec)).of_collection(&things);
        Setting { store, direct, things }
    }

    async fn create(&self, collection: &Collection, namespace: &str, name: &str) -> Revision {
        let write = Write::Put { value: thing(namespace, name, "", 1), ttl: None };
        match self.store.swap(&collection.object(Some(namespace), name).unwrap(), None, write).await.unwrap() {
            Swapped::Done(revision) => revision,
            Swapped::Lost(_) => panic!("{name} exists"),
        }
    }

    async fn watch(&self, scope: Scope, after: Revision) -> Box<dyn Watch> {
        self.direct.watch(WatchOptions::new(scope, WatchFrom::After(after))).await.unwrap()
    }

    fn readers(&self) -> usize {
        self.direct.shared_watch().readers.lock().iter().filter(|reader| reader.strong_count() > 0).count()
    }
}

/// The revisions of the events that come before the watch falls silent.
async fn revisions(watch: &mut Box<dyn Watch>) -> Vec<Revision> {
    let mut revisions = Vec::new();
    while let Ok(event) = timeout(30 * SECOND, watch.next()).await {
        revisions.push(event.unwrap().revision());
    }
    revisions
}

#[tokio::test(start_paused = true)]
async fn watchers_of_different_namespaces_share_one_watch_of_the_store() {
    let setting = Setting::new(Memory::default());
    let (now, mut watches, mut expected) = (setting.store.revision().await.unwrap(), Vec::new(), Vec::new());
    for namespace in (0..50).map(|n| format!("ns-{n}")) {
        watches.push(setting.watch(setting.things.namespace(&namespace).unwrap(), now).await);
        expected.push(vec![setting.create(&setting.things, &namespace, "a").await]);
    }
    assert_eq!(join_all(watches.iter_mut().map(revisions)).await, expected);
    assert_eq!(setting.store.watches(), 1);
    drop(watches);
    sleep(SECOND).await;
    assert_eq!(setting.readers(), 0);
}

#[tokio::test(start_paused = true)]
async fn watchers_that_begin_ever_earlier_miss_nothing_and_end_up_on_one_watch() {
    for store in [Memory::default(), Memory::default().without_trusted_progress()] {
        let (setting, mut history, mut starts) = (Setting::new(store), Vec::new(), vec![Revision::new(1_000)]);
        for name in (0..20).map(|n| n.to_string()) {
            history.push(setting.create(&setting.things, "ns", &name).await);
        }
        // Revisions in which the resource was quiet.
        for name in (0..10).map(|n| n.to_string()) {
            starts.insert(1, setting.create(&Collection::new("/r", "others"), "ns", &name).await);
        }
        starts.extend(history.iter().rev());
        let mut watches = join_all(starts.iter().map(|start| setting.watch(setting.things.everything(), *start))).await;
        let is_bounded = async {
            loop {
                assert!(setting.readers() <= READERS_MAX);
                sleep(SECOND / 10).await;
            }
        };
        let seen = tokio::select! {
            seen = join_all(watches.iter_mut().map(revisions)) => seen,
            () = is_bounded => unreachable!(),
        };
        for (start, seen) in starts.iter().zip(seen) {
            assert_eq!(seen, history.iter().copied().filter(|it| it > start).collect::<Vec<_>>(), "after {start}");
        }
        assert_eq!(setting.readers(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_current_watcher_does_not_join_a_reader_that_may_still_replay() {
    let setting = Setting::new(Memory::default());
    let old = setting.create(&setting.things, "ns", "a").await;
    let now = setting.create(&Collection::new("/r", "others"), "ns", "a").await;
    let mut watches = Vec::new();
    for start in [old, now] {
        watches.push(setting.watch(setting.things.everything(), start).await);
        assert!(timeout(SECOND / 10, watches.last_mut().unwrap().next()).await.is_err());
    }
    assert_eq!(setting.readers(), 2);
    join_all(watches.iter_mut().map(revisions)).await;
    assert_eq!(setting.readers(), 1);
}

#[tokio::test(start_paused = true)]
async fn compacted_revision_ends_only_the_watcher_that_needs_it() {
    let setting = Setting::new(Memory::default());
    let old = setting.create(&setting.things, "ns", "a").await;
    setting.create(&setting.things, "ns", "b").await;
    let now = setting.create(&setting.things, "ns", "c").await;
    setting.store.compact(now).await.unwrap();
    let [mut late, mut current] =
        [setting.watch(setting.things.everything(), old).await, setting.watch(setting.things.everything(), now).await];
    let created = setting.create(&setting.things, "ns", "d").await;
    let (end, seen) = tokio::join!(late.next(), revisions(&mut current));
    assert!(matches!(end, Err(Error::Expired { .. })), "{end:?}");
    assert_eq!(seen, [created]);
}

#[tokio::test(start_paused = true)]
async fn bookmark_has_the_revision_of_the_store_but_none_of_the_future() {
    let setting = Setting::new(Memory::default());
    let now = setting.store.revision().await.unwrap();
    let options = |after| WatchOptions {
        bookmarks: true,
        ..WatchOptions::new(setting.things.everything(), WatchFrom::After(after))
    };
    let mut watch = setting.direct.watch(options(now)).await.unwrap();
    let mut ahead = setting.direct.watch(options(Revision::new(1_000))).await.unwrap();
    let writing = async {
        sleep(59 * SECOND).await;
        setting.create(&Collection::new("/r", "others"), "ns", "a").await
    };
    let (bookmark, none, revision) = tokio::join!(watch.next(), timeout(130 * SECOND, ahead.next()), writing);
    assert_eq!(bookmark.unwrap(), Event::Bookmark { revision, initial_events_end: false });
    assert!(none.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_watcher_of_a_quiet_namespace_is_seldom_woken_and_never_falls_behind() {
    const CHANGES: usize = 600;
    let setting = Setting::new(Memory::default());
    let now = setting.store.revision().await.unwrap();
    let mut quiet = setting.watch(setting.things.namespace("quiet").unwrap(), now).await;
    let polls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&polls);
    let first = fairlead_task::spawn(async move {
        let mut next = std::pin::pin!(quiet.next());
        let polled = std::future::poll_fn(|cx| {
            counted.fetch_add(1, Ordering::Relaxed);
            next.as_mut().poll(cx)
        });
        polled.await.unwrap().revision()
    });
    sleep(5 * SECOND).await;
    // Several times what a reader keeps.
    for name in (0..CHANGES).map(|n| n.to_string()) {
        let write = Write::Put { value: vec![b' '; 20_000].into(), ttl: None };
        setting.store.swap(&setting.things.object(Some("busy"), &name).unwrap(), None, write).await.unwrap();
        sleep(Duration::from_millis(1)).await;
    }
    assert!(polls.load(Ordering::Relaxed) < CHANGES / 10, "{polls:?}");
    let created = setting.create(&setting.things, "quiet", "a").await;
    let began = Instant::now();
    assert_eq!(first.await.unwrap(), created);
    assert_eq!((began.elapsed(), setting.store.watches()), (Duration::ZERO, 1));
}
