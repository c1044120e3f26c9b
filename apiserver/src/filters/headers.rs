//! Headers that go with every answer, and now and then a wish that the client connects anew.
//!
//! `Connection: close` over HTTP/2 makes the server send GOAWAY, as Go's does: so connections spread over new apiservers.
//! Source: apiserver `pkg/endpoints/filters/cachecontrol.go`, `pkg/server/filters/{hsts,goaway}.go`.

use async_trait::async_trait;
use axum::body::Body;
use http::header::{CACHE_CONTROL, CONNECTION, STRICT_TRANSPORT_SECURITY};
use http::{HeaderValue, Request, Response, Version};

use super::{Filter, Next};

/// See above.
#[derive(Clone, Debug, Default)]
pub(crate) struct Headers {
    /// The value of Strict-Transport-Security; `None` for no such header.
    pub strict_transport: Option<HeaderValue>,
    /// How often an HTTP/2 client is asked to connect anew: 0 never, at most 0.02 of its requests.
    pub goaway_chance: f64,
}

#[async_trait]
impl Filter for Headers {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let is_http2 = request.version() == Version::HTTP_2;
        let mut response = next.serve(request).await;
        let headers = response.headers_mut();
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
        if let Some(value) = &self.strict_transport {
            headers.insert(STRICT_TRANSPORT_SECURITY, value.clone());
        }
        if is_http2 && self.goaway_chance > 0.0 && rand::random::<f64>() < self.goaway_chance {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
