//! Aborts responses that their clients do not read in time.
//!
//! hyper does not poll a body while its client does not read, so a body cannot enforce its own deadline. The task that sends it
//! does: an HTTP/2 stream's task, whose end resets that stream alone, or the task of an HTTP/1.1 or WebSocket connection, whose end
//! closes the connection.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::Response;
use http_body::{Body as _, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep_until};

use super::idle::InFlight;

/// How long a client may read nothing of a response of known length.
const STALL_MAX: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// When the current task is aborted.
    static CUTOFF: Cell<Option<Instant>>;
}

/// In a response's extensions: when it is aborted. Without one, a response of known length may stall for [`STALL_MAX`], and a
/// stream has no limit.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SendLimit {
    /// At this time, unless all of it has been written to the connection.
    Until(Instant),
    /// When no part of it has gone out for so long.
    Stall(Duration),
}

impl SendLimit {
    /// For a response that is complete, and goes out at its client's pace.
    pub(crate) const IN_MEMORY: SendLimit = SendLimit::Stall(STALL_MAX);

    /// Applies the limit to the current task, from now on.
    pub(crate) fn start(self) {
        set(Some(match self {
            SendLimit::Until(deadline) => deadline,
            SendLimit::Stall(longest) => Instant::now() + longest,
        }));
    }
}

fn set(cutoff: Option<Instant>) {
    // Outside `run` a body is only being dropped.
    let _ = CUTOFF.try_with(|current| current.set(cutoff));
}

/// Runs a task that sends responses, until it ends or a response passes its [`SendLimit`].
pub(super) async fn run(task: impl Future<Output = ()>) {
    let mut task = pin!(task);
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    let limited = poll_fn(|cx| {
        if task.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        let Some(cutoff) = CUTOFF.with(Cell::get) else { return Poll::Pending };
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(cutoff)));
        if timer.deadline() != cutoff {
            timer.as_mut().reset(cutoff);
        }
        timer.as_mut().poll(cx)
    });
    CUTOFF.scope(Cell::new(None), limited).await;
}

/// Spawns the task of an HTTP/2 stream within [`run`].
pub(super) fn spawn(stream: BoxFuture<'static, ()>) {
    tokio::spawn(run(stream));
}

/// A response body under its [`SendLimit`].
pub(super) struct Limited {
    body: Body,
    limit: Option<SendLimit>,
    /// With a deadline, until the body's end: shared with every chunk.
    unwritten: Option<Arc<oneshot::Sender<()>>>,
    /// Completes when all chunks have been written. The end waits for it, since hyper forgets a stream that has ended.
    written: Option<oneshot::Receiver<()>>,
    _request: InFlight,
}

/// Starts a response's limit in the current task.
pub(super) fn limited(response: Response<Body>, request: InFlight) -> Response<Limited> {
    let default = response.body().size_hint().exact().map(|_| SendLimit::IN_MEMORY);
    let limit = response.extensions().get::<SendLimit>().copied().or(default);
    limit.into_iter().for_each(SendLimit::start);
    let (unwritten, written) = matches!(limit, Some(SendLimit::Until(_))).then(oneshot::channel).unzip();
    response.map(|body| Limited { body, limit, unwritten: unwritten.map(Arc::new), written, _request: request })
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        if let Some(frame) = ready!(Pin::new(&mut this.body).poll_frame(cx)) {
            if let Some(limit @ SendLimit::Stall(_)) = this.limit {
                limit.start();
            }
            let chunk = |bytes| match &this.unwritten {
                Some(unwritten) => Bytes::from_owner(Chunk { bytes, _unwritten: Arc::clone(unwritten) }),
                None => bytes,
            };
            return Poll::Ready(Some(frame.map(|frame| frame.map_data(chunk))));
        }
        (this.body, this.unwritten) = (Body::empty(), None);
        if let Some(written) = &mut this.written {
            // Nothing is ever sent: it completes when the sender is dropped.
            let _ = ready!(Pin::new(written).poll(cx));
            this.written = None;
        }
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.written.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        set(None);
    }
}

/// Bytes of a body; hyper drops them when they have been written.
struct Chunk {
    bytes: Bytes,
    _unwritten: Arc<oneshot::Sender<()>>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
