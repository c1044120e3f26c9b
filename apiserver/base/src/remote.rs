//! HTTPS requests to somebody outside the cluster's API: issuers of tokens, webhooks.
//!
//! ```text
//! send ─▶ an idle connection, or connect ─▶ TLS, verified ─▶ request ─▶ whole response      all within TIME_MAX
//! ```
//!
//! Promises: no call outlives its time or grows beyond [`BODY_BYTES_MAX`]; only [`Remote::call_webhook`] follows redirects;
//! connections are reused, and bounded in number. A request is sent again on a new connection if a reused one closes without a response.
//! Does not: speak HTTP/2, or plain HTTP unless a webhook's kubeconfig names an `http` URL.

mod pool;
mod redirect;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::{Body, Stream};
use fairlead_tls::client::{self as tls, Identity, Trust};
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::cluster_network::{self, Dialing};
use pool::{Connection, Destination, Pool};

/// The longest that a call may take.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(30);
/// The longest answer that is read.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// Calls in flight through one [`Remote`], and so its connections in use. A further call fails at once.
const CALLS_MAX: usize = 1_024;
/// Silence after which the kernel probes a connection, so that one to a vanished host leaves the pool.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Certificates or a key that cannot be used.
    #[error("invalid TLS certificate or key: {0}")]
    Certificates(String),
    /// No `https://host[:port]/…`.
    #[error("{0:?} is not an https URL")]
    Url(String),
    /// Nobody there.
    #[error("cannot connect to {0}")]
    Connect(String, #[source] std::io::Error),
    /// The other end is not who it should be, or speaks no TLS.
    #[error("TLS handshake with {0} failed")]
    Handshake(String, #[source] std::io::Error),
    /// The connection broke.
    #[error("the request to {0} failed")]
    Exchange(String, #[source] hyper::Error),
    /// The answer broke off, or was too long.
    #[error("failed to read the response from {0}: {1}")]
    Answer(String, String),
    /// It took too long.
    #[error("the request to {0} timed out")]
    TimedOut(String),
}

/// How the other end is verified, and what it is shown. Clones share it.
#[derive(Clone, Debug)]
pub struct Remote {
    tls: Arc<ClientConfig>,
    pool: Pool,
    calls: Arc<Semaphore>,
    is_plaintext: bool,
    /// The name to verify in place of the URL's host.
    server_name: Option<String>,
}

impl Remote {
    /// Trusts the authorities in `authorities` (PEM), or those that the machine trusts; shows a certificate and its key (PEM)
    /// to who asks for one.
    ///
    /// # Errors
    /// [`Error::Certificates`].
    pub fn new(authorities: Option<&[u8]>, identity: Option<(&[u8], &[u8])>) -> Result<Remote, Error> {
        let trusted = match authorities {
            Some(pem) => fairlead_tls::pem::certificates(pem),
            None => rustls_native_certs::load_native_certs().certs,
        };
        Remote::with(Trust::Certificates(trusted), identity)
    }

    /// Believes whoever answers: for those who have asked for just that.
    ///
    /// # Errors
    /// [`Error::Certificates`].
    pub fn credulous(identity: Option<(&[u8], &[u8])>) -> Result<Remote, Error> {
        Remote::with(Trust::Everybody, identity)
    }

    fn with(trust: Trust<'_>, identity: Option<(&[u8], &[u8])>) -> Result<Remote, Error> {
        let identity =
            identity.map(|(certificate, key)| Identity { certificate: certificate.to_vec(), key: key.to_vec() });
        let tls = tls::client_config(trust, identity.as_ref(), &[]);
        Ok(Remote::over(tls.map_err(|bad| Error::Certificates(bad.source.to_string()))?))
    }

    fn over(tls: ClientConfig) -> Remote {
        let calls = Arc::new(Semaphore::new(CALLS_MAX));
        Remote { tls: Arc::new(tls), pool: Pool::default(), calls, is_plaintext: false, server_name: None }
    }

    /// A client for `http` URLs only: it rejects `https` URLs, as every other client rejects `http` URLs.
    ///
    /// # Errors
    /// [`Error::Certificates`].
    pub(crate) fn plaintext() -> Result<Remote, Error> {
        Ok(Remote { is_plaintext: true, ..Remote::credulous(None)? })
    }

    /// Verifies the server's certificate for `server_name` in place of the URL's host.
    pub(crate) fn with_server_name(self, server_name: Option<String>) -> Remote {
        Remote { server_name, ..self }
    }

    /// Sends a request whose URI is a whole URL, and reads the whole answer, whatever its status.
    ///
    /// # Errors
    /// All but [`Error::Certificates`].
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        self.send_to(request, None).await
    }

    /// The same, by way of another host and port than the URL's, which is still what the other end has to prove to be.
    ///
    /// # Errors
    /// As before.
    pub async fn send_to(
        &self,
        request: Request<Bytes>,
        address: Option<(&str, u16)>,
    ) -> Result<Response<Bytes>, Error> {
        crate::pacing::release();
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let exchanged = tokio::time::timeout(TIME_MAX, self.exchange(request, &host, address)).await;
        exchanged.unwrap_or(Err(Error::TimedOut(host)))
    }

    /// Connects to a host and port, which must prove to be `name`; errors call them `called`.
    ///
    /// # Errors
    /// [`Error::Url`] for a name that nobody can have, [`Error::Connect`], [`Error::Handshake`].
    pub async fn connect(&self, name: &str, called: &str, address: (&str, u16)) -> Result<TlsStream<TcpStream>, Error> {
        crate::pacing::release();
        let server = ServerName::try_from(name.to_owned()).map_err(|_| Error::Url(called.to_owned()))?;
        // A Service is verified by its name, and reached at an address.
        let dialing = if name == address.0 { None } else { cluster_network::dial(address.0, address.1) };
        let socket = socket(called, address, dialing).await?;
        let connector = TlsConnector::from(Arc::clone(&self.tls));
        connector.connect(server, socket).await.map_err(|error| Error::Handshake(called.to_owned(), error))
    }

    async fn exchange(
        &self,
        mut request: Request<Bytes>,
        host: &str,
        address: Option<(&str, u16)>,
    ) -> Result<Response<Bytes>, Error> {
        let url = request.uri().clone();
        let destination = self.destination(&url, address).ok_or_else(|| Error::Url(url.to_string()))?;
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = path.parse().map_err(|_| Error::Url(url.to_string()))?;
        let authority = HeaderValue::from_str(host).map_err(|_| Error::Url(url.to_string()))?;
        request.headers_mut().insert(header::HOST, authority);
        let _call = self.calls.try_acquire().map_err(|_| {
            Error::Connect(host.to_owned(), std::io::Error::other(format!("{CALLS_MAX} calls are already in flight")))
        })?;

        let (connection, response) = self.start(request, host, &destination).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Error::Answer(host.to_owned(), error.to_string()))?;
        // Only now: a call that fails or is cancelled drops its connection, so no later call reads its response.
        self.pool.put(destination, connection);
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    fn destination(&self, url: &Uri, address: Option<(&str, u16)>) -> Option<Destination> {
        let (scheme, default_port) = if self.is_plaintext { ("http", 80) } else { ("https", 443) };
        let name = url.host().filter(|host| !host.is_empty() && url.scheme_str() == Some(scheme))?;
        let name = name.trim_start_matches('[').trim_end_matches(']');
        let (host, port) = address.unwrap_or((name, url.port_u16().unwrap_or(default_port)));
        let server_name = (!self.is_plaintext).then(|| self.server_name.as_deref().unwrap_or(name).to_owned());
        Some(Destination { host: host.to_owned(), port, server_name })
    }

    /// Sends the request and waits for the head of the response.
    async fn start(
        &self,
        request: Request<Bytes>,
        called: &str,
        destination: &Destination,
    ) -> Result<(Connection, Response<Incoming>), Error> {
        // The server may close an idle connection at any moment, also while the request is on its way.
        if let Some(mut idle) = self.pool.take(destination)
            && idle.ready().await.is_ok()
            && let Ok(response) = idle.send_request(request.clone().map(Body::from)).await
        {
            return Ok((idle, response));
        }
        let address = (destination.host.as_str(), destination.port);
        let connection = match &destination.server_name {
            Some(name) => handshake(Box::new(self.connect(name, called, address).await?)).await,
            None => handshake(Box::new(socket(called, address, None).await?)).await,
        };
        let broke = |error| Error::Exchange(called.to_owned(), error);
        let mut connection = connection.map_err(broke)?;
        let response = connection.send_request(request.map(Body::from)).await.map_err(broke)?;
        Ok((connection, response))
    }
}

async fn socket(called: &str, address: (&str, u16), dialing: Option<Dialing>) -> Result<TcpStream, Error> {
    let failed = |error| Error::Connect(called.to_owned(), error);
    let socket = match dialing {
        Some(dialing) => dialing.await.map_err(failed)?,
        None => TcpStream::connect(address).await.map_err(failed)?,
    };
    socket.set_nodelay(true).map_err(failed)?;
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE).with_interval(KEEP_ALIVE);
    SockRef::from(&socket).set_tcp_keepalive(&keep_alive).map_err(failed)?;
    Ok(socket)
}

/// Starts HTTP/1.1 on a stream. The connection's task ends when the returned handle is dropped.
async fn handshake(stream: Stream) -> hyper::Result<Connection> {
    let (handle, connection) = fairlead_http::client::http1(stream).await?;
    // Its errors reach the caller through the response.
    fairlead_task::spawn(connection);
    Ok(handle)
}

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, missing_docs, reason = "test support")]
pub mod mock;
#[cfg(test)]
mod pool_test;

#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing {
    //! An HTTPS server that answers as a function wants.

    use std::sync::Mutex;

    use fairlead_http::server;
    use fairlead_task::SpawnBoxed as _;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;

    use super::*;

    /// Answers until it is dropped.
    #[derive(Debug)]
    pub struct Server {
        /// Without a slash at the end.
        pub url: String,
        /// Its certificate, which is its own authority as `openssl req -x509` makes them, in PEM.
        pub authority: String,
        _tasks: JoinSet<()>,
    }

    type Answers = Arc<Mutex<dyn FnMut(&str, &[u8]) -> String + Send>>;

    /// Serves JSON: path (with the query) and body in, body out; an empty one is a 404.
    pub async fn serve(answer: impl FnMut(&str, &[u8]) -> String + Send + 'static) -> Server {
        let (mut params, pair) =
            (CertificateParams::new(["localhost".to_owned()]).unwrap(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let cert = params.self_signed(&pair).unwrap();
        let key = PrivateKeyDer::try_from(pair.serialize_der()).unwrap();
        let provider = Arc::new(fairlead_tls::provider());
        let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(vec![cert.der().clone()], key).unwrap();
        let (tls, listener) = (Arc::new(tls), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let (answers, mut tasks): (Answers, _) = (Arc::new(Mutex::new(answer)), JoinSet::new());
        tasks.spawn_boxed(async move {
            let mut connections = JoinSet::new();
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                // A client that does not trust us hangs up.
                let Ok((stream, _)) = fairlead_http::tls::accept(Arc::clone(&tls), Box::new(socket)).await else {
                    continue;
                };
                let answers = Arc::clone(&answers);
                let service = server::Handler::new(move |request: Request<hyper::body::Incoming>| {
                    let answers = Arc::clone(&answers);
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await?.to_bytes();
                        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
                        let said = (answers.lock().unwrap())(path, &body);
                        let status = if said.is_empty() { 404 } else { 200 };
                        Ok::<_, hyper::Error>(Response::builder().status(status).body(Body::from(said)).unwrap())
                    }
                });
                connections.spawn_boxed(server::Server::default().serve_http1(stream, service));
            }
        });
        Server { url, authority: cert.pem(), _tasks: tasks }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get(url: &str) -> Request<Bytes> {
        Request::get(url).body(Bytes::new()).unwrap()
    }

    #[tokio::test]
    async fn an_answer_comes_from_a_trusted_server_only() {
        let server = testing::serve(|path, _| if path == "/a?b=c" { "yes".to_owned() } else { String::new() }).await;
        let remote = Remote::new(Some(server.authority.as_bytes()), None).unwrap();
        let answer = remote.send(get(&format!("{}/a?b=c", server.url))).await.unwrap();
        assert_eq!((answer.status().as_u16(), &answer.body()[..]), (200, &b"yes"[..]));
        assert_eq!(remote.send(get(&server.url)).await.unwrap().status().as_u16(), 404);

        let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        let stranger = Remote::new(Some(other.cert.pem().as_bytes()), None).unwrap();
        assert!(matches!(stranger.send(get(&server.url)).await, Err(Error::Handshake(..))));
        let plain = server.url.replace("https", "http");
        assert!(matches!(remote.send(get(&plain)).await, Err(Error::Url(_))));
    }

    #[test]
    fn authorities_must_be_certificates() {
        for pem in ["", "x", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(matches!(Remote::new(Some(pem.as_bytes()), None), Err(Error::Certificates(_))), "{pem}");
        }
    }
}
