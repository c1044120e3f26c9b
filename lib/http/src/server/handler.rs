//! The one service type of all server connections.

use std::convert::Infallible;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, ErrInto};
use futures::{FutureExt as _, TryFutureExt as _};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;

use crate::transport::Draining;
use crate::{Body, BoxError};

type Responding<E> = BoxFuture<'static, Result<Response<Body>, E>>;
type ResponseFuture = Either<Responding<BoxError>, ErrInto<Responding<Infallible>, BoxError>>;

/// The function that responds to a connection's requests.
pub struct Handler<'a>(Box<dyn Fn(Request<Incoming>) -> ResponseFuture + Send + 'a>);

impl<'a> Handler<'a> {
    /// Boxes each future, and each body that is not already a [`Body`]. An error closes an HTTP/1.1 connection and resets an HTTP/2
    /// stream.
    pub fn new<F, B, E>(respond: impl Fn(Request<Incoming>) -> F + Send + 'a) -> Handler<'a>
    where
        F: Future<Output = Result<Response<B>, E>> + Send + 'static,
        B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
        E: Into<BoxError> + 'static,
    {
        Handler(Box::new(move |request| Either::Left(respond(request).map(erase::<B, E>).boxed())))
    }

    /// Takes futures that are already boxed, and so adds no allocation to a request.
    pub fn boxed(respond: impl Fn(Request<Incoming>) -> Responding<Infallible> + Send + 'a) -> Handler<'a> {
        Handler(Box::new(move |request| Either::Right(respond(request).err_into())))
    }

    /// For HTTP/1.1: a request that arrives while the connection drains is its last one.
    pub(super) fn closing_when(self, draining: Draining) -> Handler<'a> {
        let close = |mut response: Response<Body>| {
            response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
            response
        };
        Handler(Box::new(move |request| {
            let responding = (self.0)(request);
            if draining.is_set() { Either::Left(responding.map_ok(close).boxed()) } else { responding }
        }))
    }
}

fn erase<B, E>(result: Result<Response<B>, E>) -> Result<Response<Body>, BoxError>
where
    B: hyper::body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    E: Into<BoxError>,
{
    result.map(|response| response.map(Body::new)).map_err(Into::into)
}

impl hyper::service::Service<Request<Incoming>> for Handler<'_> {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = ResponseFuture;

    fn call(&self, request: Request<Incoming>) -> ResponseFuture {
        (self.0)(request)
    }
}
