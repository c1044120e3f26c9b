//! Lets pages of other hosts ask, where `--cors-allowed-origins` says so.
//!
//! Source: apiserver `pkg/server/filters/cors.go`.

use async_trait::async_trait;
use axum::body::Body;
use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ORIGIN,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use regex::Regex;

use super::{Filter, Next};

const METHODS: &str = "POST, GET, OPTIONS, PUT, DELETE, PATCH";
const HEADERS: &str =
    "Content-Type, Content-Length, Accept-Encoding, X-CSRF-Token, Authorization, X-Requested-With, If-Modified-Since";

/// Who may; nobody by default.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cors(Vec<Regex>);

/// An expression that is none, or that would let strangers in.
#[derive(Debug, thiserror::Error)]
pub enum BadOrigin {
    /// It is none.
    #[error("--cors-allowed-origins has an invalid regular expression: {0}")]
    Syntax(#[from] regex::Error),
    /// `example.com` would also fit `example.com.evil.org`.
    #[error(
        "--cors-allowed-origins: {0:?} does not pin to start/end of host in the origin header, try //HOST(:|$) with HOST's dots escaped"
    )]
    Loose(String),
}

impl Cors {
    /// Origins that fit one of these expressions may ask.
    ///
    /// # Errors
    /// [`BadOrigin`]
    pub(crate) fn new(expressions: &[String]) -> Result<Cors, BadOrigin> {
        let read = |text: &String| {
            let is_pinned = (text.contains('^') || text.contains("//")) && text.contains(['$', ':']);
            if is_pinned { Ok(Regex::new(text)?) } else { Err(BadOrigin::Loose(text.clone())) }
        };
        expressions.iter().map(read).collect::<Result<_, _>>().map(Cors)
    }

    fn allows(&self, origin: &HeaderValue) -> bool {
        origin.to_str().is_ok_and(|origin| self.0.iter().any(|each| each.is_match(origin)))
    }
}

#[async_trait]
impl Filter for Cors {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let origin = request.headers().get(ORIGIN).filter(|origin| self.allows(origin)).cloned();
        let Some(origin) = origin else { return next.serve(request).await };
        let mut response = match *request.method() {
            Method::OPTIONS => {
                let mut response = Response::new(Body::empty());
                *response.status_mut() = StatusCode::NO_CONTENT;
                response
            }
            _ => next.serve(request).await,
        };
        write(response.headers_mut(), origin);
        response
    }
}

fn write(headers: &mut HeaderMap, origin: HeaderValue) {
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    for (name, value) in [
        (ACCESS_CONTROL_ALLOW_METHODS, METHODS),
        (ACCESS_CONTROL_ALLOW_HEADERS, HEADERS),
        (ACCESS_CONTROL_EXPOSE_HEADERS, "Date"),
        (ACCESS_CONTROL_ALLOW_CREDENTIALS, "true"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_expressions_that_hold_the_whole_host_are_taken() {
        assert!(matches!(Cors::new(&["example.com".into()]), Err(BadOrigin::Loose(_))));
        assert!(matches!(Cors::new(&["^($".into()]), Err(BadOrigin::Syntax(_))));
        let cors = Cors::new(&[r"//example\.com(:|$)".into()]).unwrap();
        let allows = |origin| cors.allows(&HeaderValue::from_static(origin));
        assert!(allows("https://example.com") && allows("https://example.com:8443"));
        assert!(!allows("https://example.com.evil.org") && !allows("https://evil.org"));
    }
}
