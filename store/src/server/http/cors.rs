//! CORS on the client listeners (`--cors`), with etcd's headers. gRPC calls pass untouched.
//!
//! A browser sends some requests without asking first, so one from another origin is rejected before it has any effect.

use std::net::IpAddr;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Response};
use http::{HeaderValue, Method, StatusCode, Uri, header};

use crate::rpc::Context;

/// Adds CORS to all that `router` serves, its fallback included.
pub(super) fn apply(router: Router, ctx: &Context) -> Router {
    router.layer(from_fn_with_state(ctx.clone(), serve))
}

/// A browser sends a scheme, a host and a port, and no slash after them.
fn is_same(url: &str, origin: &HeaderValue) -> bool {
    url.trim_end_matches('/') == origin
}

/// WebSocket libraries send the URL that they dial. A name that only equals `Host` may have been pointed here by a web page's owner.
fn is_own(ctx: &Context, request: &Request, origin: &HeaderValue) -> bool {
    let Ok(uri) = Uri::try_from(origin.as_bytes()) else { return false };
    let Some(authority) = uri.authority().filter(|_| uri.scheme().is_some()) else { return false };
    let is_address =
        authority.host() == "localhost" || authority.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_dialled = request.headers().get(header::HOST).is_some_and(|host| host == authority.as_str());
    let is_advertised = |url: &String| url.parse::<Uri>().is_ok_and(|url| url.authority() == Some(authority));
    (is_address && is_dialled) || ctx.members.list().iter().flat_map(|it| &it.client_ur_ls).any(is_advertised)
}

async fn serve(State(ctx): State<Context>, request: Request, next: Next) -> Response {
    // A page can choose its content type too. No gRPC client sends an origin.
    if super::is_grpc(request.headers()) && !request.headers().contains_key(header::ORIGIN) {
        return next.run(request).await;
    }
    let (origins, origin) = (&ctx.config.http.cors, request.headers().get(header::ORIGIN));
    let allows_all = origins.iter().any(|origin| origin == "*") || (origins.is_empty() && origin.is_none());
    let allowed = if allows_all {
        Some(HeaderValue::from_static("*"))
    } else {
        origin.filter(|origin| origins.iter().any(|known| is_same(known, origin))).cloned()
    };
    if allowed.is_none() && origin.is_some_and(|origin| !is_own(&ctx, &request, origin)) {
        return (StatusCode::FORBIDDEN, "fairlead: the request's Origin is not listed in --cors\n").into_response();
    }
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
