//! The plain HTTP port for local health checks.

use http::{Response, StatusCode};
use tokio::net::TcpListener;

/// Never returns.
pub(crate) async fn serve(listener: TcpListener) {
    fairlead_component::serve_plain(listener, |_| true, respond).await;
}

fn respond(path: &str) -> Response<String> {
    let (status, body) = match path {
        "/healthz" | "/healthz/ping" => (StatusCode::OK, "ok"),
        _ => (StatusCode::NOT_FOUND, "404 page not found\n"),
    };
    let mut response = Response::new(body.to_owned());
    *response.status_mut() = status;
    response
}
