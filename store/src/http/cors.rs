//! CORS on the client listeners (`--cors`), with etcd's headers. gRPC calls pass untouched.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::{HeaderValue, Method, header};

/// Adds CORS to all that `router` serves, its fallback included.
pub(super) fn apply(router: Router, origins: &[String]) -> Router {
    // A browser sends a scheme, a host and a port, and no slash after them.
    let origins: Arc<[String]> = origins.iter().map(|origin| origin.trim_end_matches('/').to_owned()).collect();
    router.layer(from_fn_with_state(origins, serve))
}

async fn serve(State(origins): State<Arc<[String]>>, request: Request, next: Next) -> Response {
    if super::is_grpc(request.headers()) {
        return next.run(request).await;
    }
    let allows_all = origins.is_empty() || origins.iter().any(|origin| origin == "*");
    let allowed = if allows_all {
        Some(HeaderValue::from_static("*"))
    } else {
        request.headers().get(header::ORIGIN).filter(|origin| origins.iter().any(|known| known == *origin)).cloned()
    };
    let mut response = if request.method() == Method::OPTIONS { Response::default() } else { next.run(request).await };
    let headers = response.headers_mut();
    if !allows_all {
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
    }
    if let Some(origin) = allowed {
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers
            .insert(header::ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"));
        headers.insert(
            header::ACCESS_CONTROL_ALLOW_HEADERS,
            HeaderValue::from_static("accept, content-type, authorization"),
        );
    }
    response
}
