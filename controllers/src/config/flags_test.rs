//! Holds every flag of [`table::WORKING`] to an effect on a running manager.
//!
//! [`SCENARIOS`] assigns each flag to a scenario. A scenario starts managers with values other than the defaults and reports
//! what it saw through [`Checks`]. It fails if a flag's effect is missing, or if it did not check each of its flags.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::fake::{Link, Server};
use fairlead_client::rest::Resource;
use fairlead_http::server;
use fairlead_task::SpawnBoxed as _;
use futures::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{CipherSuite, NamedGroup, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use super::{Config, Request, parse, table};
use crate::Manager;
use crate::owner::Owner;
use crate::resources::{NAMESPACES, PODS, SERVICE_ACCOUNTS};

macro_rules! scenarios {
    ($($name:ident($paused:tt, $scenario:ident): $flags:literal,)*) => {
        /// The flags of each scenario, separated by white space.
        const SCENARIOS: &[&str] = &[$($flags),*];
        $(
            #[tokio::test(start_paused = $paused)]
            async fn $name() {
                let checks = Checks::new();
                $scenario(&checks).await;
                checks.finish($flags);
            }
        )*
    };
}

scenarios! {
    election_flags(true, election): "leader-elect leader-elect-lease-duration leader-elect-renew-deadline
        leader-elect-retry-period leader-elect-resource-namespace leader-elect-resource-name",
    controller_flags(true, controllers): "controllers enable-garbage-collector concurrent-gc-syncs concurrent-namespace-syncs",
    client_flags(false, client): "kubeconfig master use-service-account-credentials root-ca-file
        service-account-private-key-file concurrent-serviceaccount-token-syncs kube-api-qps kube-api-burst",
    listener_flags(false, listener): "bind-address secure-port tls-cert-file tls-private-key-file tls-min-version
        tls-cipher-suites tls-curve-preferences disable-http2-serving http2-max-streams-per-connection
        authorization-always-allow-paths authentication-kubeconfig authorization-kubeconfig client-ca-file",
}

/// Flags that are checked only as far as the parser: the binary applies the first two, and the last has one supported value.
const PARSED_ONLY: [&str; 3] = ["v", "logging-format", "leader-elect-resource-lock"];

#[test]
fn every_working_flag_has_a_check() {
    let checked: BTreeSet<&str> =
        SCENARIOS.iter().flat_map(|flags| flags.split_whitespace()).chain(PARSED_ONLY).collect();
    let working: BTreeSet<&str> = table::WORKING.split_whitespace().collect();
    let unmatched: Vec<_> = checked.symmetric_difference(&working).collect();
    assert!(unmatched.is_empty(), "marked as working without a check, or the reverse: {unmatched:?}");
    let config = Checks::new().parse("-v=4 --logging-format=json --leader-elect-resource-lock=leases");
    assert_eq!((config.common.verbosity, config.common.logs_json), (4, true));
    assert!(parse(["--leader-elect-resource-lock=endpoints".into()]).is_err());
}

#[tokio::test]
async fn election_timings_that_cannot_work_are_rejected() {
    let build =
        |flags: &str| Manager::build(Checks::new().parse(&format!("--master=http://unused --secure-port=0 {flags}")));
    let error = fairlead_errors::chain(&build("--leader-elect-lease-duration=5s").unwrap_err());
    assert!(error.ends_with("10s must be less than --leader-elect-lease-duration, which is 5s"), "{error}");
    assert!(build("--leader-elect-retry-period=10s").is_err());
    assert!(build("--leader-elect-retry-period=10s --leader-elect=false").is_ok());
}

/// The files of one scenario, and the flags that it has checked.
struct Checks {
    directory: tempfile::TempDir,
    given: RefCell<BTreeSet<String>>,
    checked: RefCell<BTreeSet<&'static str>>,
}

impl Checks {
    fn new() -> Checks {
        Checks { directory: tempfile::tempdir().unwrap(), given: RefCell::default(), checked: RefCell::default() }
    }

    #[track_caller]
    fn equal<A: PartialEq<B> + Debug, B: Debug>(&self, flags: &'static str, seen: A, expected: B) {
        assert_eq!(seen, expected, "no effect of {flags}");
        self.checked.borrow_mut().extend(flags.split_whitespace());
    }

    fn finish(self, flags: &str) {
        let (checked, given) = (self.checked.into_inner(), self.given.into_inner());
        assert_eq!(checked, flags.split_whitespace().collect());
        assert_eq!(checked.iter().find(|flag| !given.contains(**flag)), None, "checked, but never given");
    }

    fn write(&self, name: &str, content: &str) {
        std::fs::write(self.directory.path().join(name), content).unwrap();
    }

    fn write_kubeconfig(&self, name: &str, server: &str) {
        let text = format!(
            "clusters: [{{name: c, cluster: {{server: '{server}'}}}}]\nusers: [{{name: u, user: {{token: {name}}}}}]\n\
             contexts: [{{name: x, context: {{cluster: c, user: u}}}}]\ncurrent-context: x\n"
        );
        self.write(name, &text);
    }

    /// `$/` stands for the scenario's directory.
    fn parse(&self, flags: &str) -> Config {
        let names = flags.split_whitespace().filter_map(|flag| flag.trim_start_matches('-').split('=').next());
        self.given.borrow_mut().extend(names.map(str::to_owned));
        let directory = format!("{}/", self.directory.path().display());
        match parse(flags.split_whitespace().map(|flag| flag.replace("$/", &directory).into())).unwrap() {
            Request::Serve(config, notices) if notices.is_empty() => *config,
            other => panic!("{other:?}"),
        }
    }

    /// Runs a manager on sockets until the result is dropped.
    fn start(&self, flags: &str) -> JoinSet<()> {
        run(Manager::build(self.parse(flags)).unwrap())
    }

    /// Runs a manager against the API server in memory until the result is dropped.
    fn start_over(&self, flags: &str, work: &Link, election: &Link) -> JoinSet<()> {
        run(Manager::over(self.parse(flags), work.client(1), election.client(2)))
    }
}

fn run(manager: Manager) -> JoinSet<()> {
    let mut task = JoinSet::new();
    task.spawn_boxed(async move { manager.run(CancellationToken::new()).await.unwrap() });
    task
}

async fn until(mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < Duration::from_secs(120), "the condition did not come true");
        sleep(Duration::from_millis(20)).await;
    }
}

const LEASES: Resource = Resource::namespaced("coordination.k8s.io", "v1", "leases", "Lease");
const EVENTS: Resource = Resource::namespaced("", "v1", "events", "Event");

fn fake() -> Server {
    Server::new([NAMESPACES, PODS, SERVICE_ACCOUNTS, LEASES, EVENTS])
}

fn object(resource: &Resource, namespace: &str, name: &str) -> Object {
    let mut object = Object { kind: resource.gvk(), fields: Map::new() };
    object.set_namespace(namespace);
    object.set_name(name);
    object
}

async fn election(checks: &Checks) {
    let server = fake();
    let election = server.link();
    let is_acting = async |server: &Server, namespace: &str| {
        server.put(object(&NAMESPACES, "", namespace));
        sleep(Duration::from_secs(2)).await;
        server.get(&SERVICE_ACCOUNTS, &Key::new(namespace, "default")).is_some()
    };
    let _manager = checks.start_over(
        "--controllers=serviceaccount --leader-elect-lease-duration=100s --leader-elect-renew-deadline=60s \
         --leader-elect-retry-period=10s --leader-elect-resource-namespace=here --leader-elect-resource-name=mine",
        &server.link(),
        &election,
    );
    sleep(Duration::from_secs(55)).await;
    let lease = server.get(&LEASES, &Key::new("here", "mine"));
    checks.equal("leader-elect-resource-namespace leader-elect-resource-name", lease.is_some(), true);
    let duration = lease.and_then(|lease| lease.fields.map("spec")?.get("leaseDurationSeconds")?.as_int());
    checks.equal("leader-elect-lease-duration", duration, Some(100));
    let renewals = server.requests("PUT /leases/mine").len();
    checks.equal("leader-elect-retry-period", (4..=7).contains(&renewals), true);
    election.set_reachable(false);
    for (namespace, expected) in [("before-the-deadline", true), ("after-the-deadline", false)] {
        sleep(Duration::from_secs(35)).await;
        checks.equal("leader-elect-renew-deadline", is_acting(&server, namespace).await, expected);
    }

    let server = fake();
    let _manager =
        checks.start_over("--controllers=serviceaccount --leader-elect=false", &server.link(), &server.link());
    checks.equal("leader-elect", (is_acting(&server, "a").await, server.list(&LEASES).len()), (true, 0));
}

/// Six pods whose owner is gone, and six namespaces that are being deleted.
fn with_garbage() -> Server {
    let server = fake();
    let mut owner = object(&SERVICE_ACCOUNTS, "x", "gone");
    owner.set_uid("gone");
    for number in 0..6 {
        let mut pod = object(&PODS, "x", &format!("orphan-{number}"));
        pod.metadata_mut().insert("ownerReferences", vec![Owner::controlling(&owner).to_reference()]);
        server.put(pod);
        let name = format!("ending-{number}");
        server.put(object(&NAMESPACES, "", &name));
        server.delete(&NAMESPACES, &Key::new("", &name));
    }
    server
}

async fn controllers(checks: &Checks) {
    // Each request takes a second, so the first ones of all workers arrive together.
    for (flag, controller, request) in [
        ("concurrent-gc-syncs", "garbagecollector", "/pods/orphan-"),
        ("concurrent-namespace-syncs", "namespace", "/namespaces/ending-"),
    ] {
        let server = with_garbage();
        let link = server.link();
        link.set_delay(Duration::from_secs(1));
        let _manager = checks.start_over(&format!("--controllers={controller} --{flag}=2"), &link, &server.link());
        until(|| !server.requests(request).is_empty()).await;
        sleep(Duration::from_millis(500)).await;
        checks.equal(flag, server.requests(request).len(), 2);
    }
    for (flag, line, left) in [
        ("controllers", "--controllers=namespace --controllers=garbagecollector", (0, 0)),
        ("controllers", "--controllers=garbagecollector", (0, 6)),
        (
            "enable-garbage-collector",
            "--enable-garbage-collector=false --controllers=garbagecollector,namespace",
            (6, 0),
        ),
    ] {
        let server = with_garbage();
        let _manager = checks.start_over(line, &server.link(), &server.link());
        sleep(Duration::from_secs(60)).await;
        checks.equal(flag, (server.list(&PODS).len(), server.list(&NAMESPACES).len()), left);
    }
}

/// A request that the scripted API server received.
#[derive(Clone, Debug)]
struct Call {
    /// As in `GET /api/v1/secrets`.
    line: String,
    authorization: String,
    body: String,
}

/// An API server on a socket, with ten namespaces and a ServiceAccount with six empty token Secrets.
/// It never responds to an update.
struct Scripted {
    url: String,
    calls: Arc<Mutex<Vec<Call>>>,
    _task: JoinSet<()>,
}

impl Scripted {
    async fn start() -> Scripted {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (calls, mut task) = (Arc::<Mutex<Vec<Call>>>::default(), JoinSet::new());
        let recorded = Arc::clone(&calls);
        task.spawn_boxed(async move {
            let mut connections = JoinSet::new();
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                let recorded = Arc::clone(&recorded);
                let service = server::Handler::new(move |request| respond(Arc::clone(&recorded), request));
                connections.spawn_boxed(server::Server::default().serve_http1(Box::new(socket), service));
            }
        });
        Scripted { url, calls, _task: task }
    }

    fn calls(&self, start: &str, end: &str) -> Vec<Call> {
        let calls = self.calls.lock().unwrap();
        calls.iter().filter(|call| call.line.starts_with(start) && call.line.ends_with(end)).cloned().collect()
    }
}

async fn respond(
    calls: Arc<Mutex<Vec<Call>>>,
    request: http::Request<Incoming>,
) -> hyper::Result<http::Response<UnsyncBoxBody<Bytes, Infallible>>> {
    let (head, body) = request.into_parts();
    let body = String::from_utf8(body.collect().await?.to_bytes().to_vec()).unwrap();
    let authorization = head.headers.get("authorization").map_or("", |value| value.to_str().unwrap()).to_owned();
    let line = format!("{} {}", head.method, head.uri.path());
    calls.lock().unwrap().push(Call { line, authorization, body: body.clone() });
    let with_status = |status: &str| format!(r#"{},"status":{status}}}"#, body.trim_end().strip_suffix('}').unwrap());
    let text = match (head.method.as_str(), head.uri.path().rsplit('/').next().unwrap()) {
        ("GET", resource) => {
            let events = stream::iter([Ok(Frame::data(Bytes::from(initial_events(resource))))]);
            return Ok(http::Response::new(StreamBody::new(events.chain(stream::pending())).boxed_unsync()));
        }
        ("PUT", _) => std::future::pending().await,
        (_, "token") => with_status(r#"{"token":"of-the-account"}"#),
        (_, "tokenreviews") => {
            with_status(&format!(r#"{{"authenticated":{},"user":{{"username":"ann"}}}}"#, body.contains("good")))
        }
        (_, "subjectaccessreviews") => with_status(&format!(r#"{{"allowed":{}}}"#, body.contains("/metrics"))),
        _ => body.clone(),
    };
    Ok(http::Response::new(Full::new(Bytes::from(text)).boxed_unsync()))
}

/// The start of a watch with `sendInitialEvents`.
fn initial_events(resource: &str) -> String {
    let (kind, count, more) = match resource {
        "namespaces" => ("Namespace", 10, r#"},"status":{"phase":"Active"}"#),
        "serviceaccounts" => ("ServiceAccount", 1, r#","namespace":"n0"}"#),
        _ => (
            "Secret",
            6,
            r#","namespace":"n0","annotations":{"kubernetes.io/service-account.name":"n0"}},"type":"kubernetes.io/service-account-token""#,
        ),
    };
    let event = |word: &str, rest: &str| {
        format!(
            r#"{{"type":"{word}","object":{{"apiVersion":"v1","kind":"{kind}","metadata":{{"resourceVersion":"1",{rest}}}}}"#
        ) + "\n"
    };
    let added = (0..count).map(|number| event("ADDED", &format!(r#""name":"n{number}","uid":"{kind}{number}"{more}"#)));
    added.chain([event("BOOKMARK", r#""annotations":{"k8s.io/initial-events-end":"true"}}"#)]).collect()
}

/// Long enough for a request that must not come to come. A slow machine can hide a fault this way, but not invent one.
const SETTLE: Duration = Duration::from_millis(500);

async fn client(checks: &Checks) {
    let server = Scripted::start().await;
    checks.write_kubeconfig("manager", &format!("{}/overridden", server.url));
    checks.write("ca.crt", "the CA");
    checks.write("sa.key", &rcgen::KeyPair::generate().unwrap().serialize_pem());
    let _manager = checks.start(&format!(
        "--secure-port=0 --leader-elect=false --controllers=serviceaccount,serviceaccount-token --kubeconfig=$/manager \
         --master={} --use-service-account-credentials --root-ca-file=$/ca.crt --service-account-private-key-file=$/sa.key \
         --concurrent-serviceaccount-token-syncs=2",
        server.url
    ));
    until(|| server.calls("PUT", "").len() >= 2 && !server.calls("POST", "/serviceaccounts").is_empty()).await;
    sleep(SETTLE).await;
    let updates = server.calls("PUT", "");
    checks.equal("concurrent-serviceaccount-token-syncs", updates.len(), 2);
    checks.equal("kubeconfig", &updates[0].authorization, "Bearer manager");
    checks.equal("master", updates[0].line.starts_with("PUT /api/v1/"), true);
    let secret = fairlead_api::json::decode_value(updates[0].body.as_bytes()).unwrap();
    let data = |key| secret.at(&["data", key]).and_then(Value::as_str).map(|text| STANDARD.decode(text).unwrap());
    checks.equal("root-ca-file", data("ca.crt"), Some(b"the CA".to_vec()));
    checks.equal(
        "service-account-private-key-file",
        data("token").is_some_and(|token| token.starts_with(b"eyJ")),
        true,
    );
    let creation = &server.calls("POST", "/serviceaccounts")[0];
    checks.equal("use-service-account-credentials", &creation.authorization, "Bearer of-the-account");

    // With either default, all ten namespaces get their ServiceAccount at once.
    let server = Scripted::start().await;
    let _manager = checks.start(&format!(
        "--secure-port=0 --leader-elect=false --controllers=serviceaccount --master={} --kube-api-qps=0.001 --kube-api-burst=5",
        server.url
    ));
    until(|| !server.calls("POST", "").is_empty()).await;
    sleep(SETTLE).await;
    checks.equal("kube-api-qps kube-api-burst", server.calls("POST", "").len() <= 5, true);
}

/// A client of the manager's port, which trusts one certificate.
struct Port {
    address: SocketAddr,
    roots: rustls::RootCertStore,
    identity: Option<rcgen::CertifiedKey<rcgen::KeyPair>>,
}

impl Port {
    async fn handshake(
        &self,
        version: &'static SupportedProtocolVersion,
        narrow: impl FnOnce(&mut CryptoProvider),
        protocols: &[&[u8]],
    ) -> std::io::Result<TlsStream<TcpStream>> {
        let mut provider = fairlead_tls::provider();
        narrow(&mut provider);
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[version]);
        let config = config.unwrap().with_root_certificates(self.roots.clone());
        let mut config = match &self.identity {
            Some(pair) => {
                let key = pair.signing_key.serialize_der().try_into().unwrap();
                config.with_client_auth_cert(vec![pair.cert.der().clone()], key).unwrap()
            }
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        let socket = TcpStream::connect(self.address).await?;
        TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), socket).await
    }

    async fn status(&self, path: &str, token: &str) -> String {
        let mut stream = self.handshake(&TLS13, |_| {}, &[]).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut start = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut start).await.unwrap();
        String::from_utf8_lossy(&start[9..]).into_owned()
    }

    /// SETTINGS_MAX_CONCURRENT_STREAMS in the server's first frame (RFC 9113, 6.5); `None` if it does not speak HTTP/2.
    async fn max_concurrent_streams(&self) -> Option<u32> {
        let mut stream = self.handshake(&TLS13, |_| {}, &[]).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.ok().filter(|_| head[3] == 4)?;
        let mut settings = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
        stream.read_exact(&mut settings).await.unwrap();
        let setting = settings.chunks(6).find(|setting| setting[..2] == [0, 3])?;
        Some(u32::from_be_bytes(setting[2..].try_into().unwrap()))
    }
}

async fn listener(checks: &Checks) {
    let server = Scripted::start().await;
    let pair = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    checks.write("tls.crt", &pair.cert.pem());
    checks.write("tls.key", &pair.signing_key.serialize_pem());
    checks.write_kubeconfig("authentication", &server.url);
    checks.write_kubeconfig("authorization", &server.url);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(pair.cert.der().clone()).unwrap();
    // While this socket has the port, a manager can have it only on another address.
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let number = taken.local_addr().unwrap().port();
    let start = |address: &str, flags: &str| {
        let manager = checks.start(&format!(
            "--master={} --leader-elect=false --controllers=serviceaccount --bind-address={address} --secure-port={number} \
             --tls-cert-file=$/tls.crt --tls-private-key-file=$/tls.key {flags}",
            server.url
        ));
        let address = SocketAddr::new(address.parse().unwrap(), number);
        (manager, Port { address, roots: roots.clone(), identity: None })
    };

    let (_manager, port) = start(
        "127.0.0.2",
        "--tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305 --tls-curve-preferences=23 \
         --http2-max-streams-per-connection=7 --authorization-always-allow-paths=/livez --client-ca-file=$/tls.crt \
         --authentication-kubeconfig=$/authentication --authorization-kubeconfig=$/authorization",
    );
    checks.equal(
        "bind-address secure-port tls-cert-file tls-private-key-file",
        port.status("/livez", "bad").await,
        "200",
    );
    checks.equal("authorization-always-allow-paths", port.status("/healthz", "bad").await, "401");
    checks.equal("authorization-kubeconfig", port.status("/healthz", "good").await, "403");
    checks.equal("authentication-kubeconfig authorization-kubeconfig", port.status("/metrics", "good").await, "200");
    for (flag, review, token) in [
        ("authentication-kubeconfig", "/tokenreviews", "Bearer authentication"),
        ("authorization-kubeconfig", "/subjectaccessreviews", "Bearer authorization"),
    ] {
        checks.equal(flag, &server.calls("POST", review)[0].authorization, token);
    }
    let foreign = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    for (identity, expected) in [(pair, "200 403"), (foreign, "401 401")] {
        let port = Port { address: port.address, roots: roots.clone(), identity: Some(identity) };
        let statuses = [port.status("/metrics", "bad").await, port.status("/healthz", "bad").await];
        checks.equal("client-ca-file", statuses.join(" "), expected);
    }
    checks.equal("http2-max-streams-per-connection", port.max_concurrent_streams().await, Some(7));
    for (suite, is_allowed) in [
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, true),
        (CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, false),
    ] {
        let only = |provider: &mut CryptoProvider| provider.cipher_suites.retain(|each| each.suite() == suite);
        checks.equal("tls-cipher-suites", port.handshake(&TLS12, only, &[]).await.is_ok(), is_allowed);
    }
    for (group, is_allowed) in [(NamedGroup::secp256r1, true), (NamedGroup::X25519, false)] {
        let only = |provider: &mut CryptoProvider| provider.kx_groups.retain(|each| each.name() == group);
        checks.equal("tls-curve-preferences", port.handshake(&TLS13, only, &[]).await.is_ok(), is_allowed);
    }

    let (_manager, port) = start("127.0.0.3", "--tls-min-version=VersionTLS13 --disable-http2-serving");
    checks.equal("tls-min-version", port.handshake(&TLS12, |_| {}, &[]).await.is_ok(), false);
    let stream = port.handshake(&TLS13, |_| {}, &[b"h2", b"http/1.1"]).await.unwrap();
    checks.equal("disable-http2-serving", stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
    checks.equal("disable-http2-serving", port.max_concurrent_streams().await, None);
}
