//! Streamed bodies, and the record of progress that tells a slow connection from a stalled one.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Body;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use tokio::time::{Sleep, sleep};

use super::pool::Lease;

/// What happens on a client connection. It replaces a timer per read and write.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Counts heads and body frames in both directions.
    progress: AtomicUsize,
    /// Requests that wait for a backend, under a timeout of their own.
    waiting: AtomicUsize,
}

/// Suspends [`Activity::stalled`] while it exists.
pub(super) struct Waiting(Arc<Activity>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
        self.0.touch();
    }
}

/// Returns when `counter` has stayed the same for `period`, or up to a quarter longer, while `is_excused` was false.
async fn unchanged(counter: &AtomicUsize, period: Duration, is_excused: impl Fn() -> bool) {
    let mut quarters = 0;
    while quarters < 4 {
        let before = counter.load(Relaxed);
        tokio::time::sleep(period / 4).await;
        quarters = if counter.load(Relaxed) == before && !is_excused() { quarters + 1 } else { 0 };
    }
}

impl Activity {
    pub(super) fn touch(&self) {
        self.progress.fetch_add(1, Relaxed);
    }

    pub(super) fn wait(self: &Arc<Activity>) -> Waiting {
        self.waiting.fetch_add(1, Relaxed);
        Waiting(self.clone())
    }

    /// Returns after `period` without progress.
    pub(super) async fn stalled(&self, period: Duration) {
        unchanged(&self.progress, period, || self.waiting.load(Relaxed) > 0).await;
    }
}

/// The progress of one request's body.
pub(super) struct Sent {
    frames: AtomicUsize,
    bytes: AtomicU64,
    bytes_max: u64,
}

impl Sent {
    pub(super) fn is_too_large(&self) -> bool {
        self.bytes.load(Relaxed) > self.bytes_max
    }

    /// Returns after `period` without data, not counting the time while `is_excused`.
    pub(super) async fn stalled(&self, period: Duration, is_excused: impl Fn() -> bool) {
        unchanged(&self.frames, period, is_excused).await;
    }
}

/// A route's own timeout between the parts of a response. While it runs, the connection's is suspended.
struct ReadTimer {
    period: Duration,
    running: Option<(Pin<Box<Sleep>>, Waiting)>,
}

/// The body of a request to a backend, or of a response to a client.
enum Relayed {
    Upload {
        body: Incoming,
        activity: Arc<Activity>,
        sent: Arc<Sent>,
        _alive: Arc<()>,
    },
    /// Returns the backend connection to its pool at the end. If it is dropped earlier, that connection is closed.
    Download(Incoming, Arc<Activity>, Option<Lease>, Option<ReadTimer>),
}

/// The second value can be upgraded for as long as the body is being sent.
pub(super) fn upload(
    body: Incoming,
    activity: &Arc<Activity>,
    bytes_max: Option<u64>,
) -> (Body, Weak<()>, Option<Arc<Sent>>) {
    if body.is_end_stream() {
        return (Body::empty(), Weak::new(), None);
    }
    let sent = Arc::new(Sent { frames: 0.into(), bytes: 0.into(), bytes_max: bytes_max.unwrap_or(u64::MAX) });
    let alive = Arc::new(());
    let upload = Arc::downgrade(&alive);
    (
        Body::new(Relayed::Upload { body, activity: activity.clone(), sent: sent.clone(), _alive: alive }),
        upload,
        Some(sent),
    )
}

pub(super) fn download(body: Incoming, activity: &Arc<Activity>, lease: Lease, timeout: Option<Duration>) -> Body {
    let mut lease = Some(lease);
    if let Some(lease) = lease.take_if(|_| body.is_end_stream()) {
        lease.release();
    }
    Body::new(Relayed::Download(
        body,
        activity.clone(),
        lease,
        timeout.map(|period| ReadTimer { period, running: None }),
    ))
}

pub(super) async fn discard(mut body: Body) {
    while let Some(Ok(_)) = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
}

impl hyper::body::Body for Relayed {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = match self.get_mut() {
            Relayed::Upload { body, activity, sent, .. } => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                let data = frame.as_ref().and_then(|it| it.as_ref().ok()?.data_ref());
                sent.bytes.fetch_add(data.map_or(0, |it| it.len() as u64), Relaxed);
                sent.frames.fetch_add(1, Relaxed);
                if sent.is_too_large() {
                    return Poll::Ready(Some(Err("the request body is too large".into())));
                }
                activity.touch();
                frame
            }
            Relayed::Download(body, activity, lease, timer) => {
                let polled = Pin::new(&mut *body).poll_frame(context);
                if let Some(ReadTimer { period, running }) = timer {
                    if polled.is_pending() {
                        ready!(
                            running
                                .get_or_insert_with(|| (Box::pin(sleep(*period)), activity.wait()))
                                .0
                                .as_mut()
                                .poll(context)
                        );
                        return Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::TimedOut).into())));
                    }
                    *running = None;
                }
                let frame = ready!(polled);
                activity.touch();
                let is_last = |frame: &Frame<Bytes>| frame.is_trailers() || body.is_end_stream();
                if let Some(lease) = lease.take_if(|_| frame.as_ref().is_none_or(|it| it.as_ref().is_ok_and(is_last))) {
                    lease.release();
                }
                frame
            }
        };
        Poll::Ready(frame.map(|it| it.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Relayed::Upload { body, .. } | Relayed::Download(body, ..) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Relayed::Upload { body, .. } | Relayed::Download(body, ..) => body.size_hint(),
        }
    }
}
