//! One server connection, and the detection of its HTTP version.
//!
//! hyper-util's `auto` server does not fit: with upgrades it cannot be restricted to one version, and its stream type is private,
//! so servers of one version would need a second copy of hyper.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt as _;

use super::{Executor, Handler, Server};
use crate::transport::{Draining, Transport};
use crate::{BoxError, Stream};

/// The first bytes from an HTTP/2 client (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long a draining connection that cannot be sent a GOAWAY waits for a request that may be on its way.
pub const DRAIN_GRACE: Duration = Duration::from_millis(200);

/// Serves requests until the connection is closed or upgraded. Dropping it closes the connection.
#[must_use = "a connection is served only while it is polled"]
pub struct Connection<'a>(State<'a>, Draining);

enum State<'a> {
    Detecting(BoxFuture<'a, io::Result<Connection<'a>>>),
    Serving(Pin<Box<dyn Protocol + 'a>>),
    Cancelled,
}

trait Protocol: Future<Output = hyper::Result<()>> + Send {
    fn shut_down(self: Pin<&mut Self>);
    fn has_goaway(&self) -> bool;
}

impl Protocol for http1::UpgradeableConnection<TokioIo<Transport>, Handler<'_>> {
    fn shut_down(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }

    fn has_goaway(&self) -> bool {
        false
    }
}

impl Protocol for http2::Connection<TokioIo<Transport>, Handler<'_>, Executor> {
    fn shut_down(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }

    fn has_goaway(&self) -> bool {
        true
    }
}

impl<'a> Connection<'a> {
    pub(super) fn http1(server: &Server, transport: TokioIo<Transport>, handler: Handler<'a>) -> Connection<'a> {
        let draining = transport.inner().draining.clone();
        let connection = server.http1.serve_connection(transport, handler.closing_when(draining.clone()));
        Connection(State::Serving(Box::pin(connection.with_upgrades())), draining)
    }

    pub(super) fn http2(server: &Server, transport: TokioIo<Transport>, handler: Handler<'a>) -> Connection<'a> {
        let draining = transport.inner().draining.clone();
        Connection(State::Serving(Box::pin(server.http2.serve_connection(transport, handler))), draining)
    }

    pub(super) fn detect(server: Server, mut stream: Stream, handler: Handler<'a>) -> Connection<'a> {
        let draining = Draining::default();
        let shared = draining.clone();
        let detection = Box::pin(async move {
            let peeked = read_preface(&mut stream).await?;
            let start = if peeked == PREFACE { Connection::http2 } else { Connection::http1 };
            let mut transport = Transport::new(stream);
            transport.inner_mut().peeked = peeked;
            transport.inner_mut().draining = shared;
            Ok(start(&server, transport, handler))
        });
        Connection(State::Detecting(detection), draining)
    }

    /// Closes the connection without failing a request that the client has already sent. The caller bounds the time.
    ///
    /// HTTP/2 has GOAWAY for that. HTTP/1.1 can announce the end only in a response, so it waits [`DRAIN_GRACE`] for one more
    /// request, as does a connection that has sent nothing yet.
    pub fn drain(mut self) -> BoxFuture<'a, Result<(), BoxError>> {
        self.1.set();
        Box::pin(async move {
            let until_goaway = std::future::poll_fn(|cx| match (self.poll_unpin(cx), &self.0) {
                (Poll::Pending, State::Serving(protocol)) if protocol.has_goaway() => Poll::Ready(None),
                (polled, _) => polled.map(Some),
            });
            if let Ok(Some(ended)) = tokio::time::timeout(DRAIN_GRACE, until_goaway).await {
                return ended;
            }
            self.graceful_shutdown();
            self.await
        })
    }

    /// Stops accepting requests. Those in flight finish as long as the connection is polled.
    pub fn graceful_shutdown(&mut self) {
        match &mut self.0 {
            State::Serving(protocol) => protocol.as_mut().shut_down(),
            State::Detecting(_) | State::Cancelled => self.0 = State::Cancelled,
        }
    }
}

/// Reads until the preface is complete, a byte differs from it, or the stream ends.
async fn read_preface(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let (mut buffer, mut length) = ([0; PREFACE.len()], 0);
    while length < PREFACE.len() && PREFACE.starts_with(&buffer[..length]) {
        match stream.read(&mut buffer[length..]).await? {
            0 => break,
            read => length += read,
        }
    }
    Ok(buffer[..length].to_vec())
}

impl Future for Connection<'_> {
    type Output = Result<(), BoxError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            match &mut self.0 {
                State::Detecting(detection) => *self = ready!(detection.poll_unpin(cx))?,
                State::Serving(protocol) => return protocol.poll_unpin(cx).map_err(Into::into),
                State::Cancelled => {
                    let error = io::Error::new(io::ErrorKind::Interrupted, "shut down before the first request");
                    return Poll::Ready(Err(error.into()));
                }
            }
        }
    }
}
