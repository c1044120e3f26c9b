//! Health and metrics over HTTPS.
//!
//! `/healthz`, `/livez` and `/readyz` say ok while the process runs; `/metrics` has all families. Paths that are not open to all are
//! for users with a client certificate or a token, if the API server authorizes them.
//! Promises: at most [`CONNECTIONS_MAX`] connections, each ended when it is idle for long.
//! Source: apiserver `pkg/server/options/{serving,authentication,authorization}.go`.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupResource, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_client::rest::{self, Client, Options, Resource};
use fairlead_errors::chain;
use fairlead_http::server::Handler;
use fairlead_task::SpawnBoxed as _;
use fairlead_tls::{ClientVerifier, PrivateKey, Purpose, Roots, certified_key, pem};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_util::rt::TokioTimer;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{Error, ListenerLimits, Metrics, Serving};

/// Connections at the same time; further ones wait to be accepted.
const CONNECTIONS_MAX: usize = 100;

/// How long a client may take for its handshake, and for the head of a request.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Time without a new request after which a connection is asked to close, and after as long again it is dropped.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

const TOKEN_REVIEWS: Resource = Resource::cluster("authentication.k8s.io", "v1", "tokenreviews", "TokenReview");
const ACCESS_REVIEWS: Resource =
    Resource::cluster("authorization.k8s.io", "v1", "subjectaccessreviews", "SubjectAccessReview");

/// A bound port.
#[derive(Debug)]
pub struct Server {
    listener: std::net::TcpListener,
    door: Arc<Door>,
}

struct Door {
    tls: Arc<rustls::ServerConfig>,
    limits: ListenerLimits,
    open_paths: Vec<String>,
    client_roots: Option<Roots>,
    authentication: Option<Client>,
    authorization: Option<Client>,
    metrics: Arc<Metrics>,
}

impl std::fmt::Debug for Door {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Door").field("open_paths", &self.open_paths).finish_non_exhaustive()
    }
}

impl Server {
    /// `None` when nothing is to be served.
    ///
    /// # Errors
    /// When a file cannot be used, or the port is taken.
    pub fn bind(serving: &Serving, limits: ListenerLimits, metrics: Arc<Metrics>) -> Result<Option<Server>, Error> {
        if serving.port == 0 {
            return Ok(None);
        }
        let client = |kubeconfig: &Option<std::path::PathBuf>| -> Result<Option<Client>, Error> {
            let Some(path) = kubeconfig else { return Ok(None) };
            Ok(Some(Client::new(rest::Config::of_component(Some(path), None)?, Options::default())?))
        };
        let read_roots = |path| Ok::<_, rest::BoxError>(Roots::from_pem(&std::fs::read(path)?)?);
        let client_roots = limits.client_ca.clone().map(read_roots).transpose();
        let client_roots = client_roots.map_err(|source| Error::File { setting: "client-ca-file", source })?;
        let door = Door {
            tls: Arc::new(tls(serving, &limits, client_roots.as_ref())?),
            client_roots,
            limits,
            open_paths: serving.open_paths.clone(),
            authentication: client(&serving.authentication)?,
            authorization: client(&serving.authorization)?,
            metrics,
        };
        let address = SocketAddr::new(serving.address, serving.port);
        let listener = std::net::TcpListener::bind(address).and_then(|listener| {
            listener.set_nonblocking(true)?;
            Ok(listener)
        });
        let listener = listener.map_err(|source| Error::Serve { address, source })?;
        Ok(Some(Server { listener, door: Arc::new(door) }))
    }

    /// Reviews tokens and access with this client, in place of the kubeconfigs of [`Serving`].
    #[must_use]
    pub fn delegating_to(mut self, client: &Client) -> Server {
        let door = Arc::get_mut(&mut self.door).expect("only `run` shares it");
        (door.authentication, door.authorization) = (Some(client.clone()), Some(client.clone()));
        self
    }

    /// Serves until `shutdown`.
    #[fairlead_task::compiled_once]
    pub async fn run(self, shutdown: CancellationToken) {
        let listener = match tokio::net::TcpListener::from_std(self.listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot serve the health and metrics endpoints"),
        };
        let (places, mut connections) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), JoinSet::new());
        loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => break,
                accepted = async {
                    let place = Arc::clone(&places).acquire_owned().await.expect("it is never closed");
                    (listener.accept().await, place)
                } => accepted,
            };
            while connections.try_join_next().is_some() {}
            match accepted {
                (Ok((stream, _)), place) => {
                    let door = Arc::clone(&self.door);
                    connections.spawn_boxed(async move {
                        door.serve(stream).await;
                        drop(place);
                    });
                }
                (Err(error), _) => {
                    // Too many files are open: the next one would fail at once too.
                    tracing::warn!(%error, "cannot accept a connection on the health port");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
        connections.shutdown().await;
    }
}

impl Door {
    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let handshake = fairlead_http::tls::accept(Arc::clone(&self.tls), Box::new(stream));
        let Ok(Ok((stream, session))) = tokio::time::timeout(HANDSHAKE_TIME_MAX, handshake).await else { return };
        let mut server = fairlead_http::server::Server::default();
        server.http1.timer(TokioTimer::new()).header_read_timeout(HANDSHAKE_TIME_MAX);
        server.http2.timer(TokioTimer::new()).keep_alive_interval(HANDSHAKE_TIME_MAX);
        let requested = Notify::new();
        let answer = Handler::new(|request| {
            requested.notify_one();
            let (door, certificates) = (Arc::clone(&self), session.peer_certificates.clone());
            async move { Ok::<_, std::convert::Infallible>(door.answer(&request, &certificates).await) }
        });
        // hyper's own timers start only once the first bytes have shown the protocol, and HTTP/2 has none for idle connections.
        let idle = async { while tokio::time::timeout(IDLE_TIME_MAX, requested.notified()).await.is_ok() {} };
        let mut connection = self.limits.serve(server, stream, answer);
        let ended = tokio::select! {
            ended = &mut connection => ended,
            () = idle => {
                connection.graceful_shutdown();
                tokio::time::timeout(IDLE_TIME_MAX, connection).await.unwrap_or(Ok(()))
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection to the health port failed");
        }
    }

    async fn answer(
        &self,
        request: &Request<Incoming>,
        certificates: &[CertificateDer<'static>],
    ) -> Response<Full<bytes::Bytes>> {
        let path = request.uri().path();
        if let Err(status) = self.admit(path, request.method(), request.headers(), certificates).await {
            return refusal(&status);
        }
        let text = match path {
            "/healthz" | "/livez" | "/readyz" => Ok("ok".to_owned()),
            "/metrics" => self.metrics.text().map_err(|error| Status::internal(&error.to_string())),
            _ => Err(Status::no_such_resource()),
        };
        match text {
            Ok(text) => {
                let mut response = Response::new(Full::new(text.into()));
                let plain = http::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
                response.headers_mut().insert(CONTENT_TYPE, plain);
                response
            }
            Err(status) => refusal(&status),
        }
    }

    /// The chain is verified for each request, so that a bad certificate gets a 401 and an expired one ends the access.
    fn certificate_user(&self, certificates: &[CertificateDer<'static>]) -> Option<Map> {
        let now = fairlead_client::clock::now().seconds;
        let leaf = self.client_roots.as_ref()?.verify(certificates, Purpose::Client, now).ok()?;
        let groups = leaf.organizations().iter().map(String::as_str).chain(["system:authenticated"]);
        let groups = Value::List(groups.map(Value::from).collect());
        let name = Some(leaf.common_name()).filter(|name| !name.is_empty())?;
        Some(Map::from_iter([("username", Value::from(name)), ("groups", groups)]))
    }

    async fn token_user(&self, headers: &HeaderMap) -> Result<Map, Status> {
        let token = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let (Some(token), Some(client)) = (token, &self.authentication) else { return Err(Status::unauthorized()) };
        let review = asking(&TOKEN_REVIEWS, [("token", Value::from(token))]);
        let review = client.api(&TOKEN_REVIEWS).create(&review).await.map_err(unavailable)?;
        let status = review.fields.get("status").and_then(Value::as_map).cloned().unwrap_or_default();
        let user = status
            .get("user")
            .and_then(Value::as_map)
            .filter(|_| status.get("authenticated") == Some(&Value::Bool(true)));
        user.cloned().ok_or_else(Status::unauthorized)
    }

    async fn admit(
        &self,
        path: &str,
        method: &Method,
        headers: &HeaderMap,
        certificates: &[CertificateDer<'static>],
    ) -> Result<(), Status> {
        let is_open = |open: &String| match open.strip_suffix('*') {
            Some(start) => path.starts_with(start),
            None => path == open,
        };
        if self.open_paths.iter().any(is_open) {
            return Ok(());
        }
        let user = match self.certificate_user(certificates) {
            Some(user) => user,
            None => self.token_user(headers).await?,
        };
        let name = user.text("username").unwrap_or_default();
        let verb = method.as_str().to_lowercase();
        let denied = || {
            let why = format!("User {name:?} cannot {verb} path {path:?}");
            Status::forbidden(&GroupResource::of("", ""), "", &why)
        };
        let client = self.authorization.as_ref().ok_or_else(denied)?;
        let asked = Map::from_iter([("path", Value::from(path)), ("verb", Value::from(verb.as_str()))]);
        let review = asking(
            &ACCESS_REVIEWS,
            [
                ("user", Value::from(name)),
                ("groups", user.get("groups").cloned().unwrap_or(Value::List(Vec::new()))),
                ("nonResourceAttributes", Value::Map(asked)),
            ],
        );
        let review = client.api(&ACCESS_REVIEWS).create(&review).await.map_err(unavailable)?;
        let allowed = review.fields.get("status").and_then(|status| status.at(&["allowed"])?.as_bool());
        if allowed == Some(true) { Ok(()) } else { Err(denied()) }
    }
}

fn unavailable(error: rest::Error) -> Status {
    tracing::warn!(error = chain(&error), "failed to authenticate or authorize a request");
    Status::internal("cannot query the API server")
}

fn asking<const N: usize>(resource: &Resource, spec: [(&'static str, Value); N]) -> Object {
    let kind: GroupVersionKind = resource.gvk();
    Object { kind, fields: Map::from_iter([("spec", Value::Map(Map::from_iter(spec)))]) }
}

fn refusal(status: &Status) -> Response<Full<bytes::Bytes>> {
    let json = body::encode(&status.to_object(), Form::Json).expect("everything has JSON");
    let mut response = Response::new(Full::new(json.into()));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, http::HeaderValue::from_static("application/json"));
    response
}

fn tls(
    serving: &Serving,
    limits: &ListenerLimits,
    client_roots: Option<&Roots>,
) -> Result<rustls::ServerConfig, Error> {
    let unusable = |setting| move |source: rest::BoxError| Error::File { setting, source };
    let (chain, key) = match &serving.certificate {
        Some((certificate, key)) => {
            let chain = std::fs::read(certificate).map_err(|error| unusable("tls-cert-file")(error.into()))?;
            let key = std::fs::read(key).map_err(|error| unusable("tls-private-key-file")(error.into()))?;
            (pem::certificates(&chain), key)
        }
        None => {
            let names = vec!["localhost".to_owned(), serving.address.to_string()];
            let made = fairlead_tls::generate_self_signed(names);
            let made = made.map_err(|error| unusable("a self-signed certificate")(error.into()))?;
            (vec![made.cert.der().clone()], made.signing_key.serialize_pem().into_bytes())
        }
    };
    let key = PrivateKey::from_pem(&key).map_err(|error| unusable("tls-private-key-file")(error.into()))?;
    let pair = certified_key(chain, &key).map_err(|error| unusable("tls-cert-file")(error.into()))?;
    let versions = if serving.only_tls13 { &[&TLS13][..] } else { &[&TLS13, &TLS12] };
    let provider = Arc::new(limits.narrow(fairlead_tls::provider()));
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)
        .map(|builder| match client_roots {
            Some(roots) => builder.with_client_cert_verifier(Arc::new(ClientVerifier::unverified(roots.subjects()))),
            None => builder.with_no_client_auth(),
        })
        .map(|builder| builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair))));
    let mut config = config.map_err(|error| unusable("tls-cert-file")(error.into()))?;
    config.alpn_protocols = limits.protocols();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn connect(server: SocketAddr, trust: &rustls::ClientConfig) -> fairlead_http::Stream {
        let socket = Box::new(TcpStream::connect(server).await.unwrap());
        fairlead_http::tls::connect(Arc::new(trust.clone()), "localhost".try_into().unwrap(), socket).await.unwrap().0
    }

    async fn ask(server: SocketAddr, trust: &rustls::ClientConfig, path: &str) -> String {
        let mut stream = connect(server, trust).await;
        let request = format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        // The end of TLS may be missing behind the end of the answer.
        drop(stream.read_to_string(&mut answer).await);
        answer
    }

    #[tokio::test]
    async fn health_is_open_metrics_are_not_and_silent_connections_are_closed() {
        let folder = tempfile::tempdir().unwrap();
        let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
        let (certificate, key) = (folder.path().join("crt"), folder.path().join("key"));
        std::fs::write(&certificate, made.cert.pem()).unwrap();
        std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        let address = std::net::IpAddr::from([127, 0, 0, 1]);
        let serving = Serving { address, port, certificate: Some((certificate, key)), ..Serving::on(port) };
        let server =
            Server::bind(&serving, ListenerLimits::default(), Arc::new(Metrics::new().unwrap())).unwrap().unwrap();
        let shutdown = CancellationToken::new();
        let running = fairlead_task::spawn(server.run(shutdown.clone()));

        let mut roots = rustls::RootCertStore::empty();
        roots.add(made.cert.der().clone()).unwrap();
        let provider = Arc::new(fairlead_tls::provider());
        let trust =
            rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let trust = trust.with_root_certificates(roots).with_no_client_auth();
        let server = SocketAddr::new(address, port);
        let healthy = ask(server, &trust, "/healthz").await;
        assert!(healthy.starts_with("HTTP/1.1 200 ") && healthy.ends_with("\r\n\r\nok"), "{healthy}");
        let refused = ask(server, &trust, "/metrics").await;
        assert!(refused.starts_with("HTTP/1.1 401 ") && refused.contains(r#""reason":"Unauthorized""#), "{refused}");

        for first_bytes in ["", "PRI * HT", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
            let mut silent = connect(server, &trust).await;
            silent.write_all(first_bytes.as_bytes()).await.unwrap();
            // Once a later connection has been served, the server has finished this handshake too.
            ask(server, &trust, "/healthz").await;
            tokio::time::pause();
            tokio::time::sleep(3 * IDLE_TIME_MAX).await;
            tokio::time::resume();
            let mut received = Vec::new();
            let closed = tokio::time::timeout(IDLE_TIME_MAX / 2, silent.read_to_end(&mut received)).await;
            assert!(closed.is_ok(), "a connection that sent only {first_bytes:?} is still open");
        }
        shutdown.cancel();
        running.await.unwrap();
    }
}
