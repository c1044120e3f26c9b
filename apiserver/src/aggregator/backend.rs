//! Another server behind a Service: connections that are kept, and who we say asks.
//!
//! Promises: the other end proves to be the Service that it stands for, and learns the user from headers that it can trust,
//! since we show our certificate.
//! Source: kube-aggregator `pkg/apiserver/handler_proxy.go`, client-go `transport/round_trippers.go` (`SetAuthProxyHeaders`).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_api::object::{Map, Value};
use fairlead_api::text::percent_encode;
use fairlead_api::user::User;
use fairlead_http::Stream;
use fairlead_http::client::{Connector, Pool};
use http::header::HOST;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri, Version};
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use crate::objects::Objects;
use crate::remote::{self, Remote};
use crate::service::{self, Routing, Unreachable};

const PORT: u16 = 443;
/// For a connection with its handshake.
const CONNECT_MAX: Duration = Duration::from_secs(30);
/// For connections that nobody uses.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// Idle connections that are kept for each address.
const IDLE_CONNECTIONS_MAX: usize = 64;
const EXTRA: &str = "x-remote-extra-";

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    /// The Service leads nowhere.
    #[error(transparent)]
    Unreachable(#[from] Unreachable),
    /// It cannot be spoken to as its APIService says.
    #[error("{0}")]
    Unusable(String),
    /// It is away, or not who it should be.
    #[error("{0}")]
    Away(String),
}

/// The Service of an APIService.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) port: u16,
}

impl Target {
    /// Out of `spec.service`.
    pub(super) fn read(service: &Map) -> Target {
        let text = |name| service.text(name).unwrap_or_default().to_owned();
        let port = service.get("port").and_then(Value::as_int).and_then(|port| u16::try_from(port).ok());
        Target { namespace: text("namespace"), name: text("name"), port: port.unwrap_or(PORT) }
    }
}

/// Another server.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) target: Target,
    pub(super) objects: Arc<dyn Objects>,
    routing: Routing,
    client: Result<Pool, String>,
}

impl Backend {
    pub(super) fn new(
        target: Target,
        objects: Arc<dyn Objects>,
        routing: Routing,
        remote: Result<Remote, remote::Error>,
    ) -> Backend {
        let name: Arc<str> = format!("{}.{}.svc", target.name, target.namespace).into();
        let client = remote.map_err(|error| error.to_string()).map(|remote| {
            let mut builder = Client::builder(TokioExecutor::new());
            builder
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_MAX)
                .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX);
            Pool::new(&builder, Connector::new(move |url| connect(remote.clone(), Arc::clone(&name), url)))
        });
        Backend { target, objects, routing, client }
    }

    /// Where it is now, as in `10.0.0.1:443`.
    pub(super) async fn place(&self) -> Result<String, Error> {
        let Target { namespace, name, port } = &self.target;
        let (host, port) = service::resolve(&*self.objects, self.routing, namespace, name, *port).await?;
        Ok(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// Sends a request there, on behalf of a user.
    pub(super) async fn send(
        &self,
        place: &str,
        user: &User,
        mut request: Request<Body>,
    ) -> Result<Response<Incoming>, Error> {
        let client = self.client.as_ref().map_err(|why| Error::Unusable(why.clone()))?;
        let bad = |error: &dyn fmt::Display| Error::Unusable(error.to_string());
        let mut url = std::mem::take(request.uri_mut()).into_parts();
        url.scheme = Some(Scheme::HTTPS);
        url.authority = Some(Authority::try_from(place).map_err(|error| bad(&error))?);
        url.path_and_query.get_or_insert(PathAndQuery::from_static("/"));
        *request.uri_mut() = Uri::from_parts(url).map_err(|error| bad(&error))?;
        *request.version_mut() = Version::HTTP_11;
        request.headers_mut().remove(HOST);
        fairlead_apiserver_base::pacing::release();
        identify(request.headers_mut(), user);
        client.request(request).await.map_err(|error| Error::Away(fairlead_errors::root_cause(&error)))
    }
}

/// Says who asks; what a client has said of that itself does not count.
fn identify(headers: &mut HeaderMap, user: &User) {
    let ours = |name: &HeaderName| name.as_str().starts_with("x-remote-");
    let said: Vec<HeaderName> = headers.keys().filter(|name| ours(name)).cloned().collect();
    said.into_iter().for_each(|name| drop(headers.remove(name)));
    let mut say = |name: &str, value: &str| {
        // What no header can hold is not said; a user without its groups is nobody.
        let name = HeaderName::from_bytes(name.as_bytes());
        if let (Ok(name), Ok(value)) = (name, HeaderValue::from_bytes(value.as_bytes())) {
            headers.append(name, value);
        }
    };
    say("x-remote-user", &user.name);
    if !user.uid.is_empty() {
        say("x-remote-uid", &user.uid);
    }
    user.groups.iter().for_each(|group| say("x-remote-group", group));
    for (key, values) in &user.extra {
        let name = format!("{EXTRA}{}", escaped(key));
        values.iter().for_each(|value| say(&name, value));
    }
}

/// With `%2F` and the like for what cannot stand in a header's name.
fn escaped(key: &str) -> String {
    percent_encode(key, b"!#$&'*+^`|")
}

/// Connects to wherever the URL says, and has the other end prove that it is the Service.
async fn connect(remote: Remote, name: Arc<str>, url: Uri) -> Result<Stream, remote::Error> {
    let host = url.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let called = url.authority().map(ToString::to_string).unwrap_or_default();
    let connecting = remote.connect(&name, &called, (host, url.port_u16().unwrap_or(PORT)));
    match tokio::time::timeout(CONNECT_MAX, connecting).await {
        Ok(stream) => Ok(Box::new(stream?)),
        Err(_) => Err(remote::Error::TimedOut(name.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_is_told_in_headers_that_no_client_can_set() {
        let mut headers = HeaderMap::new();
        for (name, value) in [("x-remote-group", "system:masters"), ("x-remote-extra-a", "b"), ("accept", "a/b")] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let extra = [("example.com/a b".to_owned(), vec!["1".to_owned(), "2".to_owned()])].into();
        let user =
            User { name: "joe".to_owned(), uid: "u".to_owned(), groups: vec!["g".to_owned(), "h".to_owned()], extra };
        identify(&mut headers, &user);
        let mut all: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        all.sort();
        assert_eq!(
            all,
            [
                "accept: a/b",
                "x-remote-extra-example.com%2fa%20b: 1",
                "x-remote-extra-example.com%2fa%20b: 2",
                "x-remote-group: g",
                "x-remote-group: h",
                "x-remote-uid: u",
                "x-remote-user: joe",
            ]
        );
    }
}
