//! Keeps the clients of one configuration to one user, for a program that lends its credentials to others, as the dashboard does.
//!
//! A token or a certificate that is renewed may be another user's. So before new credentials are sent with any request, a
//! SelfSubjectReview with exactly those must name the first user. The first credentials never depend on the review's success.

use std::time::Duration;

use bytes::Bytes;
use fairlead_sync::Mutex;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri};
use http_body_util::Full;
use tokio::time::{Instant, timeout};

use super::config::Source;
use super::error::{BoxError, Error};
use super::lanes::Lanes;
use super::login::Credentials;
use super::refusal::refusal;
use super::response::{self, ERROR_MIB_MAX};

const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const REVIEW: &[u8] = br#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
/// How long a request with the first credentials waits for their review.
const FIRST_REVIEW_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the review of the first credentials is repeated while it names no user.
const REVIEW_INTERVAL: Duration = Duration::from_secs(30);

/// The `Authorization` header and the client certificate.
type Presented = (Option<HeaderValue>, Option<Vec<u8>>);

pub(super) struct PinnedUser {
    certificate: Option<Source>,
    state: Mutex<State>,
}

#[derive(Clone, Default)]
enum State {
    /// No credentials have been accepted by the server yet.
    #[default]
    Unused,
    /// The server may accept these credentials, but did not name their user at that time.
    Unnamed(Presented, Instant),
    /// The user, and the latest credentials that were theirs.
    Named(Presented, String),
}

impl PinnedUser {
    pub(super) fn new(certificate: Option<Source>) -> PinnedUser {
        PinnedUser { certificate, state: Mutex::default() }
    }

    /// Whether a request with these headers may be sent.
    pub(super) async fn check(
        &self,
        server: &Uri,
        headers: HeaderMap,
        credentials: &Credentials,
        lanes: &Lanes,
    ) -> Result<(), Error> {
        let certificate = match &self.certificate {
            Some(source) => Some(source.read().await.map_err(unusable)?),
            None => credentials.identity()?.map(|identity| identity.certificate),
        };
        let (presented, state) = ((headers.get(AUTHORIZATION).cloned(), certificate), self.state.lock().clone());
        let review = review(server, headers, lanes);
        let name = match state {
            State::Named(known, _) if known == presented => return Ok(()),
            State::Named(..) => Some(review.await?),
            State::Unnamed(known, _) if known != presented => None,
            State::Unnamed(_, at) if at.elapsed() < REVIEW_INTERVAL => return Ok(()),
            State::Unused | State::Unnamed(..) => match timeout(FIRST_REVIEW_TIMEOUT, review).await {
                Ok(Ok(name)) => Some(name),
                Ok(Err(error @ Error::Unreachable { .. })) => return Err(error),
                Ok(Err(Error::Refused(status))) if status.code == 401 => return Err(Error::Refused(status)),
                _ => None,
            },
        };
        self.admit(presented, name).map_err(unusable)
    }

    /// Decides by the state of now, which a concurrent request may have changed.
    fn admit(&self, presented: Presented, name: Option<String>) -> Result<(), String> {
        let mut state = self.state.lock();
        match (&*state, &name) {
            (State::Named(known, _), None) if *known == presented => return Ok(()),
            (State::Named(_, first), Some(name)) if first != name => {
                return Err(format!("they are now those of {name:?}, not of {first:?}; restart to use them"));
            }
            (State::Unused, _) | (State::Named(..), Some(_)) => {}
            (State::Unnamed(known, _), _) if *known == presented => {}
            _ => return Err("they have changed, and the server did not name their user; restart to use them".into()),
        }
        *state = match name {
            Some(name) => State::Named(presented, name),
            None => State::Unnamed(presented, Instant::now()),
        };
        Ok(())
    }
}

fn unusable(source: impl Into<BoxError>) -> Error {
    Error::Credentials { what: "the kubeconfig".to_owned(), source: source.into() }
}

/// The user's name. A new connection is used, because an open one may have an older certificate.
async fn review(server: &Uri, mut headers: HeaderMap, lanes: &Lanes) -> Result<String, Error> {
    let url = format!("{}{REVIEWS}", server.to_string().trim_end_matches('/'));
    let mut request = Request::post(url).body(Full::new(Bytes::from_static(REVIEW))).map_err(unusable)?;
    for name in [ACCEPT, CONTENT_TYPE] {
        headers.insert(name, HeaderValue::from_static("application/json"));
    }
    *request.headers_mut() = headers;
    let response = lanes.send_http1(request).await;
    let response = response.map_err(|error| Error::Unreachable { server: server.to_string(), source: error.into() })?;
    let (head, body) = response.into_parts();
    let body = response::read(body, ERROR_MIB_MAX, None).await.map_err(unusable)?;
    if head.status == StatusCode::UNAUTHORIZED {
        return Err(Error::Refused(Box::new(refusal(head.status, &head.headers, &body))));
    }
    let review: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    let name = review["status"]["userInfo"]["username"].as_str().map(str::to_owned);
    name.ok_or_else(|| unusable(format!("they have changed, and the review of their user ended with {}", head.status)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use fairlead_http::Body;
    use fairlead_http::server::{Handler, Server};
    use http::Response;
    use hyper::body::Incoming;

    use super::*;
    use crate::rest::{Client, Config, Login, Options, TokenSource, Tokens};
    use fairlead_errors::chain;

    struct Token(Mutex<&'static str>);

    #[async_trait::async_trait]
    impl TokenSource for Token {
        async fn token(&self) -> Result<(String, Duration), BoxError> {
            Ok(((*self.0.lock()).to_owned(), Duration::ZERO))
        }
    }

    /// A token is its user's name and a digit. `expired` is rejected, and `hidden` may not create reviews.
    fn respond(request: &Request<Incoming>) -> Response<Body> {
        let token = request.headers()[AUTHORIZATION].to_str().unwrap();
        let user = token.trim_start_matches("Bearer ").trim_end_matches(char::is_numeric);
        let (status, body) = match (user, request.uri().path()) {
            ("expired", _) => (401, String::new()),
            ("hidden", REVIEWS) => (403, String::new()),
            (_, REVIEWS) => (201, serde_json::json!({"status": {"userInfo": {"username": user}}}).to_string()),
            _ => (200, "served".to_owned()),
        };
        Response::builder().status(status).body(Body::new(Full::new(Bytes::from(body)))).unwrap()
    }

    #[tokio::test]
    async fn renewed_credentials_are_sent_only_if_they_are_the_first_users() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        fairlead_task::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let handler = Handler::new(|request| async move { std::io::Result::Ok(respond(&request)) });
                let stream: fairlead_http::Stream = Box::new(stream);
                fairlead_task::spawn(Server::default().serve_http1(stream, handler));
            }
        });
        let other = r#"those of "admin", not of "jane""#;
        for steps in [
            &[("jane1", "served"), ("jane2", "served"), ("admin1", other), ("hidden1", "403"), ("jane3", "served")][..],
            &[("expired1", "401"), ("jane1", "served"), ("expired2", "401"), ("admin1", other)],
            &[("hidden1", "served"), ("hidden1", "served"), ("admin1", "did not name their user")],
        ] {
            let token = Arc::new(Token(Mutex::new("")));
            let login = Login::Tokens(Tokens(Arc::clone(&token) as Arc<dyn TokenSource>));
            let config = Config { login, ..Config::of_server(&server) }.with_pinned_user();
            for (next, expected) in steps {
                *token.0.lock() = next;
                let client = Client::new(config.clone(), Options::default()).unwrap();
                let result = match client.get_raw("/".to_owned(), String::new(), "*/*").await {
                    Ok(body) => String::from_utf8_lossy(&body).into_owned(),
                    Err(Error::Refused(status)) => status.code.to_string(),
                    Err(error) => chain(&error),
                };
                assert!(result.contains(expected), "{next}: {result}");
            }
        }
    }
}
