//! Reads the request body of a client's stream ahead of its handler, into one bounded buffer.
//!
//! The h2 library closes a connection that has about 17,000 small DATA frames buffered, whatever its flow-control window.
//! A handler stops reading while it waits for a leader or for its client to take responses, so a task of its own keeps
//! taking the frames. Beyond [`BYTES_MAX`] they stay in h2 and count against its limits.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use futures::StreamExt;
use http_body::Frame;
use http_body_util::BodyExt;
use tokio::io::{AsyncWriteExt, DuplexStream, duplex};
use tokio_util::io::ReaderStream;
use tokio_util::task::AbortOnDropHandle;

/// Bytes read ahead for one stream: 70,000 keep-alive requests.
const BYTES_MAX: usize = 1 << 20;

/// Bytes passed to the handler at once.
const CHUNK_BYTES: usize = 1 << 10;

/// The same bytes as the wrapped body, then its error if it has one. Dropping it drops the wrapped body.
pub(super) struct ReadAhead {
    buffered: ReaderStream<DuplexStream>,
    /// `None` once its result has been returned.
    task: Option<AbortOnDropHandle<Result<(), axum::Error>>>,
}

impl ReadAhead {
    pub(super) fn new(mut body: Body) -> ReadAhead {
        let (mut writer, reader) = duplex(BYTES_MAX);
        let copy = async move {
            while let Some(frame) = body.frame().await {
                if let Some(data) = frame?.data_ref() {
                    writer.write_all(data).await.map_err(axum::Error::new)?;
                }
            }
            Ok(())
        };
        // One turn must take all that the connection read in its turn, which is more than tokio's budget of 128 writes.
        let task = AbortOnDropHandle::new(fairlead_task::spawn(tokio::task::unconstrained(copy)));
        ReadAhead { buffered: ReaderStream::with_capacity(reader, CHUNK_BYTES), task: Some(task) }
    }
}

impl http_body::Body for ReadAhead {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(data) = ready!(self.buffered.poll_next_unpin(cx)) {
            return Poll::Ready(Some(data.map(Frame::data).map_err(axum::Error::new)));
        }
        let Some(task) = &mut self.task else { return Poll::Ready(None) };
        let ended = ready!(Pin::new(task).poll(cx)).map_err(axum::Error::new).and_then(|ended| ended);
        self.task = None;
        Poll::Ready(ended.err().map(Err))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::stream;

    use super::*;
    use crate::rpc::testing::settle;

    #[tokio::test]
    async fn reading_stops_at_the_limit_and_ends_on_drop() {
        let taken = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&taken);
        let endless = stream::repeat_with(move || {
            counted.fetch_add(1024, Ordering::SeqCst);
            Ok::<_, axum::Error>(Bytes::from_static(&[0; 1024]))
        });
        let ahead = ReadAhead::new(Body::from_stream(endless));
        settle().await;
        assert_eq!(taken.load(Ordering::SeqCst), BYTES_MAX + 1024);
        drop(ahead);
        settle().await;
        assert_eq!(Arc::strong_count(&taken), 1, "the wrapped body is dropped");
    }

    #[tokio::test]
    async fn error_follows_the_data_before_it() {
        let items = [Ok(Bytes::from("a")), Ok(Bytes::from("b")), Err(std::io::Error::other("reset"))];
        let mut ahead = ReadAhead::new(Body::from_stream(stream::iter(items)));
        assert_eq!(ahead.frame().await.unwrap().unwrap().into_data().unwrap(), "ab");
        assert_eq!(ahead.frame().await.unwrap().unwrap_err().to_string(), "reset");
        assert!(ahead.frame().await.is_none());
    }
}
