//! HTTP/2 over TLS, with nothing around it: many requests at a time on one connection.
//!
//! Windows are those of Go's client, which nearly all clients of an apiserver are made of, and as there an answer is not
//! compressed. What says no becomes a [`Status`], as with stores.
//! Does not: repeat, connect anew, or decode.
//! Source: golang.org/x/net `http2/transport.go` (windows).

use std::io;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_errors::chain;
use fairlead_http::{Body, Stream, client, tls};
use http::header::{ACCEPT, CONTENT_TYPE, USER_AGENT};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::Builder;
use hyper_util::rt::TokioExecutor;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Code, Status};

use crate::Error;

/// The form that clients ask for unless they are told another one.
pub(super) const JSON: &str = "application/json";

/// How long an apiserver may take to read the objects of a kind, and how often it is asked whether it has.
const READ_WITHIN: Duration = Duration::from_secs(30);
const READ_ASK_INTERVAL: Duration = Duration::from_millis(20);
/// An answer must have begun within this.
const ANSWER_WITHIN: Duration = Duration::from_secs(60);
const STREAM_WINDOW: u32 = 4 << 20;
const CONNECTION_WINDOW: u32 = 1 << 30;
/// What is read of an answer that says no, and what is shown of it.
const REFUSAL_BYTES_MAX: usize = 64 << 10;
const REFUSAL_CHARS_SHOWN: usize = 400;

/// Where an apiserver is, and by which certificate an administrator is known.
#[derive(Clone)]
pub(super) struct Door {
    address: SocketAddrV4,
    tls: Arc<ClientConfig>,
}

impl Door {
    pub(super) fn new(address: SocketAddrV4, tls: ClientConfig) -> Door {
        Door { address, tls: Arc::new(tls) }
    }

    pub(super) fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    async fn secured(&self) -> io::Result<Stream> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        Ok(tls::connect(Arc::clone(&self.tls), IpAddr::from(*self.address.ip()).into(), Box::new(stream)).await?.0)
    }

    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        const WHAT: &str = "connect to the apiserver";
        let stream = self.secured().await.map_err(Error::apiserver(WHAT))?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (requests, driver) = client::http2_with(&builder, stream).await.map_err(Error::apiserver(WHAT))?;
        let driver = fairlead_task::spawn(async move {
            if let Err(error) = driver.await {
                tracing::debug!(%error, "a connection has ended");
            }
        });
        Ok(Connection { requests, origin: self.url().into(), _driver: Arc::new(AbortOnDropHandle::new(driver)) })
    }
}

/// One connection, shared by its clones; answers that are still coming end with the last of them.
#[derive(Clone)]
pub(super) struct Connection {
    requests: client::Http2Sender,
    origin: Arc<str>,
    _driver: Arc<AbortOnDropHandle<()>>,
}

impl Connection {
    /// Waits until the apiserver has read the objects of a collection, as it does when somebody follows them: then reads and
    /// writes cost what they cost in a cluster. Nobody can subscribe to that.
    pub(super) async fn followed(&mut self, collection: &str) -> Result<(), Status> {
        let (path, deadline) = (format!("{collection}?limit=1&resourceVersion=0"), Instant::now() + READ_WITHIN);
        loop {
            match self.ask(Method::GET, &path, String::new()).await {
                Err(refusal) if refusal.code() == Code::ResourceExhausted && Instant::now() < deadline => {
                    sleep(READ_ASK_INTERVAL).await;
                }
                answer => return answer.map(drop),
            }
        }
    }

    /// Sends a request with a body in JSON, or without one, and gives the whole answer.
    pub(super) async fn ask(&mut self, method: Method, path: &str, body: String) -> Result<Bytes, Status> {
        let answer = self.open(method, path, JSON, body).await?;
        Ok(answer.collect().await.map_err(broken)?.to_bytes())
    }

    /// The same, for an answer in another form or one that is read as it comes.
    pub(super) async fn open(
        &mut self,
        method: Method,
        path: &str,
        accept: &'static str,
        body: String,
    ) -> Result<Incoming, Status> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.origin))
            .header(USER_AGENT, "fairlead-bench")
            .header(ACCEPT, accept);
        if !body.is_empty() {
            request = request.header(CONTENT_TYPE, JSON);
        }
        let request = request.body(Body::from(body)).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let answer = timeout(ANSWER_WITHIN, self.requests.send_request(request)).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("no response"))?.map_err(broken)?;
        let status = answer.status();
        if status.is_success() { Ok(answer.into_body()) } else { Err(refusal(status, answer.into_body()).await) }
    }
}

/// The next piece of an answer; `None` at its end.
pub(super) async fn next(answer: &mut Incoming) -> Result<Option<Bytes>, Status> {
    loop {
        match answer.frame().await.transpose().map_err(broken)? {
            None => return Ok(None),
            Some(frame) => {
                if let Ok(data) = frame.into_data() {
                    return Ok(Some(data));
                }
            }
        }
    }
}

fn broken(error: hyper::Error) -> Status {
    Status::unavailable(chain(&error))
}

async fn refusal(status: StatusCode, body: Incoming) -> Status {
    let said = Limited::new(body, REFUSAL_BYTES_MAX).collect().await;
    let said = said.map(|body| String::from_utf8_lossy(&body.to_bytes()).chars().take(REFUSAL_CHARS_SHOWN).collect());
    let said = format!("{status}: {}", said.unwrap_or_else(|error| error.to_string()));
    match status {
        StatusCode::CONFLICT => Status::already_exists(said),
        StatusCode::NOT_FOUND => Status::not_found(said),
        StatusCode::TOO_MANY_REQUESTS => Status::resource_exhausted(said),
        _ => Status::unknown(said),
    }
}
