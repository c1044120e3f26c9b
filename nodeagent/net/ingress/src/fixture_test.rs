//! What the tests share: the proxy on a loopback address of its own, an API server in memory, backends and clients.

use std::convert::Infallible;
use std::fmt::Debug;
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_client::controller::Context;
use fairlead_client::fake;
use fairlead_client::rest::Resource;
use fairlead_client::typed::resource;
use fairlead_http::{Body, Stream, client, server};
use fairlead_services::Unreachable;
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{ConfigMap, Event, Namespace, Node, Secret, Service};
use fairlead_typed::discovery_v1::EndpointSlice;
use fairlead_typed::networking_v1::{Ingress, IngressClass};
use futures::{SinkExt, StreamExt};
use http::{HeaderMap, Request, Response, header};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use rustls::RootCertStore;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::{Config, Error, gateway};

pub(crate) const HTTP: u16 = 18080;
pub(crate) const HTTPS: u16 = 18443;
/// Of a backend's HTTP/2 connection.
pub(crate) const STREAMS_MAX: u32 = 10;
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Waits until `observe` returns `expected`.
pub(crate) async fn until<T: PartialEq<E> + Debug, E: Debug>(expected: E, mut observe: impl AsyncFnMut() -> T) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = observe().await;
        if found == expected {
            return;
        }
        assert!(Instant::now() < deadline, "expected {expected:?}, found {found:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// An address for one server, so that no other gets the connections that are meant for it, even after it has stopped.
pub(crate) fn unused_loopback() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [.., high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high, low, NEXT.fetch_add(1, Relaxed))
}

/// One node's proxy.
pub(crate) struct Proxy {
    pub(crate) ip: Ipv4Addr,
    pub(crate) stop: CancellationToken,
    pub(crate) unreachable: watch::Sender<Unreachable>,
    pub(crate) task: JoinHandle<Result<(), Error>>,
}

pub(crate) struct Cluster(pub(crate) fake::Server);

impl Cluster {
    pub(crate) fn new() -> Cluster {
        let core = [resource::<Service>(), resource::<Secret>(), resource::<Node>(), resource::<Namespace>()];
        let others =
            [resource::<Event>(), resource::<EndpointSlice>(), resource::<Ingress>(), resource::<IngressClass>()];
        let custom = [gateway::CLASSES, gateway::GATEWAYS, gateway::ROUTES, gateway::GRANTS];
        Cluster(fake::Server::new(
            [
                &core[..],
                &others,
                &custom,
                &[gateway::CRDS, resource::<ConfigMap>()],
                &gateway::TLS_POLICIES[1..2],
                &gateway::GRPC_ROUTES[..1],
                &gateway::TLS_ROUTES[2..],
            ]
            .concat(),
        ))
    }

    /// Creates or replaces an object. `name` may have a namespace, which is otherwise `shop`.
    pub(crate) fn put(&self, resource: &Resource, name: &str, metadata: &str, rest: &str) {
        let (namespace, name) = name.split_once('/').unwrap_or((if resource.namespaced { "shop" } else { "" }, name));
        let head = format!("apiVersion: {}\nkind: {}", resource.group_version, resource.kind);
        let yaml = format!("{head}\nmetadata: {{name: '{name}', namespace: '{namespace}', {metadata}}}\n{rest}");
        let body = body::decode(yaml.as_bytes(), Form::Yaml, None, Unknown::Report).expect(&yaml);
        assert!(body.problems.is_empty(), "{:?}", body.problems);
        self.0.put(body.object);
    }

    pub(crate) fn node(&self, name: &str, address: &str, ready: &str) {
        let addresses = format!("[{{type: InternalIP, address: {address}}}]");
        let status = format!("status: {{addresses: {addresses}, conditions: [{{type: Ready, status: '{ready}'}}]}}");
        self.put(&resource::<Node>(), name, "", &status);
    }

    /// A Service with port 80, and one backend that calls itself by the Service's name.
    pub(crate) async fn service(&self, name: &str) -> Backend {
        self.put(&resource::<Service>(), name, "", "spec: {ports: [{name: http, port: 80}]}");
        let short = name.rsplit('/').next().unwrap();
        let backend = Backend::start(short).await;
        self.endpoint(name, short, backend.address, "");
        backend
    }

    /// Like [`Cluster::service`], with a self-signed certificate for `NAME.test`.
    pub(crate) async fn tls_service(&self, name: &str) -> (Backend, rcgen::Certificate) {
        let made = rcgen::generate_simple_self_signed([format!("{name}.test")]).unwrap();
        let builder = rustls::ServerConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let config = builder
            .with_single_cert(vec![made.cert.der().clone()], made.signing_key.serialize_der().try_into().unwrap());
        let backend = Backend::start_with(name, Some(Arc::new(config.unwrap()))).await;
        self.put(&resource::<Service>(), name, "", "spec: {ports: [{name: http, port: 80, appProtocol: https}]}");
        self.endpoint(name, name, backend.address, "");
        (backend, made.cert)
    }

    pub(crate) fn endpoint(&self, slice: &str, service: &str, address: SocketAddr, conditions: &str) {
        let (ip, port) = (address.ip(), address.port());
        let endpoints = format!("endpoints: [{{addresses: [{ip}], conditions: {{{conditions}}}}}]");
        let labels = format!("labels: {{kubernetes.io/service-name: {service}}}");
        self.put(
            &resource::<EndpointSlice>(),
            slice,
            &labels,
            &format!("ports: [{{name: http, port: {port}}}]\n{endpoints}"),
        );
    }

    pub(crate) fn secret(&self, name: &str, chain: &str, key: &str) {
        let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
        let mut secret = Secret::named(namespace, name);
        secret.data_mut().insert("tls.crt", fairlead_typed::Bytes(chain.into()));
        secret.data_mut().insert("tls.key", fairlead_typed::Bytes(key.into()));
        self.0.put(secret.into_object());
    }

    /// Stores a new self-signed certificate, and returns roots that trust only it.
    pub(crate) fn certificate(&self, name: &str, host: &str) -> RootCertStore {
        let made = rcgen::generate_simple_self_signed([host.to_owned()]).unwrap();
        self.secret(name, &made.cert.pem(), &made.signing_key.serialize_pem());
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        roots
    }

    /// Waits for an event whose `Reason: message` contains `text`.
    pub(crate) async fn event(&self, text: &str) {
        let line = |event| format!("{}: {}", Event::from_ref(&event).reason(), Event::from_ref(&event).message());
        let events = || self.0.list(&resource::<Event>()).into_iter().map(line).collect::<Vec<_>>().join("\n");
        until(text, async || Some(events()).filter(|all| !all.contains(text)).unwrap_or(text.into())).await;
    }

    pub(crate) fn start(&self, node: &str, adjust: impl FnOnce(&mut Config)) -> Proxy {
        let (ip, stop) = (unused_loopback(), CancellationToken::new());
        let mut config =
            Config { address: ip.into(), http_port: HTTP, https_port: HTTPS, workers: 1, ..Config::new(node) };
        adjust(&mut config);
        let context = Context::new(self.0.client(1), stop.clone());
        let (unreachable, avoided) = watch::channel(Unreachable::default());
        let task = fairlead_task::spawn(async move { crate::run_avoiding(config, avoided, &context).await });
        Proxy { ip, stop, unreachable, task }
    }
}

/// An HTTP/1.1 and HTTP/2 server that describes each request in its response. Dropping it cuts its connections.
pub(crate) struct Backend {
    pub(crate) address: SocketAddr,
    pub(crate) connections: Arc<AtomicUsize>,
    pub(crate) requests: Arc<AtomicUsize>,
    _task: AbortOnDropHandle<()>,
}

impl Backend {
    pub(crate) async fn start(name: &str) -> Backend {
        Backend::start_with(name, None).await
    }

    async fn start_with(name: &str, tls: Option<Arc<rustls::ServerConfig>>) -> Backend {
        let listener = TcpListener::bind((unused_loopback(), 0)).await.unwrap();
        let (connections, requests) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (address, accepted, served) = (listener.local_addr().unwrap(), connections.clone(), requests.clone());
        let name: Arc<str> = name.into();
        let task = fairlead_task::spawn(async move {
            let mut tasks = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                accepted.fetch_add(1, Relaxed);
                let mut stream: Stream = Box::new(stream);
                if let Some(config) = &tls {
                    let Ok((inner, _)) = fairlead_http::tls::accept(config.clone(), stream).await else { continue };
                    stream = inner;
                }
                let (name, served) = (name.clone(), served.clone());
                let service = server::Handler::new(move |request| {
                    served.fetch_add(1, Relaxed);
                    describe(name.clone(), request)
                });
                let mut server = server::Server::default();
                server.http2.max_concurrent_streams(STREAMS_MAX);
                tasks.spawn_boxed(server.serve(stream, service));
            }
        });
        Backend { address, connections, requests, _task: AbortOnDropHandle::new(task) }
    }
}

async fn describe(name: Arc<str>, mut request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    if let Some(key) = request.headers().get(header::SEC_WEBSOCKET_KEY) {
        let response = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "websocket");
        let response = response.header("sec-websocket-accept", derive_accept_key(key.as_bytes()));
        fairlead_task::spawn(async move {
            let io = TokioIo::new(hyper::upgrade::on(&mut request).await.unwrap());
            let mut socket = WebSocketStream::from_raw_socket(io, Role::Server, None).await;
            while let Some(Ok(message)) = socket.next().await {
                drop(socket.send(message).await);
            }
        });
        return Ok(response.body(Full::default()).unwrap());
    }
    // Accepts any upgrade, and repeats what it gets up to a zero byte.
    if request.uri().path() == "/echo" {
        let response = Response::builder().status(101).header("connection", "upgrade");
        let response = response.header("upgrade", &request.headers()["upgrade"]);
        fairlead_task::spawn(async move {
            let mut io = TokioIo::new(hyper::upgrade::on(&mut request).await.unwrap());
            while let Ok(byte @ 1..) = io.read_u8().await {
                io.write_u8(byte).await.unwrap();
            }
        });
        return Ok(response.body(Full::default()).unwrap());
    }
    if request.uri().path() == "/hang" {
        std::future::pending::<()>().await;
    }
    // An auth server, whose status the client chooses.
    if request.uri().path() == "/check" {
        let response = Response::builder().status(request.headers()["verdict"].as_bytes()).header("set-cookie", "a=1");
        return Ok(response.header("x-user", &request.headers()["x-original-url"]).body("text".into()).unwrap());
    }
    if request.uri().path() == "/large" {
        return Ok(Response::new(vec![0; 40 << 20].into()));
    }
    let (head, body) = request.into_parts();
    let mut text = format!("{name} {} {} {:?}\n", head.method, head.uri, head.version);
    text.extend(head.headers.iter().map(|(name, value)| format!("{name}: {}\n", value.to_str().unwrap())));
    text += &String::from_utf8_lossy(&body.collect().await.map(|body| body.to_bytes()).unwrap_or_default());
    Ok(Response::builder().header("keep-alive", "timeout=5").header("x-backend", &*name).body(text.into()).unwrap())
}

#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) body: String,
}

impl Reply {
    /// The backend's name, or the status if none responded.
    pub(crate) fn source(&self) -> String {
        self.headers.get("x-backend").map_or(self.status.to_string(), |name| name.to_str().unwrap().into())
    }
}

/// One client connection. It never reconnects.
pub(crate) enum Connection {
    Http1(client::Http1Sender),
    Http2(client::Http2Sender),
}

impl Connection {
    pub(crate) async fn new(
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        is_http2: bool,
    ) -> Connection {
        if is_http2 {
            let (sender, connection) = client::http2(Box::new(stream)).await.unwrap();
            fairlead_task::spawn(connection);
            return Connection::Http2(sender);
        }
        let (sender, connection) = client::http1(Box::new(stream)).await.unwrap();
        fairlead_task::spawn(connection);
        Connection::Http1(sender)
    }

    /// Sends `[METHOD ]host/path[ name:value]...`.
    pub(crate) async fn send(&mut self, line: &str, body: &str) -> Reply {
        let mut words = line.split(' ').peekable();
        let method = words.next_if(|word| !word.contains('/')).unwrap_or("GET");
        let (host, path) = words.next().unwrap().split_once('/').unwrap();
        let mut request = Request::builder().method(method);
        for (name, value) in words.map(|word| word.split_once(':').unwrap()) {
            request = request.header(name, value);
        }
        let body = Body::from(body.to_owned());
        let response = match self {
            Connection::Http1(sender) => {
                sender.ready().await.unwrap();
                sender.send_request(request.uri(format!("/{path}")).header("host", host).body(body).unwrap()).await
            }
            Connection::Http2(sender) => {
                sender.send_request(request.uri(format!("https://{host}/{path}")).body(body).unwrap()).await
            }
        };
        let (head, body) = response.unwrap().into_parts();
        let body = String::from_utf8(body.collect().await.unwrap().to_bytes().into()).unwrap();
        Reply { status: head.status.as_u16(), headers: head.headers, body }
    }

    pub(crate) async fn source(&mut self, line: &str) -> String {
        self.send(line, "").await.source()
    }

    pub(crate) async fn until(&mut self, line: &str, source: &str) {
        until(source, async || self.source(line).await).await;
    }
}

impl Proxy {
    /// Connects, as soon as the port is open.
    pub(crate) async fn tcp(&self, port: u16) -> TcpStream {
        let mut stream = None;
        until(true, async || {
            stream = TcpStream::connect((self.ip, port)).await.ok();
            stream.is_some()
        })
        .await;
        stream.unwrap()
    }

    pub(crate) async fn http(&self) -> Connection {
        Connection::new(self.tcp(HTTP).await, false).await
    }

    pub(crate) async fn handshake(&self, name: &str, roots: &RootCertStore, protocol: &str) -> std::io::Result<Stream> {
        let builder = rustls::ClientConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let mut config = builder.with_root_certificates(roots.clone()).with_no_client_auth();
        config.alpn_protocols = vec![protocol.into()];
        let socket = Box::new(self.tcp(HTTPS).await);
        Ok(fairlead_http::tls::connect(Arc::new(config), name.to_owned().try_into().unwrap(), socket).await?.0)
    }

    /// Connects, as soon as the certificate for `name` is one that `roots` trust.
    pub(crate) async fn https(&self, name: &str, roots: &RootCertStore, protocol: &str) -> Connection {
        until(true, async || self.handshake(name, roots, protocol).await.is_ok()).await;
        Connection::new(self.handshake(name, roots, protocol).await.unwrap(), protocol == "h2").await
    }

    /// Sends bytes, and reads until the proxy closes the connection.
    pub(crate) async fn raw(&self, request: &str) -> String {
        self.raw_bytes(request.as_bytes()).await
    }

    pub(crate) async fn raw_bytes(&self, request: &[u8]) -> String {
        drop(self.tcp(HTTP).await);
        // The proxy accepts on this thread, so its idle timeout cannot begin before the first bytes are sent.
        let mut stream = std::net::TcpStream::connect((self.ip, HTTP)).unwrap();
        stream.set_nonblocking(true).unwrap();
        let sent = stream.write(request).unwrap();
        let (mut stream, mut response) = (TcpStream::from_std(stream).unwrap(), Vec::new());
        drop(stream.write_all(&request[sent..]).await);
        drop(tokio::time::timeout(PATIENCE, stream.read_to_end(&mut response)).await.expect("it is closed"));
        String::from_utf8_lossy(&response).into()
    }
}
