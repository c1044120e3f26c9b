//! `--host-whitelist`: protection against DNS rebinding (CVE-2018-5702) on client connections without TLS.
//!
//! The request's host, without its port, must equal an entry. gRPC over HTTP/2 is exempt, as in etcd: browsers do not
//! speak HTTP/2 without TLS. Source: etcd `server/embed/serve.go` (`accessController`).

use axum::response::{IntoResponse, Response};
use http::{Request, StatusCode, Version, header};

/// The 421 response to `request`, unless `whitelist` allows its host.
pub(super) fn rejection<B>(whitelist: &[String], request: &Request<B>) -> Option<Response> {
    if whitelist.is_empty() || is_grpc(request) {
        return None;
    }
    let host_header = || request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    let authority = request.uri().authority().map(http::uri::Authority::as_str).or_else(host_header);
    let host = without_port(authority.unwrap_or_default());
    if whitelist.iter().any(|allowed| allowed == "*" || allowed == host) {
        return None;
    }
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    let body = format!("the host {host:?} is not allowed: add it to --host-whitelist, or connect with TLS\n");
    Some((StatusCode::MISDIRECTED_REQUEST, [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], body).into_response())
}

fn is_grpc<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
}

/// The host of `host:port` or `[host]:port`; any other string unchanged.
fn without_port(authority: &str) -> &str {
    let Some((host, _port)) = authority.rsplit_once(':') else { return authority };
    match host.strip_circumfix('[', ']') {
        Some(ipv6) => ipv6,
        None if host.contains(':') => authority,
        None => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_allowed(whitelist: &[&str], request: http::request::Builder) -> bool {
        let whitelist: Vec<String> = whitelist.iter().map(|host| (*host).to_owned()).collect();
        rejection(&whitelist, &request.body(()).unwrap()).is_none()
    }

    #[test]
    fn host_is_compared_without_its_port() {
        for (host, allowed) in [
            ("good.test", true),
            ("good.test:2379", true),
            ("[::1]:2379", true),
            ("other.test", false),
            ("good.test.other.test:2379", false),
            ("good.test:1:2", false),
            ("", false),
        ] {
            let request = || Request::get("/version").header("host", host);
            assert_eq!(is_allowed(&["good.test", "::1"], request()), allowed, "{host}");
            assert!(is_allowed(&[], request()) && is_allowed(&["good.test", "*"], request()), "{host}");
        }
        assert!(!is_allowed(&["good.test"], Request::get("/version")), "no host");
        assert!(!is_allowed(&["good.test"], Request::get("http://other.test/").header("host", "good.test")));
    }

    #[test]
    fn only_grpc_over_http2_is_exempt() {
        let request = |version| Request::post("http://other.test/etcdserverpb.KV/Put").version(version);
        let grpc = |version| request(version).header("content-type", "application/grpc");
        assert!(is_allowed(&["good.test"], grpc(Version::HTTP_2)));
        assert!(!is_allowed(&["good.test"], grpc(Version::HTTP_11)));
        assert!(!is_allowed(&["good.test"], request(Version::HTTP_2)));
    }
}
