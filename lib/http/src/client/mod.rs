//! Client connections: single ones on a given stream, and a [`Pool`] that opens them through a [`Connector`].

mod connector;
mod pool;

pub use connector::Connector;
use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::TokioExecutor;
pub use pool::Pool;

use crate::transport::Transport;
use crate::{Body, Stream};

/// Sends requests on an HTTP/1.1 connection.
pub type Http1Sender = http1::SendRequest<Body>;

/// Sends requests on an HTTP/2 connection.
pub type Http2Sender = http2::SendRequest<Body>;

/// Does a connection's I/O until it is closed or upgraded. Requests make progress only while it is polled.
pub type Driver = BoxFuture<'static, hyper::Result<()>>;

/// Starts HTTP/1.1 with hyper's defaults.
pub fn http1(stream: Stream) -> BoxFuture<'static, hyper::Result<(Http1Sender, Driver)>> {
    http1_with(&http1::Builder::new(), stream)
}

/// Starts HTTP/1.1 with the builder's settings.
pub fn http1_with(
    builder: &http1::Builder,
    stream: Stream,
) -> BoxFuture<'static, hyper::Result<(Http1Sender, Driver)>> {
    let handshake = builder.handshake::<_, Body>(Transport::new(stream));
    handshake.map_ok(|(sender, connection)| (sender, connection.with_upgrades().boxed())).boxed()
}

/// Starts HTTP/2 with hyper's defaults.
pub fn http2(stream: Stream) -> BoxFuture<'static, hyper::Result<(Http2Sender, Driver)>> {
    http2_with(&http2::Builder::new(TokioExecutor::new()), stream)
}

/// Starts HTTP/2 with the builder's settings.
pub fn http2_with(
    builder: &http2::Builder<TokioExecutor>,
    stream: Stream,
) -> BoxFuture<'static, hyper::Result<(Http2Sender, Driver)>> {
    let handshake = builder.handshake::<_, Body>(Transport::new(stream));
    handshake.map_ok(|(sender, connection)| (sender, connection.boxed())).boxed()
}

/// Whether a request with a body, or one that only reads, failed without effect because its connection was closing: it never
/// left, or the server has declared that it did not process it (RFC 9113, section 8.7).
///
/// hyper can report a GOAWAY after it has sent a request's headers, but not after it has sent a part of the body.
pub fn is_unprocessed(error: &(dyn std::error::Error + 'static)) -> bool {
    let is_declined = |error: &h2::Error| match error.reason() {
        Some(h2::Reason::NO_ERROR) => error.is_remote() && error.is_go_away(),
        Some(h2::Reason::REFUSED_STREAM) => error.is_remote() && error.is_reset(),
        _ => false,
    };
    std::iter::successors(Some(error), |error| error.source()).any(|error| {
        error.downcast_ref().is_some_and(hyper::Error::is_canceled) || error.downcast_ref().is_some_and(is_declined)
    })
}
