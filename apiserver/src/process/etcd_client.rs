//! Builds the client of the store from the `--etcd-*` flags.
//!
//! Guarantees: an endpoint that is used without TLS although TLS files were given is logged.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_client::etcd::{self, Client, Identity};

use super::{Error, read};
use crate::config::Etcd;

/// Returns a client that connects on first use.
pub(super) fn connect(config: &Etcd) -> Result<Client, Error> {
    let is_https = |server: &String| server.starts_with("https://");
    if config.ca.is_some() || config.pair.is_some() {
        for endpoint in config.servers.iter().filter(|server| !is_https(server)) {
            tracing::warn!(
                endpoint,
                "connecting to the store without TLS: --etcd-cafile, --etcd-certfile and --etcd-keyfile apply only to https:// URLs"
            );
        }
    }
    let tls = config.servers.iter().any(is_https).then(|| tls(config)).transpose()?;
    Ok(Client::connect(config.servers.clone(), etcd::Options { tls, ..etcd::Options::default() })?)
}

fn tls(config: &Etcd) -> Result<etcd::Tls, Error> {
    let identity = match &config.pair {
        Some((certificate, key)) => {
            Some(Identity { certificate: read("etcd-certfile", certificate)?, key: read("etcd-keyfile", key)? })
        }
        None => None,
    };
    let ca = match &config.ca {
        Some(path) => read("etcd-cafile", path)?,
        None => system_roots().into_bytes(),
    };
    Ok(etcd::Tls::new(&etcd::TlsOptions { ca, identity, server_name: None })?)
}

/// The CAs that this machine trusts, in PEM.
fn system_roots() -> String {
    let pem = |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    rustls_native_certs::load_native_certs().certs.into_iter().map(pem).collect()
}
