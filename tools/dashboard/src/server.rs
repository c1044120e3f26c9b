//! The HTTP server and its access checks.
//!
//! The token travels in a header, not in a cookie: browsers send a cookie of 127.0.0.1 to every port, forwarded pods included.

use std::convert::Infallible;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::Body;
use fairlead_http::server::{Handler, Server};
use fairlead_task::SpawnBoxed as _;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper_util::rt::TokioTimer;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::view::View;
use crate::{Settings, actions, contexts, frame, pages};

/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 256;
/// The editor's form holds an object up to three times, percent-encoded.
const FORM_MIB_MAX: usize = 16;
const CONNECTION_BUFFER_BYTES: usize = 64 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
const EVENT_STREAM: &str = "text/event-stream";
/// Holds [`contexts::pin`].
const PIN: &str = "fairlead-cluster";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cache-control", "no-store"),
    ("referrer-policy", "same-origin"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

const STYLE: &str = concat!(include_str!("../assets/base.css"), include_str!("../assets/dashboard.css"));
const ASSETS: [(&str, &str, &str); 3] = [
    ("/dashboard.css", "text/css; charset=utf-8", STYLE),
    ("/dashboard.js", "text/javascript; charset=utf-8", include_str!("../assets/dashboard.js")),
    ("/icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// A dashboard that has its port.
pub struct Dashboard {
    listener: TcpListener,
    settings: Arc<Settings>,
    token: u128,
    url: String,
}

impl Dashboard {
    /// Listens on `port` of 127.0.0.1, or on a free port for 0. It reads nothing from the cluster.
    ///
    /// # Errors
    /// If the port cannot be bound.
    pub async fn bind(settings: Settings, port: u16) -> io::Result<Dashboard> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let token: u128 = rand::random();
        let url = format!("http://{}/#token={token:032x}", listener.local_addr()?);
        Ok(Dashboard { listener, settings: Arc::new(settings), token, url })
    }

    /// The URL to open, which contains the token.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Starts the overview's watches before it is opened. The overview reports a failure, and tries again.
    #[fairlead_task::compiled_once]
    pub async fn preload(&self) {
        if let Some(cluster) = &self.settings.cluster
            && cluster.session.client.log_in().await.is_ok()
            && let Ok(namespace) = cluster.default_scope().await
        {
            cluster.monitors.of(&cluster.session, namespace);
        }
    }

    /// Serves until the future is dropped.
    #[fairlead_task::compiled_once]
    pub async fn serve(&self) -> Infallible {
        let (mut server, mut connections) = (Server::default(), JoinSet::new());
        // The timer turns on hyper's time limit for a request's head.
        server.http1.timer(TokioTimer::new()).max_buf_size(CONNECTION_BUFFER_BYTES);
        loop {
            let Ok((stream, _)) = self.listener.accept().await else {
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            if connections.len() < CONNECTIONS_MAX && stream.set_nodelay(true).is_ok() {
                let (settings, token) = (Arc::clone(&self.settings), self.token);
                let handler = Handler::boxed(move |request| {
                    let settings = Arc::clone(&settings);
                    Box::pin(async move { Ok(respond(settings, token, request).await) })
                });
                connections.spawn_boxed(server.serve_http1(Box::new(stream), handler));
            }
        }
    }
}

fn response(status: StatusCode, media_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

fn reject(status: StatusCode, message: &str) -> Response<Body> {
    response(status, "text/plain; charset=utf-8", message.to_owned().into())
}

/// Any port is accepted, so that an SSH tunnel may use another one.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
    let is_loopback =
        host.parse().is_ok_and(|host: Authority| ["127.0.0.1", "localhost", "[::1]"].contains(&host.host()));
    is_loopback && headers.get(ORIGIN).is_none_or(|origin| *origin == format!("http://{host}"))
}

/// Compares integers, so the time does not depend on how many digits match.
fn has_token(headers: &HeaderMap, token: u128) -> bool {
    let given = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    given.is_some_and(|given| u128::from_str_radix(given, 16) == Ok(token))
}

async fn respond(settings: Arc<Settings>, token: u128, request: Request<Incoming>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let path = head.uri.path();
    if !is_same_origin(&head.headers) {
        return reject(StatusCode::FORBIDDEN, "The dashboard serves only its own pages, at 127.0.0.1 or localhost.");
    }
    if head.method == Method::GET && head.headers.get(ACCEPT).is_none_or(|accept| accept != EVENT_STREAM) {
        return match ASSETS.into_iter().find(|asset| asset.0 == path) {
            Some((_, media_type, text)) => response(StatusCode::OK, media_type, text.into()),
            None => {
                response(StatusCode::OK, "text/html; charset=utf-8", frame::document(&settings).into_string().into())
            }
        };
    }
    if !has_token(&head.headers, token) {
        return reject(
            StatusCode::UNAUTHORIZED,
            "Open the URL that the dashboard printed: it contains the access token.",
        );
    }
    let query = head.uri.query().unwrap_or_default();
    let other = match contexts::select(&settings, query) {
        Ok(other) => other,
        Err(problem) => return reject(StatusCode::NOT_FOUND, &format!("Cannot use this context: {}", problem.message)),
    };
    let pin = other.as_deref().or(settings.cluster.as_ref()).map(contexts::pin).unwrap_or_default();
    if head.headers.get(PIN).is_some_and(|shown| *shown != pin) {
        return reject(
            StatusCode::CONFLICT,
            "This context now leads to another cluster than this page shows. Reload the page.",
        );
    }
    let events = match head.method {
        Method::GET => View::stream(settings, other, path, query.as_bytes(), |view| Box::pin(pages::show(view))),
        Method::POST if settings.read_only => return reject(StatusCode::FORBIDDEN, "The dashboard is read-only."),
        Method::POST => {
            let Ok(form) = Limited::new(body, FORM_MIB_MAX << 20).collect().await else {
                return reject(
                    StatusCode::PAYLOAD_TOO_LARGE,
                    &format!("The form is cut off or over {FORM_MIB_MAX} MiB."),
                );
            };
            View::stream(settings, other, path, &form.to_bytes(), |view| Box::pin(actions::run(view)))
        }
        _ => return reject(StatusCode::METHOD_NOT_ALLOWED, "Only GET and POST are served."),
    };
    let mut response = response(StatusCode::OK, EVENT_STREAM, events);
    response.headers_mut().insert(PIN, pin.try_into().expect("it is percent-encoded"));
    response
}
