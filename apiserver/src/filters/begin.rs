//! The outermost filter: gives the request its [`Call`], with the id that the client may have given it.
//!
//! Source: apiserver `pkg/endpoints/filters/audit_init.go`.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use http::{HeaderName, HeaderValue, Request, Response};

use super::body::Ending;
use super::{Filter, Next, stats};
use crate::authn::Peer;
use crate::call::Call;
use crate::registry::world::{Real, uid};

const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

/// See above.
#[derive(Debug)]
pub(super) struct Begin;

#[async_trait]
impl Filter for Begin {
    async fn pass(&self, mut request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let given = request.headers().get(&AUDIT_ID).and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty());
        let id = given.map_or_else(|| uid(&Real), str::to_owned);
        let peer = request.extensions().get::<Arc<Peer>>().cloned().unwrap_or_default();
        let header = HeaderValue::from_str(&id).expect("it came in a header, or is a uid");
        let call = Arc::new(Call::new(id, peer));
        let ending = Ending::of(Arc::clone(&call));
        request.extensions_mut().insert(call);
        let response = match stats::is_enabled() {
            true => stats::serve(request, next).await,
            false => next.serve(request).await,
        };
        let mut response = response.map(|body| ending.with(body));
        response.headers_mut().entry(AUDIT_ID).or_insert(header);
        response
    }
}
