//! The way to a peer: a connection, or anything in this process that answers gRPC requests, which simulated members use.

use std::task::{Context, Poll, ready};

use futures::future::{BoxFuture, Either};
use futures::{FutureExt as _, TryFutureExt as _};
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::Channel;
use tower::Service;

use crate::base::net::fabric::{Failure, InProcess};

/// A way to one address; clones share it.
#[derive(Clone, Debug)]
pub(crate) enum Way {
    /// A connection, made when first used and made anew when lost.
    Connection(Channel),
    /// No socket and no HTTP/2.
    InProcess(InProcess),
}

impl Service<Request<Body>> for Way {
    type Response = Response<Body>;
    type Error = Failure;
    type Future = Either<
        futures::future::ErrInto<tonic::transport::channel::ResponseFuture, Failure>,
        BoxFuture<'static, Result<Response<Body>, Failure>>,
    >;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Failure>> {
        match self {
            Way::Connection(channel) => Poll::Ready(ready!(channel.poll_ready(cx)).map_err(Into::into)),
            Way::InProcess(service) => service.poll_ready(cx),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Way::Connection(channel) => channel.call(request).err_into().left_future(),
            Way::InProcess(service) => service.call(request).map_err(as_failed_connect).boxed().right_future(),
        }
    }
}

/// A call in this process has no established connection, so a refusal is that of a new one.
fn as_failed_connect(failure: Failure) -> Failure {
    let first: &(dyn std::error::Error + 'static) = &*failure;
    let is_refused =
        std::iter::successors(Some(first), |error| error.source()).any(super::forward::is_connection_refused);
    if is_refused { Box::new(tonic::ConnectError(failure)) } else { failure }
}
