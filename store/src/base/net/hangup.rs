//! Closes the connection under a tonic channel, which then dials again at its next call.
//!
//! Once a response has begun, hyper has no way to reset a request whose body waits for the peer's flow-control window.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use super::connection::Stream;

/// Can close the newest connection of one channel. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hangup(Arc<Mutex<Option<oneshot::Sender<()>>>>);

impl Hangup {
    pub(super) fn attach(&self, stream: Stream) -> Stream {
        let (close, closed) = oneshot::channel();
        *self.0.lock().expect("no holder panics") = Some(close);
        Box::new(Closable { stream, closed, is_closed: false })
    }

    /// Fails every call on the connection.
    pub(crate) fn close(&self) {
        if let Some(close) = self.0.lock().expect("no holder panics").take() {
            close.send(()).ok();
        }
    }
}

/// One task must do both its reads and its writes.
struct Closable {
    stream: Stream,
    closed: oneshot::Receiver<()>,
    is_closed: bool,
}

impl Closable {
    fn open(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut Stream>> {
        if !self.closed.is_terminated() {
            self.is_closed = Pin::new(&mut self.closed).poll(cx) == Poll::Ready(Ok(()));
        }
        if self.is_closed {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer has stopped reading a call"));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Closable {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for Closable {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.open(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open(cx)?.poll_shutdown(cx)
    }
}
