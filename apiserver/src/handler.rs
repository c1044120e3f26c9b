//! What answers requests, whatever is around it or behind it.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response};

/// Answers requests. Errors are answers.
#[async_trait]
pub trait Handler: fmt::Debug + Send + Sync {
    /// Answers one.
    ///
    /// # Cancel safety
    /// Dropped when the client has left; what has been written stays written.
    async fn serve(&self, request: Request<Body>) -> Response<Body>;
}

#[async_trait]
impl<H: Handler + ?Sized> Handler for Arc<H> {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        (**self).serve(request).await
    }
}

/// A response with the code 200.
pub(crate) fn typed_response(media_type: &'static str, body: impl Into<Body>) -> Response<Body> {
    let mut response = Response::new(body.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
