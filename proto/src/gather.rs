//! A stream whose small writes go out together.
//!
//! An HTTP/2 connection writes each frame of data by itself and flushes behind it, so that a hundred events for as many watches on
//! one connection are a hundred calls of the system, and as many records of TLS. Here they wait until the connection's task has
//! nothing more to say: a flush has the task woken again, and its next read sends all that has come together.
//!
//! Expects: whoever drives it reads each time it runs, as HTTP/2 connections do. What a server has [accepted](Gather::accepted)
//! and turns out to be something else passes as it comes.
//! Promises: bytes in their order, all of them before the end of the stream; no timer, so nothing waits for longer than the tasks
//! that are ready now; no more than [`HELD_BYTES_MAX`] in memory.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes that wait at most: four frames of the usual size, or records of TLS.
pub const HELD_BYTES_MAX: usize = 64 << 10;

/// Room that a quiet connection keeps.
const KEPT_BYTES_MAX: usize = 4 << 10;

/// How a client of HTTP/2 begins (RFC 9113 §3.4); no other request has this method.
const PREFACE_START: &[u8] = b"PRI ";

/// A connection that holds what is written until its task's next turn.
#[derive(Debug)]
pub struct Gather<S> {
    stream: S,
    protocol: Protocol,
    held: Vec<u8>,
    /// How many of `held` are out.
    sent: usize,
    /// Somebody has flushed, and the next read is to do it.
    is_due: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Protocol {
    /// The client has not spoken yet.
    Unknown,
    Http2,
    Other,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Gather<S> {
    /// For a stream of HTTP/2.
    pub fn new(stream: S) -> Gather<S> {
        Gather { stream, protocol: Protocol::Http2, held: Vec::new(), sent: 0, is_due: false }
    }

    /// For a server's stream, of which nothing has been read: gathers if the first read shows HTTP/2.
    pub fn accepted(stream: S) -> Gather<S> {
        Gather { protocol: Protocol::Unknown, ..Gather::new(stream) }
    }

    fn is_eager(&self) -> bool {
        self.protocol != Protocol::Http2
    }

    /// Sends what is held.
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.sent < self.held.len() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, &self.held[self.sent..]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        self.held.clear();
        self.sent = 0;
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Gather<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // A stream that takes no more wakes the task when it does, and must not keep it from reading until then.
        if this.is_due && this.poll_send(cx)?.is_ready() {
            this.is_due = false;
            this.held.shrink_to(KEPT_BYTES_MAX);
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.stream).poll_read(cx, buf))?;
        if this.protocol == Protocol::Unknown {
            let is_http2 = buf.filled()[before..].starts_with(PREFACE_START);
            this.protocol = if is_http2 { Protocol::Http2 } else { Protocol::Other };
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Gather<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_eager() {
            return Pin::new(&mut this.stream).poll_write_vectored(cx, bufs);
        }
        if this.held.len() >= HELD_BYTES_MAX {
            ready!(this.poll_send(cx))?;
        }
        let before = this.held.len();
        for buf in bufs {
            let room = HELD_BYTES_MAX - this.held.len();
            this.held.extend_from_slice(&buf[..buf.len().min(room)]);
        }
        Poll::Ready(Ok(this.held.len() - before))
    }

    fn is_write_vectored(&self) -> bool {
        !self.is_eager() || self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.is_eager() {
            return Pin::new(&mut this.stream).poll_flush(cx);
        }
        if !this.held.is_empty() && !this.is_due {
            this.is_due = true;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_send(cx))?;
        Pin::new(&mut this.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::poll;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// What has arrived at the other end by now.
    async fn arrived(other: &mut (impl AsyncRead + Unpin)) -> usize {
        let mut buf = vec![0; 2 * HELD_BYTES_MAX];
        match poll!(Box::pin(other.read(&mut buf))) {
            Poll::Ready(read) => read.unwrap(),
            Poll::Pending => 0,
        }
    }

    /// One turn of a task that has nothing to read.
    async fn turn(stream: &mut (impl AsyncRead + Unpin)) {
        let mut buf = [0; 8];
        poll_fn(|cx| {
            let read = Pin::new(&mut *stream).poll_read(cx, &mut ReadBuf::new(&mut buf));
            assert!(read.is_pending(), "nobody has sent anything");
            Poll::Ready(())
        })
        .await;
    }

    #[tokio::test]
    async fn what_is_flushed_frame_by_frame_goes_out_at_the_next_read_in_one_piece() {
        let (ours, mut theirs) = duplex(2 * HELD_BYTES_MAX);
        let mut stream = Gather::new(ours);
        for frame in [&b"one"[..], b"two", b"three"] {
            stream.write_all(frame).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert_eq!(arrived(&mut theirs).await, 0, "nothing goes out before the task's turn ends");
        turn(&mut stream).await;
        assert_eq!(arrived(&mut theirs).await, 11);
        turn(&mut stream).await;
        assert_eq!(arrived(&mut theirs).await, 0, "and all of it once");
    }

    #[tokio::test]
    async fn much_is_sent_before_more_is_held_and_the_end_leaves_nothing_behind() {
        let (ours, mut theirs) = duplex(4 * HELD_BYTES_MAX);
        let mut stream = Gather::new(ours);
        let much: Vec<u8> = (0..=u8::MAX).cycle().take(3 * HELD_BYTES_MAX + 7).collect();
        stream.write_all(&much).await.unwrap();
        assert!(stream.held.len() <= HELD_BYTES_MAX);
        stream.shutdown().await.unwrap();
        drop(stream);
        let mut all = Vec::new();
        theirs.read_to_end(&mut all).await.unwrap();
        assert!(all == much, "{} bytes of {}", all.len(), much.len());
    }

    #[tokio::test]
    async fn a_peer_that_takes_nothing_is_still_heard() {
        let (ours, mut theirs) = duplex(4);
        let mut stream = Gather::new(ours);
        stream.write_all(b"more than fits").await.unwrap();
        stream.flush().await.unwrap();
        theirs.write_all(b"hey").await.unwrap();
        let mut heard = [0; 3];
        stream.read_exact(&mut heard).await.unwrap();
        assert_eq!(&heard, b"hey");
        let (mut got, mut buf) = (Vec::new(), [0; 4]);
        while got.len() < 14 {
            let read = theirs.read(&mut buf).await.unwrap();
            got.extend_from_slice(&buf[..read]);
            turn(&mut stream).await;
        }
        assert_eq!(got, b"more than fits");
    }

    #[tokio::test]
    async fn a_server_gathers_for_clients_of_http2_alone() {
        for (first, at_once) in [("PRI * HTTP/2.0", 0), ("PUT / HTTP/1.1", 3), ("P", 3)] {
            let (ours, mut theirs) = duplex(64);
            let mut stream = Gather::accepted(ours);
            theirs.write_all(first.as_bytes()).await.unwrap();
            assert_eq!(arrived(&mut stream).await, first.len());
            stream.write_all(b"now").await.unwrap();
            stream.flush().await.unwrap();
            assert_eq!(arrived(&mut theirs).await, at_once, "after {first:?}");
            turn(&mut stream).await;
            assert_eq!(arrived(&mut theirs).await, 3 - at_once, "after {first:?}");
        }
    }
}
