//! The one I/O type under all of hyper's connections.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::Stream;

/// How long a draining connection waits for the client to close its side. If data arrives at a closed socket, the kernel
/// resets the connection and drops what it has not yet delivered.
const LINGER_MAX: Duration = Duration::from_millis(500);

/// Set once a server connection drains.
#[derive(Clone, Default)]
pub(crate) struct Draining(Arc<AtomicBool>);

impl Draining {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub(crate) struct Transport {
    stream: Stream,
    /// Bytes that a server has read to detect the HTTP version. Reads return them first.
    pub(crate) peeked: Vec<u8>,
    /// Whether a pool must use HTTP/2.
    pub(crate) is_http2: bool,
    pub(crate) draining: Draining,
    linger: Option<Pin<Box<Sleep>>>,
}

impl Transport {
    pub(crate) fn new(stream: Stream) -> TokioIo<Transport> {
        let draining = Draining::default();
        TokioIo::new(Transport { stream, peeked: Vec::new(), is_http2: false, draining, linger: None })
    }

    /// Discards input until it ends, or for [`LINGER_MAX`].
    fn poll_linger(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let (linger, mut discarded) = (self.linger.get_or_insert_with(|| Box::pin(sleep(LINGER_MAX))), [0; 1024]);
        while linger.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            if ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer)).is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(())
    }
}

impl Connection for Transport {
    fn connected(&self) -> Connected {
        if self.is_http2 { Connected::new().negotiated_h2() } else { Connected::new() }
    }
}

impl AsyncRead for Transport {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.peeked.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buf);
        }
        let length = self.peeked.len().min(buf.remaining());
        buf.put_slice(self.peeked.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
        }
        if self.draining.is_set() {
            ready!(self.poll_linger(cx));
        }
        Poll::Ready(Ok(()))
    }
}
