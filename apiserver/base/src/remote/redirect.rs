//! Calls to admission and conversion webhooks, with client-go's handling of paths and Go's of redirects.
//!
//! Unlike upstream's, credentials go only to the configured host and port, and no redirect leads to plain HTTP.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{Method, Request, Response, Uri};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};

use super::{Error, Remote, TIME_MAX};

/// Requests in one call, as in Go.
const REQUESTS_MAX: usize = 10;

impl Remote {
    /// Like [`Remote::send_to`], but cleans the URL's path and follows redirects, all within one time limit.
    ///
    /// # Errors
    /// As [`Remote::send_to`]; [`Error::Answer`] for a redirect that is malformed or one too many.
    #[fairlead_task::compiled_once]
    pub async fn call_webhook(
        &self,
        mut request: Request<Bytes>,
        address: Option<(&str, u16)>,
    ) -> Result<Response<Bytes>, Error> {
        let url = request.uri();
        let host = url.authority().map(ToString::to_string).unwrap_or_default();
        *request.uri_mut() =
            with_path(url, clean(url.path()), url.query()).ok_or_else(|| Error::Url(url.to_string()))?;
        let followed = tokio::time::timeout(TIME_MAX, self.follow(request, &host, address)).await;
        followed.unwrap_or(Err(Error::TimedOut(host)))
    }

    async fn follow(
        &self,
        mut request: Request<Bytes>,
        host: &str,
        address: Option<(&str, u16)>,
    ) -> Result<Response<Bytes>, Error> {
        let (configured, mut remote) = (origin(request.uri()), self.clone());
        for _ in 0..REQUESTS_MAX {
            let is_configured = origin(request.uri()) == configured;
            // For the rest of the call, so that another host cannot direct an authenticated request either.
            if !is_configured {
                request.headers_mut().remove(AUTHORIZATION);
                remote = remote.without_certificate();
            }
            let response = remote.send_to(request.clone(), address.filter(|_| is_configured)).await?;
            let (code @ (301..=303 | 307 | 308), Some(location)) =
                (response.status().as_u16(), response.headers().get(LOCATION))
            else {
                return Ok(response);
            };
            let target = location.to_str().ok().and_then(|location| resolve(request.uri(), location));
            *request.uri_mut() =
                target.ok_or_else(|| Error::Answer(host.to_owned(), format!("invalid redirect to {location:?}")))?;
            if code <= 303 {
                (*request.method_mut(), *request.body_mut()) = (Method::GET, Bytes::new());
                request.headers_mut().remove(CONTENT_TYPE);
            }
        }
        Err(Error::Answer(host.to_owned(), format!("stopped after {REQUESTS_MAX} redirects")))
    }

    fn without_certificate(self) -> Remote {
        if !self.tls.client_auth_cert_resolver.has_certs() {
            return self;
        }
        let mut tls = ClientConfig::clone(&self.tls);
        tls.client_auth_cert_resolver = Arc::new(NoCertificate);
        // A resumed session, like a pooled connection, keeps its client's identity.
        tls.resumption = Resumption::disabled();
        Remote { calls: self.calls, ..Remote::over(tls) }
    }
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

fn origin(url: &Uri) -> (Option<String>, u16) {
    (url.host().map(str::to_ascii_lowercase), url.port_u16().unwrap_or(443))
}

/// An absolute path without empty and dot segments, and without a trailing slash.
fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => segments.truncate(segments.len().saturating_sub(1)),
            _ => segments.push(segment),
        }
    }
    format!("/{}", segments.join("/"))
}

fn with_path(url: &Uri, mut path: String, query: Option<&str>) -> Option<Uri> {
    path.extend(query.into_iter().flat_map(|query| ["?", query]));
    http::uri::Builder::from(url.clone()).path_and_query(path).build().ok()
}

/// The URL that a `Location` header means in a response from `base`.
fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let first_segment = location.split(['/', '?', '#']).next()?;
    let url = if first_segment.contains(':') {
        location.parse().ok()?
    } else if location.starts_with("//") {
        format!("https:{location}").parse().ok()?
    } else if location.starts_with('/') {
        with_path(base, location.to_owned(), None)?
    } else if first_segment.is_empty() {
        with_path(base, format!("{}{location}", base.path()), None)?
    } else {
        with_path(base, format!("{}/{location}", base.path().rsplit_once('/')?.0), None)?
    };
    let mut path = clean(url.path());
    if path != "/" && matches!(url.path().rsplit('/').next(), Some("" | "." | "..")) {
        path.push('/');
    }
    with_path(&url, path, url.query())
}

#[cfg(test)]
mod tests {
    use super::super::mock::{Ca, Call, Mock, SERVICE, json};
    use super::*;

    /// Redirects `/CODE` to the request's body.
    async fn redirecting(ca: &Ca) -> Mock {
        Mock::https(ca, async |call: Call| match call.path[1..].parse::<u16>() {
            Ok(code) => Response::builder().status(code).header(LOCATION, call.body).body(Bytes::new()).ok(),
            Err(_) => json(format!("{} {}", call.path, call.body)),
        })
        .await
    }

    async fn call(remote: &Remote, service: &Mock, path: &str, body: &str) -> Result<Bytes, Error> {
        let request = Request::post(format!("https://{SERVICE}:443{path}")).header(AUTHORIZATION, "Bearer secret");
        let request = request.body(body.to_owned().into()).unwrap();
        remote.call_webhook(request, Some(("127.0.0.1", service.port))).await.map(Response::into_body)
    }

    #[tokio::test]
    async fn paths_are_cleaned_and_redirects_followed() {
        let ca = Ca::new();
        let (service, remote) = (redirecting(&ca).await, Remote::new(Some(ca.pem().as_bytes()), None).unwrap());
        assert!(matches!(call(&remote, &service, "/307", "/307").await, Err(Error::Answer(..))));
        assert_eq!(service.calls().len(), REQUESTS_MAX);
        for (path, body, expected) in [
            ("//validate?timeout=1s", "x", "/validate x"),
            ("/../a/./b/../c/", "x", "/a/c x"),
            ("", "x", "/ x"),
            ("/307", "/a/", "/a/ /a/"),
            ("/308", "a", "/a a"),
            ("/302", "/a", "/a "),
        ] {
            assert_eq!(call(&remote, &service, path, body).await.unwrap(), expected, "{path}");
        }
    }

    #[tokio::test]
    async fn credentials_go_only_to_the_configured_host_and_reviews_only_to_trusted_ones() {
        let ca = Ca::new();
        let (service, other, leaf) = (redirecting(&ca).await, redirecting(&ca).await, ca.issue("apiserver", &[]));
        let (certificate, key) = (leaf.certificate.pem(), leaf.key.serialize_pem());
        let remote = Remote::new(Some(ca.pem().as_bytes()), Some((certificate.as_bytes(), key.as_bytes()))).unwrap();
        // Leaves an authenticated connection and session behind.
        remote.send(Request::get(&other.url).body(Bytes::new()).unwrap()).await.unwrap();
        for (url, server, is_shown) in [(&format!("https://{SERVICE}"), &service, true), (&other.url, &other, false)] {
            call(&remote, &service, "/307", &format!("{url}/a")).await.unwrap();
            let last = server.calls().pop().unwrap();
            let shown = (last.headers.contains_key(AUTHORIZATION), last.client_certificate.is_some());
            assert_eq!((last.path.as_str(), shown), ("/a", (is_shown, is_shown)));
        }
        for server in [redirecting(&Ca::new()).await, Mock::http(async |_| json("{}")).await] {
            call(&remote, &service, "/307", &server.url).await.unwrap_err();
            assert!(server.calls().is_empty());
        }
    }

    #[test]
    fn locations_are_relative_to_the_request() {
        let base = Uri::from_static("https://h:1/a/b?q");
        for (location, expected) in [
            ("c?u=x://y#f", Some("https://h:1/a/c?u=x://y")),
            ("../c/", Some("https://h:1/c/")),
            (".", Some("https://h:1/a/")),
            ("?r", Some("https://h:1/a/b?r")),
            ("//g", Some("https://g/")),
            ("https://g/c", Some("https://g/c")),
            ("https://", None),
            ("g:1", None),
        ] {
            assert_eq!(resolve(&base, location).map(|url| url.to_string()).as_deref(), expected, "{location}");
        }
    }
}
