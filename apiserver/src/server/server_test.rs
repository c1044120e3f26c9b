//! TLS, ALPN, names, and an orderly end, over real sockets on the loopback.

use std::net::SocketAddr;
use std::path::Path;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_http::{Stream, client};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version as HttpVersion};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioExecutor;
use prometheus::Registry;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::*;
use crate::authn::Peer;
use crate::certificates::Folder;
use crate::websocket::{self, Messages};

/// Says how many certificates the client has shown; `/slow` waits until it is told, `/messages` is a WebSocket.
#[derive(Debug, Default)]
struct Tell {
    go_on: Notify,
    is_there: Notify,
    /// Cancelled when the server has dropped all bytes of `/endless` or `/one-event`, which have a deadline of 300 s.
    released: std::sync::Mutex<CancellationToken>,
}

struct Guarded {
    bytes: Vec<u8>,
    _dropped: tokio_util::sync::DropGuard,
}

impl AsRef<[u8]> for Guarded {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[async_trait]
impl Handler for Tell {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        let peer = request.extensions().get::<Arc<Peer>>().unwrap();
        let mut response = Response::new(Body::from(peer.certificates.len().to_string()));
        match request.uri().path() {
            "/slow" => {
                self.is_there.notify_one();
                self.go_on.notified().await;
            }
            "/messages" => {
                let head = websocket::accept(request.headers(), Messages::Text).unwrap();
                return head.unwrap().map(|()| Body::from("hello"));
            }
            path @ ("/endless" | "/one-event") => {
                let guard = Guarded {
                    bytes: vec![b'x'; 100_000],
                    _dropped: self.released.lock().unwrap().clone().drop_guard(),
                };
                let events =
                    futures::stream::repeat(Ok::<_, std::convert::Infallible>(bytes::Bytes::from_owner(guard)));
                let body = Body::from_stream(futures::StreamExt::take(
                    events,
                    if path == "/endless" { usize::MAX } else { 1 },
                ));
                let socket = websocket::accept(request.headers(), Messages::Text).unwrap();
                response = socket.unwrap_or_default().map(|()| body);
                response
                    .extensions_mut()
                    .insert(SendLimit::Until(tokio::time::Instant::now() + Duration::from_secs(300)));
            }
            "/leave" => {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            _ => {}
        }
        response
    }
}

struct World {
    folder: tempfile::TempDir,
    address: SocketAddr,
    handler: Arc<Tell>,
    draining: CancellationToken,
    outage: Stall,
    task: JoinHandle<()>,
}

impl World {
    async fn new() -> World {
        let place = tempfile::tempdir().unwrap();
        let folder = Folder::open(place.path()).unwrap();
        let (certificate, key) = folder.serving(&["localhost".into()]).unwrap();
        let other = Folder::open(&place.path().join("other")).unwrap().serving(&["*.example.com".into()]).unwrap();
        let tls = Tls::new(TlsOptions {
            pair: Pair { certificate, key, hosts: Vec::new() },
            by_name: vec![Pair { certificate: other.0, key: other.1, hosts: Vec::new() }],
            client_cas: vec![folder.client_ca().unwrap()],
            ..TlsOptions::default()
        });
        let listener = bind("127.0.0.1".parse().unwrap(), 0, false).unwrap();
        let (address, handler, draining) =
            (listener.local_addr().unwrap(), Arc::<Tell>::default(), CancellationToken::new());
        let (metrics, options) = (Metrics::new(&Registry::new()).unwrap(), Options::default());
        let serving = Arc::clone(&handler) as Arc<dyn Handler>;
        let outage = Stall::default();
        let serving = serve(listener, tls.unwrap(), serving, options, metrics, draining.clone(), outage.clone());
        World { folder: place, address, handler, draining, outage, task: fairlead_task::spawn(serving) }
    }

    async fn connect(&self, ca: &Path, host: &'static str, protocol: &[u8]) -> std::io::Result<Stream> {
        let mut roots = RootCertStore::empty();
        roots.add(tls::chain(ca).unwrap().remove(0)).unwrap();
        let provider = Arc::new(fairlead_tls::provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        // A certificate that no CA of the server's has signed.
        let stranger = Folder::open(&self.folder.path().join("stranger")).unwrap().serving(&["x".into()]).unwrap();
        let pair = fairlead_tls::certified_key(tls::chain(&stranger.0).unwrap(), &tls::key(&stranger.1).unwrap());
        let pair = Arc::new(rustls::sign::SingleCertAndKey::from(pair.unwrap()));
        let mut config = config.with_root_certificates(roots).with_client_cert_resolver(pair);
        config.alpn_protocols = vec![protocol.to_vec()];
        let socket = TcpStream::connect(self.address).await?;
        Ok(fairlead_http::tls::connect(Arc::new(config), ServerName::try_from(host).unwrap(), Box::new(socket))
            .await?
            .0)
    }

    async fn http2(&self) -> (client::Http2Sender, JoinHandle<hyper::Result<()>>) {
        let stream = self.connect(&self.folder.path().join("ca.crt"), "localhost", b"h2").await.unwrap();
        let (send, connection) = client::http2(stream).await.unwrap();
        (send, fairlead_task::spawn(connection))
    }
}

fn get(path: &str) -> Request<Body> {
    Request::get(format!("https://localhost{path}")).body(Body::empty()).unwrap()
}

#[tokio::test]
async fn clients_speak_either_http_and_show_any_certificate_that_is_theirs() {
    let world = World::new().await;
    let (mut http2, _) = world.http2().await;
    let response = http2.send_request(get("/")).await.unwrap();
    assert_eq!(response.version(), HttpVersion::HTTP_2);
    assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "1");
    let stream = world.connect(&world.folder.path().join("ca.crt"), "localhost", b"http/1.1").await.unwrap();
    let (mut http1, connection) = client::http1(stream).await.unwrap();
    let connection = fairlead_task::spawn(connection);
    assert_eq!(http1.send_request(get("/leave")).await.unwrap().version(), HttpVersion::HTTP_11);
    connection.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_connection_becomes_a_websocket_and_ends_with_its_answer() {
    let world = World::new().await;
    let mut stream = world.connect(&world.folder.path().join("ca.crt"), "localhost", b"http/1.1").await.unwrap();
    const REQUEST: &str = "GET /messages HTTP/1.1\r\nhost: localhost\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
        sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
    stream.write_all(REQUEST.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let head = String::from_utf8_lossy(&answer).to_lowercase();
    assert!(head.starts_with("http/1.1 101 ") && head.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="));
    assert!(answer.ends_with(b"\r\n\r\n\x81\x05hello\x88\x02\x03\xe8"), "{answer:?}");
}

#[tokio::test]
async fn an_answer_before_the_body_was_read_does_not_break_the_next_request() {
    let world = World::new().await;
    let ca = world.folder.path().join("ca.crt");
    let connect = || world.connect(&ca, "localhost", b"http/1.1");
    let (mut http1, connection) = client::http1(connect().await.unwrap()).await.unwrap();
    fairlead_task::spawn(connection);
    for _ in 0..3 {
        http1.ready().await.unwrap();
        let post = Request::post("/").body(Body::from(vec![b'x'; 200 * 1024])).unwrap();
        let response = http1.send_request(post).await.unwrap();
        assert!(!response.headers().contains_key(CONNECTION));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "1");
    }
    // What is too much to read for nothing, and what the client sends only when it is asked to.
    for length in ["content-length: 300000", "content-length: 9\r\nexpect: 100-continue"] {
        let (mut stream, mut answer) = (connect().await.unwrap(), Vec::new());
        let head = format!("POST / HTTP/1.1\r\nhost: localhost\r\n{length}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        stream.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8(answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("connection: close\r\n"), "{answer}");
    }
}

#[tokio::test]
async fn each_host_has_its_certificate() {
    let world = World::new().await;
    let (own, other) = (world.folder.path().join("ca.crt"), world.folder.path().join("other/ca.crt"));
    assert!(world.connect(&other, "a.example.com", b"h2").await.is_ok());
    assert!(world.connect(&own, "a.example.com", b"h2").await.is_err());
    assert!(world.connect(&own, "localhost", b"h2").await.is_ok());
}

#[tokio::test]
async fn an_answer_that_says_close_is_the_last_of_its_http2_connection() {
    let world = World::new().await;
    let (mut http2, connection) = world.http2().await;
    let response = http2.send_request(get("/leave")).await.unwrap();
    assert!(!response.headers().contains_key(CONNECTION));
    connection.await.unwrap().unwrap();
}

#[tokio::test]
async fn draining_answers_what_is_under_way_and_takes_nothing_new() {
    let world = World::new().await;
    let (mut http2, _) = world.http2().await;
    let slow = fairlead_task::spawn(http2.send_request(get("/slow")));
    world.handler.is_there.notified().await;
    world.draining.cancel();
    while TcpStream::connect(world.address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    world.handler.go_on.notify_one();
    assert_eq!(slow.await.unwrap().unwrap().into_body().collect().await.unwrap().to_bytes(), "1");
    world.task.await.unwrap();
}

/// Lets so many seconds pass for the server's timers. In steps, so that pings on the real sockets are answered meanwhile.
async fn skip(seconds: u64) {
    for _ in 0..seconds {
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(1)).await;
        tokio::time::resume();
        for _ in 0..10 {
            tokio::task::yield_now().await;
        }
    }
}

impl World {
    /// A connection that has sent these bytes, and whose handshake the server has finished.
    async fn sending(&self, bytes: &str) -> Stream {
        let mut stream = self.connect(&self.folder.path().join("ca.crt"), "localhost", b"http/1.1").await.unwrap();
        stream.write_all(bytes.as_bytes()).await.unwrap();
        self.http2().await.0.send_request(get("/")).await.unwrap();
        stream
    }

    /// Replaces the token that tells when the next response's bytes are dropped.
    fn next_release(&self) -> CancellationToken {
        let mut released = self.handler.released.lock().unwrap();
        *released = CancellationToken::new();
        released.clone()
    }
}

/// Reads what has arrived; returns whether the server has closed the connection.
async fn is_closed(stream: &mut Stream) -> bool {
    tokio::time::timeout(Duration::from_millis(100), stream.read_to_end(&mut Vec::new())).await.is_ok()
}

#[tokio::test]
async fn connection_without_a_first_request_is_closed() {
    let (world, mut streams) = (World::new().await, Vec::new());
    for bytes in ["", "PRI * HT", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "GET / HTTP/1.1\r\nhost"] {
        streams.push((bytes, world.sending(bytes).await));
    }
    skip(45).await;
    for (bytes, stream) in &mut streams {
        assert!(is_closed(stream).await, "{bytes:?}");
    }
}

#[tokio::test]
async fn idle_connection_is_closed_after_90_seconds_and_a_busy_one_is_not() {
    let world = World::new().await;
    let mut http1 = world.sending("GET / HTTP/1.1\r\nhost: localhost\r\n\r\n").await;
    let ((mut idle, idle_connection), (mut busy, _)) = (world.http2().await, world.http2().await);
    idle.send_request(get("/")).await.unwrap();
    let slow = fairlead_task::spawn(busy.send_request(get("/slow")));
    world.handler.is_there.notified().await;
    skip(60).await;
    assert!(!is_closed(&mut http1).await && !idle_connection.is_finished());
    skip(45).await;
    assert!(is_closed(&mut http1).await && idle_connection.is_finished());
    world.handler.go_on.notify_one();
    slow.await.unwrap().unwrap();
    busy.send_request(get("/")).await.unwrap();
}

#[tokio::test]
async fn long_outage_sends_clients_elsewhere_after_their_requests() {
    let world = World::new().await;
    let ((mut idle, idle_connection), (mut busy, _)) = (world.http2().await, world.http2().await);
    idle.send_request(get("/")).await.unwrap();
    let slow = fairlead_task::spawn(busy.send_request(get("/slow")));
    world.handler.is_there.notified().await;
    skip(10).await;
    idle.send_request(get("/")).await.unwrap();
    world.outage.begin();
    skip(8).await;
    // The second of these would follow a GOAWAY.
    for _ in 0..2 {
        idle.send_request(get("/")).await.unwrap();
    }
    world.outage.end();
    assert!(!idle_connection.is_finished());
    world.outage.begin();
    skip(12).await;
    tokio::time::timeout(Duration::from_secs(30), idle_connection).await.unwrap().unwrap().unwrap();
    world.handler.go_on.notify_one();
    assert_eq!(slow.await.unwrap().unwrap().status(), 200);
}

#[tokio::test]
async fn unread_stream_is_aborted_at_its_deadline_over_http1_and_websocket() {
    const UPGRADE: &str =
        "connection: Upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: a\r\n";
    let world = World::new().await;
    for headers in ["", UPGRADE] {
        let released = world.next_release();
        let _unread = world.sending(&format!("GET /endless HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")).await;
        skip(200).await;
        assert!(!released.is_cancelled(), "{headers}");
        skip(110).await;
        assert!(released.is_cancelled(), "{headers}");
    }
}

#[tokio::test]
async fn unread_http2_stream_is_reset_at_its_deadline_and_its_connection_goes_on() {
    let world = World::new().await;
    for path in ["/endless", "/one-event"] {
        let stream = world.connect(&world.folder.path().join("ca.crt"), "localhost", b"h2").await.unwrap();
        let mut http = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (mut send, connection) = client::http2_with(http.initial_stream_window_size(1_000), stream).await.unwrap();
        fairlead_task::spawn(connection);
        let released = world.next_release();
        let unread = send.send_request(get(path)).await.unwrap();
        skip(200).await;
        assert!(!released.is_cancelled(), "{path}");
        skip(110).await;
        assert!(released.is_cancelled(), "{path}");
        assert!(unread.into_body().collect().await.is_err());
        assert_eq!(send.send_request(get("/")).await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn stream_that_was_read_in_time_ends_cleanly_and_its_deadline_with_it() {
    let world = World::new().await;
    let (mut http2, _) = world.http2().await;
    let body = http2.send_request(get("/one-event")).await.unwrap().into_body();
    assert_eq!(body.collect().await.unwrap().to_bytes().len(), 100_000);
    let (mut http1, connection) = client::http1(world.sending("").await).await.unwrap();
    fairlead_task::spawn(connection);
    let body = http1.send_request(get("/one-event")).await.unwrap().into_body();
    assert_eq!(body.collect().await.unwrap().to_bytes().len(), 100_000);
    http1.ready().await.unwrap();
    let slow = fairlead_task::spawn(http1.send_request(get("/slow")));
    world.handler.is_there.notified().await;
    skip(310).await;
    world.handler.go_on.notify_one();
    assert_eq!(slow.await.unwrap().unwrap().status(), 200);
}

#[tokio::test]
async fn http1_takes_1000_header_fields_and_a_url_of_65534_bytes() {
    let world = World::new().await;
    for (url, fields, code) in [(1, 1_000, 200), (1, 1_001, 431), (65_534, 1, 200), (65_535, 1, 414)] {
        let (url, fields) = ("a".repeat(url - 1), "impersonate-group: a\r\n".repeat(fields - 1));
        let mut stream = world.sending(&format!("GET /{url} HTTP/1.1\r\nhost: localhost\r\n{fields}\r\n")).await;
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&status), format!("HTTP/1.1 {code}"));
    }
}
