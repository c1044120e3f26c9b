//! A connection to an endpoint that can be ended from outside, whatever waits on it: a request, a response's body or a tunnel.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::rare::rare;

pub(super) fn unreachable() -> io::Error {
    io::Error::new(io::ErrorKind::HostUnreachable, "the endpoint's node is unreachable")
}

/// Once it is aborted, it fails instead of waiting. An end of file would make a cut response look complete.
pub(super) struct Abortable {
    stream: TcpStream,
    /// It stays ready.
    aborted: BoxFuture<'static, ()>,
}

impl Abortable {
    pub(super) fn new(stream: TcpStream, aborted: impl Future<Output = ()> + Send + 'static) -> Abortable {
        Abortable { stream, aborted: Box::pin(maybe_done(rare(aborted))) }
    }

    fn or_abort<T>(&mut self, polled: Poll<io::Result<T>>, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        match polled {
            Poll::Pending => self.aborted.as_mut().poll(context).map(|()| Err(unreachable())),
            ready => ready,
        }
    }
}

impl AsyncRead for Abortable {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(context, into);
        self.or_abort(polled, context)
    }
}

impl AsyncWrite for Abortable {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.or_abort(polled, context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.or_abort(polled, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
