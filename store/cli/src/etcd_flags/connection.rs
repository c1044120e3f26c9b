//! How to reach a cluster as a client, by the rules of etcd's client. Shared by v3 discovery and the operator's tools.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use fairlead_etcd_client::{Client, ConnectOptions, Credentials, Identity, Options, Tls};
use fairlead_tls::client::Trust;

/// The settings of a client.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) endpoints: Vec<String>,
    /// `None` trusts the system's CAs.
    pub(crate) ca: Option<PathBuf>,
    /// The client certificate and its key.
    pub(crate) pair: Option<(PathBuf, PathBuf)>,
    /// Whether an endpoint without a scheme is plaintext, unless another setting asks for TLS.
    pub(crate) insecure_transport: bool,
    pub(crate) skip_verify: bool,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) connect: ConnectOptions,
    pub(crate) request_timeout: Duration,
}

impl Connection {
    /// The endpoints, each with a scheme.
    pub(crate) fn urls(&self) -> Vec<String> {
        let is_tls = !self.insecure_transport || self.skip_verify || self.ca.is_some() || self.pair.is_some();
        let scheme = if is_tls { "https" } else { "http" };
        let url = |endpoint: &String| {
            if endpoint.contains("://") { endpoint.clone() } else { format!("{scheme}://{endpoint}") }
        };
        self.endpoints.iter().map(url).collect()
    }

    /// The TLS settings and time limits for `urls`.
    pub(crate) fn options(&self, urls: &[String]) -> anyhow::Result<Options> {
        let is_tls = urls.iter().any(|url| url.starts_with("https://"));
        let tls =
            is_tls.then(|| self.with_material(|trust, identity| Ok(Tls::trusting(trust, identity)?))).transpose()?;
        let timeout = self.request_timeout;
        // A read keeps time for a second endpoint.
        Ok(Options { tls, connect: self.connect, request_timeout: timeout, read_attempt_timeout: timeout / 2 })
    }

    /// A client of `urls`, which connects on first use.
    pub(crate) fn client(&self, urls: &[String]) -> anyhow::Result<Client> {
        let client = Client::connect(urls, self.options(urls)?)?;
        Ok(match &self.credentials {
            Some(credentials) => client.with_credentials(credentials.clone()),
            None => client,
        })
    }

    /// Reads the TLS files and passes their content to `build`.
    pub(crate) fn with_material<T>(
        &self,
        build: impl FnOnce(Trust<'_>, Option<&Identity>) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let read = |path: &Path| std::fs::read(path).with_context(|| format!("cannot read {}", path.display()));
        let identity = match &self.pair {
            Some((certificate, key)) => Some(Identity { certificate: read(certificate)?, key: read(key)? }),
            None => None,
        };
        let ca = self.ca.as_deref().map(read).transpose()?;
        let trust = match &ca {
            _ if self.skip_verify => Trust::Everybody,
            Some(ca) => Trust::Authorities(ca),
            None => Trust::Certificates(rustls_native_certs::load_native_certs().certs),
        };
        build(trust, identity.as_ref())
    }
}
