//! Bounds the DATA frames that wait in the h2 library, by reading request bodies ahead of their handlers.
//!
//! h2 charges each buffered frame the bytes that it is short of 256, and closes the connection (`too_many_data_frames`) once they
//! add up to half of its window: at about 17,000 keep-alive requests. A handler stops reading while it waits for a leader or for
//! its client, or while its thread does not run. So after each [`UNREAD_BYTES_MAX`] of frames, the connection's own task moves
//! what the handlers have not taken into one buffer for each stream, and only then reads on. It never waits for another task.
//! Does not: take more than [`BUFFERED_BYTES_MAX`] of a stream. The rest stays in h2, and counts against its limits.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::{Context, Poll, Waker};

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http_body::{Body as _, Frame, SizeHint};

use super::small_frames::SMALL_BYTES;

/// Bytes that h2 gets between two passes over the bodies, besides one read from the socket. A small frame counts as
/// [`SMALL_BYTES`], so this is an eighth of h2's limit.
const UNREAD_BYTES_MAX: usize = 512 << 10;

/// Bytes read ahead for one stream, besides one frame: 70,000 keep-alive requests.
const BUFFERED_BYTES_MAX: usize = 1 << 20;

/// Buffered bytes that are passed to the handler at once.
const CHUNK_BYTES: usize = 16 << 10;

/// The request bodies of one connection. Only that connection's task calls it.
#[derive(Default)]
pub(super) struct ReadAhead {
    /// What h2 has got since the last pass, and so may still hold.
    unread_bytes: AtomicUsize,
    bodies: Mutex<Vec<Weak<Mutex<Buffered>>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder panics")
}

impl ReadAhead {
    /// Returns a body with the same bytes, trailers and error. Dropping it drops `body`.
    pub(super) fn wrap(&self, body: Body) -> Body {
        let buffered = Buffered { bytes: BytesMut::new(), last: None, rest: body, reader: Waker::noop().clone() };
        let (buffered, mut bodies) = (Arc::new(Mutex::new(buffered)), lock(&self.bodies));
        if bodies.len() == bodies.capacity() {
            bodies.retain(|body| body.strong_count() > 0);
            let open = bodies.len();
            bodies.reserve(open);
        }
        bodies.push(Arc::downgrade(&buffered));
        Body::new(Reader(buffered))
    }

    /// Counts a DATA frame that h2 gets.
    pub(super) fn count(&self, payload_bytes: usize) {
        self.unread_bytes.fetch_add(payload_bytes.max(SMALL_BYTES), Ordering::Relaxed);
    }

    /// Whether h2 must get nothing more before [`ReadAhead::make_room`].
    pub(super) fn is_full(&self) -> bool {
        self.unread_bytes.load(Ordering::Relaxed) >= UNREAD_BYTES_MAX
    }

    /// Empties h2 if it is full. Call it between two polls of the connection: every stream has its body by then.
    pub(super) fn make_room(&self) {
        if self.is_full() {
            lock(&self.bodies).retain(|body| body.upgrade().inspect(|body| lock(body).fill()).is_some());
            self.unread_bytes.store(0, Ordering::Relaxed);
        }
    }
}

/// A body, in the order of its fields.
struct Buffered {
    bytes: BytesMut,
    /// Trailers or an error.
    last: Option<Result<Frame<Bytes>, axum::Error>>,
    rest: Body,
    /// The task that has last waited for `rest`, which keeps only the waker of its last poll.
    reader: Waker,
}

impl Buffered {
    fn fill(&mut self) {
        let mut cx = Context::from_waker(&self.reader);
        while self.bytes.len() < BUFFERED_BYTES_MAX && !self.rest.is_end_stream() {
            let Poll::Ready(next) = Pin::new(&mut self.rest).poll_frame(&mut cx) else { return };
            match next.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(data) => self.bytes.extend_from_slice(data),
                None => (self.last, self.rest) = (next, Body::empty()),
            }
        }
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if !self.bytes.is_empty() {
            // The last chunk takes the allocation along.
            let is_last = self.bytes.len() <= CHUNK_BYTES;
            let chunk = if is_last { std::mem::take(&mut self.bytes) } else { self.bytes.split_to(CHUNK_BYTES) };
            return Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))));
        }
        if self.last.is_some() {
            return Poll::Ready(self.last.take());
        }
        self.reader.clone_from(cx.waker());
        Pin::new(&mut self.rest).poll_frame(cx)
    }
}

/// The handler's end of a body.
struct Reader(Arc<Mutex<Buffered>>);

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        fail::fail_point!("beforeReadRequestBody");
        lock(&self.0).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        let body = lock(&self.0);
        body.bytes.is_empty() && body.last.is_none() && body.rest.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let body = lock(&self.0);
        let buffered = body.bytes.len() as u64;
        let exact = body.rest.size_hint().exact().and_then(|rest| rest.checked_add(buffered));
        exact.map_or_else(SizeHint::new, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt as _, SinkExt as _, stream};
    use http_body_util::BodyExt as _;

    use super::*;

    fn pass(ahead: &ReadAhead) {
        ahead.count(UNREAD_BYTES_MAX);
        ahead.make_room();
        assert!(!ahead.is_full());
    }

    #[test]
    fn a_full_buffer_takes_no_more_and_holds_up_no_other_stream() {
        let (ahead, taken) = (ReadAhead::default(), [(); 2].map(|()| Arc::new(AtomicUsize::new(0))));
        let endless = |taken: &Arc<AtomicUsize>| {
            let counted = Arc::clone(taken);
            ahead.wrap(Body::from_stream(stream::repeat_with(move || {
                counted.fetch_add(1024, Ordering::SeqCst);
                Ok::<_, axum::Error>(Bytes::from_static(&[0; 1024]))
            })))
        };
        let (stalled, mut read) = (endless(&taken[0]), endless(&taken[1]));
        pass(&ahead);
        assert!(read.frame().now_or_never().is_some());
        pass(&ahead);
        let expected = [BUFFERED_BYTES_MAX, BUFFERED_BYTES_MAX + CHUNK_BYTES];
        assert_eq!(taken.each_ref().map(|taken| taken.load(Ordering::SeqCst)), expected);
        drop(stalled);
        assert_eq!(Arc::strong_count(&taken[0]), 1, "the wrapped body is dropped");
    }

    #[tokio::test]
    async fn an_error_follows_the_data_before_it() {
        let (ahead, items) = (ReadAhead::default(), [Ok("a"), Ok("b"), Err(std::io::Error::other("reset"))]);
        let mut body = ahead.wrap(Body::from_stream(stream::iter(items)));
        pass(&ahead);
        pass(&ahead);
        assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), "ab");
        assert!(!body.is_end_stream());
        assert_eq!(body.frame().await.unwrap().unwrap_err().to_string(), "reset");
        assert!(body.frame().await.is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_handler_is_still_woken_after_a_pass() {
        let (ahead, (mut sender, receiver)) = (ReadAhead::default(), futures::channel::mpsc::channel(1));
        let mut body = ahead.wrap(Body::from_stream(receiver));
        let reading = fairlead_task::spawn(async move { body.frame().await.unwrap().unwrap().into_data().unwrap() });
        let second = std::time::Duration::from_secs(1);
        tokio::time::sleep(second).await;
        pass(&ahead);
        sender.send(Ok::<_, axum::Error>("a")).await.unwrap();
        assert_eq!(tokio::time::timeout(second, reading).await.unwrap().unwrap(), "a");
    }

    #[test]
    fn finished_requests_are_forgotten() {
        let ahead = ReadAhead::default();
        (0..1000).for_each(|_| drop(ahead.wrap(Body::from("a"))));
        assert!(lock(&ahead.bodies).len() < 10);
    }
}
