//! Probes, caches and watches over members that are slow, hang or are old, in paused time.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_etcd_client::{Channel, FirstCluster};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message;
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

use super::*;
use crate::cacher::{Cacher, Config};
use crate::storage::backend::Update;
use crate::storage::conformance::{ThingCodec, thing};
use crate::storage::{Collection, Direct, Event, Storage, Watch, WatchFrom, WatchOptions};

const SECOND: Duration = Duration::from_secs(1);
const NEVER: Duration = Duration::from_secs(100_000);
const NEW: &str = "3.5.13";
const OLD: &str = "3.5.12";
/// The size of a frame, and its time at 1 Mbit/s.
const FRAME: (usize, Duration) = (16_384, Duration::from_millis(131));

/// A member of a store without objects, whose revision rises every second.
struct Member {
    id: u64,
    version: &'static str,
    born: Instant,
    response_time: watch::Sender<Duration>,
    /// Streams that were opened earlier are silent.
    first_working: AtomicUsize,
    watches: AtomicUsize,
    progress_requests: AtomicUsize,
    /// For each value, its streams get a new object.
    values: broadcast::Sender<Bytes>,
}

fn framed(message: &impl Message) -> Bytes {
    [&[0][..], &u32::try_from(message.encoded_len()).unwrap().to_be_bytes(), &message.encode_to_vec()].concat().into()
}

impl Member {
    fn revision(&self) -> i64 {
        5 + i64::try_from(self.born.elapsed().as_secs()).unwrap()
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { member_id: self.id, revision: self.revision(), ..Default::default() })
    }

    fn due(&self) -> Instant {
        Instant::now() + *self.response_time.borrow()
    }

    async fn serve(self: Arc<Self>, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        let (due, header) = (self.due(), self.header());
        let message = match request.uri().path().rsplit('/').next().unwrap() {
            "Watch" => return Ok(http::Response::new(self.watch(request.into_body()))),
            "Status" => framed(&pb::StatusResponse { header, version: self.version.into(), ..Default::default() }),
            // Any response with nothing but a header.
            _ => framed(&pb::RangeResponse { header, ..Default::default() }),
        };
        sleep_until(due).await;
        let ok = Frame::trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect());
        let frames = futures::stream::iter([Frame::data(message), ok]).map(Ok::<_, Infallible>);
        Ok(http::Response::new(Body::new(StreamBody::new(frames))))
    }

    fn watch(self: Arc<Self>, mut requests: Body) -> Body {
        let (number, mut values) = (self.watches.fetch_add(1, Ordering::Relaxed), self.values.subscribe());
        let (link, arriving) = mpsc::unbounded();
        fairlead_task::spawn(async move {
            for created in std::iter::once(true).chain(std::iter::repeat(false)) {
                let mut response = pb::WatchResponse { created, ..Default::default() };
                tokio::select! {
                    request = requests.frame() => match request {
                        Some(_) => _ = self.progress_requests.fetch_add(usize::from(!created), Ordering::Relaxed),
                        None => return,
                    },
                    Ok(value) = values.recv(), if !created => {
                        let (key, revision) = ("/r/things/ns/a".into(), self.revision() + 1);
                        let kv = mvccpb::KeyValue { key, value, create_revision: revision, mod_revision: revision, ..Default::default() };
                        response.events.push(mvccpb::Event { kv: Some(kv), ..Default::default() });
                    }
                }
                response.header = self.header();
                let is_sent = created || number >= self.first_working.load(Ordering::Relaxed);
                if is_sent && link.unbounded_send((self.due(), framed(&response))).is_err() {
                    return;
                }
            }
        });
        let frames = arriving.flat_map(|(due, message): (Instant, Bytes)| {
            let frames: Vec<_> = message.chunks(FRAME.0).map(Bytes::copy_from_slice).collect();
            futures::stream::iter(frames).then(move |frame| {
                let takes = if frame.len() == FRAME.0 { FRAME.1 } else { Duration::ZERO };
                sleep_until(due.max(Instant::now() + takes)).map(|()| Ok::<_, Infallible>(Frame::data(frame)))
            })
        });
        Body::new(StreamBody::new(frames))
    }
}

struct Store {
    members: Vec<Arc<Member>>,
    backend: Arc<Etcd>,
    things: Collection,
}

impl Store {
    fn of(versions: &[&'static str]) -> Store {
        let member = |(id, version): (u64, &&'static str)| {
            let (response_time, first_working, watches, progress_requests) = Default::default();
            let (born, values) = (Instant::now(), broadcast::Sender::new(4));
            Arc::new(Member { id, version, born, response_time, first_working, watches, progress_requests, values })
        };
        let members: Vec<_> = (1..).zip(versions).map(member).collect();
        let channels = members.iter().cloned().map(|member| {
            let name = member.id.to_string();
            (name, Channel::service(tower::service_fn(move |request| Arc::clone(&member).serve(request))))
        });
        let client = Client::over(channels, client_options()).unwrap().with_cluster_check(FirstCluster::Any);
        Store { members, backend: Arc::new(Etcd::new(client)), things: Collection::new("/r", "things") }
    }

    fn respond_in(&self, time: Duration) {
        self.members.iter().for_each(|member| _ = member.response_time.send_replace(time));
    }

    fn sum(&self, counter: impl Fn(&Member) -> &AtomicUsize) -> usize {
        self.members.iter().map(|member| counter(member).load(Ordering::Relaxed)).sum()
    }

    fn create(&self, value: &Bytes) {
        self.members.iter().for_each(|member| drop(member.values.send(value.clone())));
    }

    async fn cacher(&self) -> Cacher {
        let (cacher, feed) =
            Cacher::new(self.backend.clone(), Arc::new(ThingCodec), self.things.clone(), Config::default());
        fairlead_task::spawn(feed.run(CancellationToken::new()));
        sleep(2 * SECOND).await;
        cacher
    }

    /// A cached and an uncached watch, which have been open for a while. The store is probed as by an apiserver.
    async fn watches(&self) -> [Box<dyn Watch>; 2] {
        let probed = Arc::clone(&self.backend);
        fairlead_task::spawn(async move {
            loop {
                sleep(SECOND).await;
                probed.probe().await.ok();
            }
        });
        let (cacher, direct) = (self.cacher().await, Direct::new(self.backend.clone(), Arc::new(ThingCodec)));
        let options = WatchOptions::new(self.things.everything(), WatchFrom::MostRecent);
        let mut watches = [cacher.watch(options.clone()).await.unwrap(), direct.watch(options).await.unwrap()];
        assert_eq!(next(&mut watches, 3).await, ["nothing"; 2]);
        watches
    }
}

/// What each watch brings within so many seconds.
async fn next(watches: &mut [Box<dyn Watch>; 2], seconds: u32) -> Vec<&'static str> {
    let next = watches.iter_mut().map(async |watch| match timeout(seconds * SECOND, watch.next()).await {
        Ok(Ok(Event::Added(_))) => "object",
        Ok(Err(Error::Ended)) => "end",
        Ok(other) => panic!("{other:?}"),
        Err(_) => "nothing",
    });
    futures::future::join_all(next).await
}

#[tokio::test(start_paused = true)]
async fn slow_store_ends_no_watch_and_a_request_takes_one_round_trip() {
    for (versions, seconds) in [&[NEW][..], &[NEW; 3]].into_iter().flat_map(|it| [2, 4, 7, 10].map(|time| (it, time))) {
        let store = Store::of(versions);
        let mut watches = store.watches().await;
        store.respond_in(seconds * SECOND);
        assert_eq!(next(&mut watches, 90).await, ["nothing"; 2], "{seconds} s");
        let begun = Instant::now();
        store.backend.revision().await.unwrap();
        assert_eq!(begun.elapsed().as_secs(), u64::from(seconds));
        store.create(&thing("ns", "a", "", 1));
        assert_eq!(next(&mut watches, seconds + 1).await, ["object"; 2], "{seconds} s");
        assert_eq!(store.sum(|member| &member.watches), 2, "{seconds} s: no stream was given up");
    }
}

#[tokio::test(start_paused = true)]
async fn watch_opens_on_a_slow_store() {
    let store = Store::of(&[NEW]);
    store.respond_in(10 * SECOND);
    let mut watch = store.backend.watch(&store.things.everything(), Revision::new(6));
    watch.request_progress().await.unwrap();
    assert!(matches!(timeout(21 * SECOND, watch.next()).await, Ok(Ok(Update::Progress(_)))));
}

#[tokio::test(start_paused = true)]
async fn all_watches_end_after_thirteen_seconds_without_a_response() {
    let store = Store::of(&[NEW]);
    let mut watches = store.watches().await;
    store.respond_in(NEVER);
    assert_eq!(next(&mut watches, 12).await, ["nothing"; 2]);
    assert_eq!(next(&mut watches, 3).await, ["end"; 2]);
}

#[tokio::test(start_paused = true)]
async fn silent_stream_is_replaced_and_watches_end_if_all_are_silent() {
    for (first_working, expected) in [(2, "nothing"), (usize::MAX, "end")] {
        let store = Store::of(&[NEW]);
        let mut watches = store.watches().await;
        store.members[0].first_working.store(first_working, Ordering::Relaxed);
        assert_eq!(next(&mut watches, 25).await, [expected; 2]);
        if expected == "nothing" {
            store.create(&thing("ns", "a", "", 1));
            assert_eq!(next(&mut watches, 1).await, ["object"; 2]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn large_change_on_a_slow_link_keeps_its_stream() {
    let store = Store::of(&[NEW]);
    let mut watches = store.watches().await;
    // 32 s at 1 Mbit/s.
    store.create(&thing("ns", "a", &"x".repeat(4_000_000), 1));
    assert_eq!(next(&mut watches, 40).await, ["object"; 2]);
    assert_eq!(store.sum(|member| &member.watches), 2);
}

#[tokio::test(start_paused = true)]
async fn absent_member_keeps_no_streaming_list_from_the_cache() {
    let store = Store::of(&[OLD, NEW, NEW]);
    store.members[0].response_time.send_replace(NEVER);
    let cacher = store.cacher().await;
    let (watches, begun) = (store.sum(|member| &member.watches), Instant::now());
    let options = WatchOptions::new(store.things.everything(), WatchFrom::MostRecent);
    let mut watch = cacher.watch(WatchOptions { initial_events: true, ..options }).await.unwrap();
    assert!(matches!(watch.next().await, Ok(Event::Bookmark { initial_events_end: true, .. })));
    assert_eq!((cacher.stats().watchers, store.sum(|member| &member.watches)), (1, watches));
    assert!(begun.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn progress_is_asked_only_of_a_member_that_has_it_in_order() {
    let store = Store::of(&[NEW, OLD]);
    let [new, old] = [&store.members[0], &store.members[1]];
    store.backend.revision().await.unwrap();
    old.response_time.send_replace(NEVER);
    sleep(3 * SECOND).await;
    let cacher = store.cacher().await;
    for (up, down, is_trusted) in [(new, old, true), (old, new, false), (new, old, true)] {
        up.response_time.send_replace(Duration::ZERO);
        down.response_time.send_replace(NEVER);
        sleep(30 * SECOND).await;
        let options = WatchOptions::new(store.things.everything(), WatchFrom::MostRecent);
        let _watch = cacher.watch(options).await.unwrap();
        assert_eq!(cacher.stats().watchers == 1, is_trusted, "whether the cache serves it");
    }
    assert!(old.watches.load(Ordering::Relaxed) > 0);
    assert_eq!(old.progress_requests.load(Ordering::Relaxed), 0);
}
