//! Time limits that measure a lack of progress, so that a large response on a slow link is not taken for a dead member.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use http::Response;
use http_body_util::BodyExt as _;
use tokio::time::{Instant, sleep_until};
use tonic::body::Body;

/// A frame of this size is part of a large message.
const BULK_FRAME_BYTES: usize = 8 << 10;
/// A connection counts as busy for this long after such a frame.
const BUSY: Duration = Duration::from_millis(250);

/// When data last arrived. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrival(Arc<Mutex<Option<Instant>>>);

impl Arrival {
    fn record(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn last(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_recent(&self) -> bool {
        self.last().is_some_and(|last| last.elapsed() < BUSY)
    }
}

/// The progress of one response.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    response: Arrival,
    /// Of large messages on its connection, behind which the response may be queued.
    bulk: Arrival,
    /// Counts the bytes of its own large messages.
    bulk_bytes: Option<Arc<AtomicU64>>,
}

impl Transfer {
    pub(super) fn new(bulk: &Arrival) -> Transfer {
        Transfer { response: Arrival::default(), bulk: bulk.clone(), bulk_bytes: None }
    }

    pub(super) fn counting(self, bulk_bytes: &Arc<AtomicU64>) -> Transfer {
        Transfer { bulk_bytes: Some(Arc::clone(bulk_bytes)), ..self }
    }

    pub(super) fn observe(self, response: Response<Body>) -> Response<Body> {
        response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                self.response.record();
                if let Some(data) = frame.data_ref().filter(|data| data.len() >= BULK_FRAME_BYTES) {
                    self.bulk.record();
                    if let Some(bulk_bytes) = &self.bulk_bytes {
                        bulk_bytes.fetch_add(data.len() as u64, Ordering::Relaxed);
                    }
                }
                frame
            }))
        })
    }

    /// Returns at `limit`, or once no part of the response has arrived for `stall`. A busy connection defers that until `deadline`.
    pub(super) async fn stalled(&self, mut limit: Instant, stall: Duration, deadline: Instant) {
        loop {
            sleep_until(limit).await;
            let receiving = self.response.last().map(|last| last + stall);
            let queued = self.bulk.last().map(|last| deadline.min(last + BUSY));
            match receiving.max(queued) {
                Some(later) if later > limit => limit = later,
                _ => return,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::StreamExt as _;
    use http_body_util::StreamBody;
    use hyper::body::Frame;
    use prost::Message as _;

    use super::*;
    use crate::{Channel, Client, Options, kv, mvccpb, pb};

    /// A member that sends a response of 100 kB at 1 kB a second, and hangs after `seconds`.
    fn slow(seconds: usize) -> Client {
        let member = tower::service_fn(move |_: http::Request<Body>| async move {
            let kvs = vec![mvccpb::KeyValue { value: vec![0; 100_000].into(), ..Default::default() }];
            let message = pb::RangeResponse { kvs, ..Default::default() }.encode_to_vec();
            let framed = [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat();
            let mut frames: Vec<_> = framed.chunks(1_000).map(Bytes::copy_from_slice).map(Frame::data).collect();
            frames.push(Frame::trailers([("grpc-status".parse().unwrap(), 0.into())].into_iter().collect()));
            let frames = futures::stream::iter(frames).take(seconds).then(|frame| async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok::<_, Infallible>(frame)
            });
            Ok::<_, Infallible>(Response::new(StreamBody::new(frames.chain(futures::stream::pending()))))
        });
        Client::over([("slow".to_owned(), Channel::service(member))], Options::default()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn read_lasts_as_long_as_its_response_arrives() {
        assert!(slow(usize::MAX).range(kv::key("a")).await.is_err());
        let response = slow(usize::MAX).with_stall_timeouts(Duration::ZERO).range(kv::key("a")).await.unwrap();
        assert_eq!(response.kvs[0].value.len(), 100_000);

        for (sends_for, patience, fails_after) in [(20, 0, 23), (0, 60, 60)] {
            let (client, started) =
                (slow(sends_for).with_stall_timeouts(Duration::from_secs(patience)), Instant::now());
            assert!(client.range(kv::key("a")).await.is_err());
            assert_eq!(started.elapsed().as_secs(), fails_after);
        }
    }
}
