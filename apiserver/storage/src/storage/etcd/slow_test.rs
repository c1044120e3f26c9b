//! Probes and watches of a member whose responses are late, in paused time.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use fairlead_client::etcd::{Channel, Options};
use futures::{StreamExt as _, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message as _;
use tokio::time::{sleep, timeout};

use super::*;
use crate::storage::outage::{UNCACHED_PATIENCE, cut_off};

const SECOND: Duration = Duration::from_secs(1);
const NEVER: u32 = 1000;

/// A store with one key, which responds to its nth request after `seconds(n)`.
fn store(seconds: impl Fn(usize) -> u32 + Clone + Send + Sync + 'static) -> Etcd {
    let requests = Arc::new(AtomicUsize::new(0));
    let member = tower::service_fn(move |request: http::Request<tonic::body::Body>| {
        let delay = seconds(requests.fetch_add(1, Ordering::Relaxed)) * SECOND;
        async move {
            sleep(delay).await;
            let is_watch = request.uri().path().ends_with("/Watch");
            let header = Some(pb::ResponseHeader { revision: 5, ..Default::default() });
            let kvs = vec![mvccpb::KeyValue { key: "/r/a".into(), mod_revision: 5, ..Default::default() }];
            let message = match is_watch {
                true => pb::WatchResponse { header, created: true, ..Default::default() }.encode_to_vec(),
                false => pb::RangeResponse { header, kvs, ..Default::default() }.encode_to_vec(),
            };
            let framed = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
            let ok = Frame::trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect());
            let frames = [Frame::data(Bytes::from(framed))].into_iter().chain((!is_watch).then_some(ok));
            let frames = stream::iter(frames).map(Ok::<_, Infallible>).chain(stream::pending());
            Ok::<_, Infallible>(http::Response::new(StreamBody::new(frames)))
        }
    });
    Etcd::new(Client::over([("slow".to_owned(), Channel::service(member))], Options::default()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn late_response_is_contact_and_a_lost_request_does_not_hide_the_store() {
    for (first, later, ends_after) in [(4, 4, 4), (11, 11, 11), (NEVER, 0, 1)] {
        let (store, started) = (store(move |n| if n == 0 { first } else { later }), Instant::now());
        assert_eq!(store.probe().await.unwrap().revision, Revision::new(5));
        assert_eq!((started.elapsed().as_secs(), store.outage().is_running()), (ends_after, false));
    }
    let store = store(|_| NEVER);
    store.probe().await.unwrap_err();
    assert_eq!(store.outage().duration().as_secs(), 11, "from a second after it was sent");
}

/// When a new uncached watch is cut off, if its stream and the two reads that verify it take these times.
async fn cut_off_after(seconds: fn(usize) -> u32) -> Option<u64> {
    let store = store(move |n| n.checked_sub(1).map_or(0, seconds));
    let scope = Scope::Object(Key::new("/r/a"));
    // It becomes the witness.
    store.range(Range { scope: &scope, start: None, limit: None, revision: None }).await.unwrap();
    let (mut watch, stream, started) = (store.watch(&scope, Revision::new(6)), Stall::default(), Instant::now());
    watch.report_to(stream.clone());
    tokio::select! {
        () = cut_off(&store, &stream, UNCACHED_PATIENCE) => Some(started.elapsed().as_secs()),
        next = timeout(60 * SECOND, watch.next()) => next.err().map(|_| None).expect("nothing changes"),
    }
}

#[tokio::test(start_paused = true)]
async fn each_response_on_the_way_to_a_stream_is_progress() {
    assert_eq!(cut_off_after(|_| 2).await, None);
    assert_eq!(cut_off_after(|_| 4).await, None);
    assert_eq!(cut_off_after(|_| NEVER).await, Some(4));
    assert_eq!(cut_off_after(|n| if n == 0 { 2 } else { NEVER }).await, Some(6));
}
