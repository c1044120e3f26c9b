//! HTTPS requests to somebody outside the cluster's API: issuers of tokens, webhooks.
//!
//! ```text
//! send ─▶ connect ─▶ TLS, verified ─▶ one request ─▶ its whole answer      all within TIME_MAX
//! ```
//!
//! Promises: no call outlives its time or grows beyond [`BODY_BYTES_MAX`]; redirects are not followed.
//! Does not: keep connections (whoever asks often keeps the answers), or speak plain HTTP.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fairlead_client::tls::{self, Identity, Trust};
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The longest that a call may take.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(30);
/// The longest answer that is read.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Certificates or a key that cannot be used.
    #[error("the certificates cannot be used: {0}")]
    Certificates(String),
    /// No `https://host[:port]/…`.
    #[error("{0:?} is no https URL")]
    Url(String),
    /// Nobody there.
    #[error("cannot connect to {0}")]
    Connect(String, #[source] std::io::Error),
    /// The other end is not who it should be, or speaks no TLS.
    #[error("no trusted connection to {0}")]
    Handshake(String, #[source] std::io::Error),
    /// The connection broke.
    #[error("the request to {0} broke off")]
    Exchange(String, #[source] hyper::Error),
    /// The answer broke off, or was too long.
    #[error("the answer of {0} broke off: {1}")]
    Answer(String, String),
    /// It took too long.
    #[error("{0} did not answer in time")]
    TimedOut(String),
}

/// How the other end is verified, and what it is shown. Clones share it.
#[derive(Clone, Debug)]
pub struct Remote {
    tls: Arc<ClientConfig>,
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
        Ok(Remote { tls: Arc::new(tls.map_err(|bad| Error::Certificates(bad.source.to_string()))?) })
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
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let exchanged = tokio::time::timeout(TIME_MAX, self.exchange(request, &host, address)).await;
        exchanged.unwrap_or(Err(Error::TimedOut(host)))
    }

    /// Connects to a host and port, which must prove to be `name`; errors call them `called`.
    ///
    /// # Errors
    /// [`Error::Url`] for a name that nobody can have, [`Error::Connect`], [`Error::Handshake`].
    pub async fn connect(&self, name: &str, called: &str, address: (&str, u16)) -> Result<TlsStream<TcpStream>, Error> {
        let server = ServerName::try_from(name.to_owned()).map_err(|_| Error::Url(called.to_owned()))?;
        let socket = TcpStream::connect(address).await.map_err(|error| Error::Connect(called.to_owned(), error))?;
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
        let (name, port) = place(&url).ok_or_else(|| Error::Url(url.to_string()))?;
        let stream = self.connect(name, host, address.unwrap_or((name, port))).await?;

        let path = url.path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = path.parse().map_err(|_| Error::Url(url.to_string()))?;
        let authority = HeaderValue::from_str(host).map_err(|_| Error::Url(url.to_string()))?;
        request.headers_mut().insert(header::HOST, authority);

        let broke = |error| Error::Exchange(host.to_owned(), error);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(broke)?;
        let answered = async {
            let (head, body) = sender.send_request(request.map(Full::new)).await.map_err(broke)?.into_parts();
            let body = Limited::new(body, BODY_BYTES_MAX).collect().await;
            let body = body.map_err(|error| Error::Answer(host.to_owned(), error.to_string()))?;
            Ok(Response::from_parts(head, body.to_bytes()))
        };
        // The connection is driven only as long as its one answer takes.
        tokio::pin!(connection, answered);
        tokio::select! {
            biased;
            answer = &mut answered => answer,
            ended = &mut connection => match ended {
                Ok(()) => answered.await,
                Err(error) => Err(broke(error)),
            },
        }
    }
}

fn place(url: &Uri) -> Option<(&str, u16)> {
    let host = url.host().filter(|host| !host.is_empty() && url.scheme_str() == Some("https"))?;
    Some((host.trim_start_matches('[').trim_end_matches(']'), url.port_u16().unwrap_or(443)))
}

#[cfg(test)]
pub(crate) mod testing {
    //! An HTTPS server that answers as a function wants.

    use std::sync::Mutex;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::ServerConfig;
    use rustls::pki_types::PrivateKeyDer;
    use tokio::net::TcpListener;
    use tokio::task::JoinSet;
    use tokio_rustls::TlsAcceptor;

    use super::*;

    /// Answers until it is dropped.
    #[derive(Debug)]
    pub(crate) struct Server {
        /// Without a slash at the end.
        pub(crate) url: String,
        /// Its certificate, which is its own authority as `openssl req -x509` makes them, in PEM.
        pub(crate) authority: String,
        _tasks: JoinSet<()>,
    }

    type Answers = Arc<Mutex<dyn FnMut(&str, &[u8]) -> String + Send>>;

    /// Serves JSON: path (with the query) and body in, body out; an empty one is a 404.
    pub(crate) async fn serve(answer: impl FnMut(&str, &[u8]) -> String + Send + 'static) -> Server {
        let (mut params, pair) =
            (CertificateParams::new(["localhost".to_owned()]).unwrap(), KeyPair::generate().unwrap());
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let cert = params.self_signed(&pair).unwrap();
        let key = PrivateKeyDer::try_from(pair.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = tls.with_no_client_auth().with_single_cert(vec![cert.der().clone()], key).unwrap();
        let (acceptor, listener) = (TlsAcceptor::from(Arc::new(tls)), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let url = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let (answers, mut tasks): (Answers, _) = (Arc::new(Mutex::new(answer)), JoinSet::new());
        tasks.spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                // A client that does not trust us hangs up.
                let Ok(stream) = acceptor.accept(socket).await else { continue };
                let service = hyper::service::service_fn(|request: Request<hyper::body::Incoming>| {
                    let answers = Arc::clone(&answers);
                    async move {
                        let (head, body) = request.into_parts();
                        let body = body.collect().await?.to_bytes();
                        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
                        let said = (answers.lock().unwrap())(path, &body);
                        let status = if said.is_empty() { 404 } else { 200 };
                        Ok::<_, hyper::Error>(
                            Response::builder().status(status).body(Full::new(Bytes::from(said))).unwrap(),
                        )
                    }
                });
                let served = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service);
                drop(served.await);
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
