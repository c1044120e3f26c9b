//! Streamed bodies, and the record of progress that tells a slow connection from a stalled one.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Body;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};

use super::pool::Lease;

/// What happens on a client connection. It replaces a timer per read and write.
#[derive(Debug, Default)]
pub(super) struct Activity {
    /// Counts heads and body frames in both directions.
    progress: AtomicUsize,
    /// Counts the frames of request bodies.
    uploads: AtomicUsize,
    /// Requests that wait for a backend, under a timeout of their own.
    waiting: AtomicUsize,
}

/// Suspends [`Activity::stalled`] while it exists.
pub(super) struct Waiting<'a>(&'a Activity);

impl Drop for Waiting<'_> {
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

    pub(super) fn wait(&self) -> Waiting<'_> {
        self.waiting.fetch_add(1, Relaxed);
        Waiting(self)
    }

    /// Returns after `period` without progress.
    pub(super) async fn stalled(&self, period: Duration) {
        unchanged(&self.progress, period, || self.waiting.load(Relaxed) > 0).await;
    }

    /// Returns after `period` without request body data.
    pub(super) async fn upload_stalled(&self, period: Duration) {
        unchanged(&self.uploads, period, || false).await;
    }
}

/// The body of a request to a backend, or of a response to a client.
enum Relayed {
    Upload {
        body: Incoming,
        activity: Arc<Activity>,
        _alive: Arc<()>,
    },
    /// Returns the backend connection to its pool at the end. If it is dropped earlier, that connection is closed.
    Download(Incoming, Arc<Activity>, Option<Lease>),
}

/// The second value can be upgraded for as long as the body is being sent.
pub(super) fn upload(body: Incoming, activity: &Arc<Activity>) -> (Body, Weak<()>) {
    if body.is_end_stream() {
        return (Body::empty(), Weak::new());
    }
    let alive = Arc::new(());
    let upload = Arc::downgrade(&alive);
    (Body::new(Relayed::Upload { body, activity: activity.clone(), _alive: alive }), upload)
}

pub(super) fn download(body: Incoming, activity: &Arc<Activity>, lease: Lease) -> Body {
    let mut lease = Some(lease);
    if let Some(lease) = lease.take_if(|_| body.is_end_stream()) {
        lease.release();
    }
    Body::new(Relayed::Download(body, activity.clone(), lease))
}

impl hyper::body::Body for Relayed {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        Poll::Ready(match self.get_mut() {
            Relayed::Upload { body, activity, .. } => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                activity.uploads.fetch_add(1, Relaxed);
                activity.touch();
                frame
            }
            Relayed::Download(body, activity, lease) => {
                let frame = ready!(Pin::new(&mut *body).poll_frame(context));
                activity.touch();
                let is_last = |frame: &Frame<Bytes>| frame.is_trailers() || body.is_end_stream();
                if let Some(lease) = lease.take_if(|_| frame.as_ref().is_none_or(|it| it.as_ref().is_ok_and(is_last))) {
                    lease.release();
                }
                frame
            }
        })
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
