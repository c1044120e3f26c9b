//! Adds the missing setting to a node's 401 or 403, which a user would otherwise take for a fault of their own credentials.

use axum::body::{Body, to_bytes};
use http::header::CONTENT_LENGTH;
use http::{Response, StatusCode};

/// A longer error message of a node is dropped.
pub(super) const BODY_BYTES_MAX: usize = 50_000;

fn advice(status: StatusCode, text: &str, has_certificate: bool) -> Option<&'static str> {
    let is_unknown = status == StatusCode::UNAUTHORIZED || text.starts_with("Forbidden (user=system:anonymous,");
    match (is_unknown, has_certificate) {
        (true, true) => Some(
            "the node needs a --client-ca-file with the CA of the apiserver's --kubelet-client-certificate, by default ca.crt in its --cert-dir",
        ),
        (true, false) => Some(
            "the apiserver needs --kubelet-client-certificate and --kubelet-client-key, and the node their CA in --client-ca-file",
        ),
        (false, _) => text
            .starts_with("Forbidden (user=")
            .then_some("the user of its --kubelet-client-certificate needs the ClusterRole system:kubelet-api-admin"),
    }
}

/// `has_certificate` is whether the apiserver has presented one.
pub(super) async fn explain(response: Response<Body>, has_certificate: bool) -> Response<Body> {
    if !matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, BODY_BYTES_MAX).await.unwrap_or_default();
    let text = String::from_utf8_lossy(&body);
    head.headers.remove(CONTENT_LENGTH);
    let explained = advice(head.status, &text, has_certificate)
        .map(|advice| format!("{}: the node rejects the apiserver; {advice}", text.trim_end()));
    Response::from_parts(head, explained.map_or_else(|| Body::from(body), Body::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_rejection_names_what_is_missing() {
        for (status, text, has_certificate, expected) in [
            (401, "Unauthorized\n", true, Some("the node needs a --client-ca-file")),
            (401, "Unauthorized", false, Some("the apiserver needs --kubelet-client-certificate")),
            (403, "Forbidden (user=system:anonymous, verb=get)", true, Some("the node needs a --client-ca-file")),
            (403, "Forbidden (user=apiserver, verb=get)", true, Some("system:kubelet-api-admin")),
            (403, "403 Forbidden", true, None),
            (200, "Forbidden (user=a line of a log", true, None),
        ] {
            let response = Response::builder().status(status).body(Body::from(text)).unwrap();
            let body = to_bytes(explain(response, has_certificate).await.into_body(), BODY_BYTES_MAX).await.unwrap();
            let body = String::from_utf8_lossy(&body);
            assert!(expected.map_or(body == text, |advice| body.contains(advice)), "{body}");
        }
    }
}
