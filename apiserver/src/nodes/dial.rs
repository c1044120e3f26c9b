//! Where a node's kubelet listens, and connections to kubelets and pods. Each request has a connection of its own.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use axum::body::Body;
use fairlead_api::status::Status;
use fairlead_streams::{Io, upgrade};
use fairlead_sync::Mutex;
use fairlead_tls::client::{Identity, Trust, client_config};
use fairlead_typed::core_v1::Node;
use http::header::HOST;
use http::{HeaderValue, Request, Response};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

use crate::config::Kubelet;

/// How often the files of the `--kubelet-*` flags are read again, at most.
const RELOAD_PERIOD: Duration = Duration::from_secs(10);
/// The time allowed for connecting to a pod, and to a kubelet if `--kubelet-timeout` is zero.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// A host name or IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(formatter, "[{}]:{}", self.host, self.port),
            false => write!(formatter, "{}:{}", self.host, self.port),
        }
    }
}

/// How a connection is secured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Security {
    Plain,
    /// TLS without verification or a client certificate, for pods.
    Anonymous,
    /// TLS as the `--kubelet-*` flags set it.
    Kubelet,
    /// TLS with the client certificate, but without verification.
    UnverifiedKubelet,
}

/// Where a request goes.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub(super) address: Address,
    pub(super) security: Security,
    /// Set if the caller chooses the path, and could otherwise reach services on the apiserver's own host.
    pub(super) is_proxied: bool,
}

impl Target {
    pub(super) fn kubelet(address: Address) -> Target {
        Target { address, security: Security::Kubelet, is_proxied: false }
    }
}

#[derive(Debug)]
struct Configs {
    read_at: Instant,
    anonymous: Arc<ClientConfig>,
    kubelet: Arc<ClientConfig>,
    unverified: Arc<ClientConfig>,
}

/// A flag whose file cannot be used.
#[derive(Debug)]
pub(crate) struct BadFile {
    pub(crate) flag: &'static str,
    pub(crate) path: PathBuf,
    pub(crate) cause: String,
}

fn read(flag: &'static str, path: &Path) -> Result<Vec<u8>, BadFile> {
    std::fs::read(path).map_err(|error| BadFile { flag, path: path.to_owned(), cause: error.to_string() })
}

impl Configs {
    fn read(settings: &Kubelet, generated: Option<&Identity>) -> Result<Configs, BadFile> {
        const CERTIFICATE: &str = "kubelet-client-certificate";
        const AUTHORITY: &str = "kubelet-certificate-authority";
        let identity = match &settings.client {
            Some((certificate, key)) => {
                Some(Identity { certificate: read(CERTIFICATE, certificate)?, key: read("kubelet-client-key", key)? })
            }
            None => generated.cloned(),
        };
        let config = |trust: Trust<'_>, identity: Option<&Identity>, flag: &'static str, path: Option<&PathBuf>| {
            client_config(trust, identity, &[b"http/1.1"]).map(Arc::new).map_err(|error| BadFile {
                flag,
                path: path.cloned().unwrap_or_default(),
                cause: format!("{error}: {}", error.source),
            })
        };
        let certificate = settings.client.as_ref().map(|(certificate, _)| certificate);
        let unverified = config(Trust::Everybody, identity.as_ref(), CERTIFICATE, certificate)?;
        let kubelet = match &settings.certificate_authority {
            Some(path) => {
                config(Trust::Authorities(&read(AUTHORITY, path)?), identity.as_ref(), AUTHORITY, Some(path))?
            }
            None => Arc::clone(&unverified),
        };
        let anonymous = config(Trust::Everybody, None, CERTIFICATE, None)?;
        Ok(Configs { read_at: Instant::now(), anonymous, kubelet, unverified })
    }
}

/// Why a request was not sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("address not allowed")]
    NotAllowed,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Opens connections.
#[derive(Debug)]
pub(crate) struct Dialer {
    settings: Kubelet,
    generated: Option<Identity>,
    allows_loopback: bool,
    configs: Mutex<Configs>,
}

impl Dialer {
    /// `generated` is the client certificate if the settings name none. `allows_loopback` lets `proxy` reach this host.
    pub(crate) fn new(
        settings: Kubelet,
        generated: Option<Identity>,
        allows_loopback: bool,
    ) -> Result<Dialer, BadFile> {
        let configs = Mutex::new(Configs::read(&settings, generated.as_ref())?);
        Ok(Dialer { settings, generated, allows_loopback, configs })
    }

    pub(super) fn kubelet_timeout(&self) -> Duration {
        if self.settings.timeout.is_zero() { CONNECT_TIMEOUT } else { self.settings.timeout }
    }

    pub(super) fn kubelet(&self, node: &Node) -> Result<Address, Status> {
        let (types, addresses) = (&self.settings.address_types, node.status().addresses());
        let preferred = types.iter().find_map(|wanted| addresses.iter().find(|each| each.type_() == wanted.as_str()));
        let Some(preferred) = preferred else {
            let known: Vec<_> =
                addresses.iter().map(|each| format!("{{{} {}}}", each.type_(), each.address())).collect();
            return Err(Status::unknown(format!(
                "no preferred addresses found; known addresses: [{}]",
                known.join(" ")
            )));
        };
        let port = u16::try_from(node.status().daemon_endpoints().kubelet_endpoint().port()).ok();
        Ok(Address {
            host: preferred.address().to_owned(),
            port: port.filter(|port| *port > 0).unwrap_or(self.settings.port),
        })
    }

    fn tls(&self, security: Security) -> Option<Arc<ClientConfig>> {
        let mut configs = self.configs.lock();
        if configs.read_at.elapsed() >= RELOAD_PERIOD {
            configs.read_at = Instant::now();
            match Configs::read(&self.settings, self.generated.as_ref()) {
                Ok(fresh) => *configs = fresh,
                Err(error) => {
                    tracing::warn!(?error, "cannot reload the certificates for kubelets; keeping the previous ones")
                }
            }
        }
        match security {
            Security::Plain => None,
            Security::Anonymous => Some(Arc::clone(&configs.anonymous)),
            Security::Kubelet => Some(Arc::clone(&configs.kubelet)),
            Security::UnverifiedKubelet => Some(Arc::clone(&configs.unverified)),
        }
    }

    async fn connect(&self, target: &Target) -> Result<Box<dyn Io>, Error> {
        let Address { host, port } = &target.address;
        let failed = |error: io::Error| io::Error::other(format!("dial tcp {}: {error}", target.address));
        // The addresses that are checked are the ones that are dialled, so a second DNS response cannot change them.
        let resolved: Vec<SocketAddr> = lookup_host((host.as_str(), *port)).await.map_err(failed)?.collect();
        if target.is_proxied && !resolved.iter().all(|each| may_proxy_to(each.ip(), self.allows_loopback)) {
            return Err(Error::NotAllowed);
        }
        let stream = match crate::cluster_network::dial(host, *port) {
            Some(dialing) => dialing.await.map_err(failed)?,
            None => TcpStream::connect(resolved.as_slice()).await.map_err(failed)?,
        };
        stream.set_nodelay(true)?;
        // Finds a node that has vanished under a silent stream.
        socket2::SockRef::from(&stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(CONNECT_TIMEOUT))?;
        let Some(config) = self.tls(target.security) else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        let stream = fairlead_http::tls::connect(config, name, Box::new(stream)).await;
        Ok(stream.map_err(|error| io::Error::other(format!("tls: {error}")))?.0)
    }

    /// Sends a request whose URI is a path and a query.
    pub(super) async fn send(&self, target: &Target, mut request: Request<Body>) -> Result<Response<Body>, Error> {
        let is_kubelet = matches!(target.security, Security::Kubelet | Security::UnverifiedKubelet);
        let allowed = if is_kubelet { self.kubelet_timeout() } else { CONNECT_TIMEOUT };
        let connection = timeout(allowed, self.connect(target)).await;
        let connection =
            connection.map_err(|_| io::Error::other(format!("dial tcp {}: i/o timeout", target.address)))??;
        let host = HeaderValue::from_str(&target.address.to_string()).map_err(io::Error::other)?;
        request.headers_mut().insert(HOST, host);
        let response = upgrade::send(connection, request).await?.map(Body::new);
        if !is_kubelet {
            return Ok(response);
        }
        Ok(super::rejection::explain(response, self.settings.client.is_some() || self.generated.is_some()).await)
    }
}

/// Upstream allows only global unicast addresses, private ones included.
pub(super) fn may_proxy_to(address: IpAddr, allows_loopback: bool) -> bool {
    match address.to_canonical() {
        address if address.is_loopback() => allows_loopback,
        address if address.is_unspecified() || address.is_multicast() => false,
        IpAddr::V4(address) => !address.is_link_local() && !address.is_broadcast(),
        IpAddr::V6(address) => !address.is_unicast_link_local(),
    }
}

/// A GET request. `path` is not yet escaped, and `query` is.
pub(super) fn request(path: &str, query: &str) -> Result<Request<Body>, Status> {
    let separator = if query.is_empty() { "" } else { "?" };
    let request = Request::get(format!("{}{separator}{query}", super::escape_path(path))).body(Body::empty());
    request.map_err(|error| Status::bad_request(format!("cannot forward the request: {error}")))
}

/// A query of these names and values.
pub(super) fn query(pairs: &[(&str, String)]) -> String {
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}
