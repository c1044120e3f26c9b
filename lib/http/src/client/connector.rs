//! Opens the streams of pools and gRPC channels.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;

use crate::transport::Transport;
use crate::{BoxError, Stream};

/// A function that opens a stream to a URL. Its errors appear unchanged among the sources of a request's error.
pub struct Connector(pub(crate) Service);

type Connecting = BoxFuture<'static, Result<(Stream, bool), BoxError>>;

#[derive(Clone)]
pub(crate) struct Service(Arc<dyn Fn(Uri) -> Connecting + Send + Sync>);

impl Connector {
    /// A connector on whose streams a pool uses HTTP/1.1.
    pub fn new<F, E>(connect: impl Fn(Uri) -> F + Send + Sync + 'static) -> Connector
    where
        F: Future<Output = Result<Stream, E>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        Connector::negotiating(move |url| connect(url).map_ok(|stream| (stream, false)))
    }

    /// A connector that returns with each stream whether a pool must use HTTP/2 on it.
    pub fn negotiating<F, E>(connect: impl Fn(Uri) -> F + Send + Sync + 'static) -> Connector
    where
        F: Future<Output = Result<(Stream, bool), E>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        Connector(Service(Arc::new(move |url| Box::pin(connect(url).err_into::<BoxError>()))))
    }
}

impl tower::Service<Uri> for Service {
    type Response = TokioIo<Transport>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<TokioIo<Transport>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin((self.0)(url).map_ok(|(stream, is_http2)| {
            let mut transport = Transport::new(stream);
            transport.inner_mut().is_http2 = is_http2;
            transport
        }))
    }
}
