//! Admission of peer calls: the hello is checked before a handler runs and before the request body is read.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::super::node::Node;
use super::hello;

/// The member id of an admitted caller, in the extensions of its request.
#[derive(Clone, Copy)]
pub(super) struct Caller(pub(super) u64);

/// A peer service that only members of this cluster reach.
#[derive(Clone)]
pub(super) struct Admitting<S> {
    pub(super) service: S,
    pub(super) node: Arc<Node>,
}

impl<S: NamedService> NamedService for Admitting<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Admitting<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let (node, hello) = (&self.node, hello::of(request.headers()));
        match hello::check(&hello, node.identity(), node.incarnations(), |id| node.is_member(id)) {
            Ok(caller) => {
                request.extensions_mut().insert(Caller(caller));
                Either::Left(self.service.call(request))
            }
            Err(refused) => {
                tracing::warn!(target: "raft", reason = %refused, "peer call refused");
                if matches!(refused, hello::Refused::WeAreReplaced { .. }) {
                    node.replaced(&refused.to_string());
                }
                Either::Right(ready(Ok(Status::from(refused).into_http())))
            }
        }
    }
}
