//! TLS settings out of PEM, for both clients: whom to trust, what to show, what to speak.
//!
//! Promises: an error names the part that cannot be used. Does not: read files, or connect.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::sign::SingleCertAndKey;

use crate::{PrivateKey, Roots, ServerVerifier, certified_key, pem};

/// A client certificate in PEM form.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// The chain, leaf first.
    pub certificate: Vec<u8>,
    /// Its key: PKCS#8, PKCS#1 or SEC1.
    pub key: Vec<u8>,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

/// Material that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("cannot use the {what}")]
pub struct BadMaterial {
    /// Which part.
    pub what: &'static str,
    /// Why.
    #[source]
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

fn bad(what: &'static str) -> impl Fn(Box<dyn std::error::Error + Send + Sync>) -> BadMaterial {
    move |source| BadMaterial { what, source }
}

/// Whose certificates are believed.
#[derive(Debug)]
pub enum Trust<'m> {
    /// These, and those that one of them has signed: PEM, of which all must be usable.
    Authorities(&'m [u8]),
    /// The same, read already; one that can be used is enough.
    Certificates(Vec<CertificateDer<'static>>),
    /// Everybody's: the connection is secret, and nobody knows with whom.
    Everybody,
}

/// Settings of a client that speaks one of `protocols`.
///
/// # Errors
/// Which part cannot be used.
pub fn client_config(
    trust: Trust<'_>,
    identity: Option<&Identity>,
    protocols: &[&[u8]],
) -> Result<ClientConfig, BadMaterial> {
    let builder = ClientConfig::builder_with_provider(Arc::new(crate::provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| bad("protocol versions")(error.into()))?;
    let verifier = match trust {
        Trust::Authorities(pem) => Roots::from_pem(pem).map(ServerVerifier::new),
        Trust::Certificates(all) => Roots::from_parsable(&all).map(ServerVerifier::new),
        Trust::Everybody => Ok(ServerVerifier::insecure()),
    };
    let verifier = verifier.map_err(|error| bad("ca")(error.into()))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let chain = pem::certificates(&identity.certificate);
            if chain.is_empty() {
                return Err(bad("client certificate")(crate::Error::NoCertificate.into()));
            }
            let key = PrivateKey::from_pem(&identity.key).map_err(|error| bad("client key")(error.into()))?;
            let pair = certified_key(chain, &key).map_err(|error| bad("client certificate and key")(error.into()))?;
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair)))
        }
    };
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_config_accepts_version_1_and_p521_identities_and_rejects_a_foreign_key() {
        let file = |name: &str| std::fs::read(format!("testdata/{name}")).unwrap();
        let config = |certificate, key| {
            let identity = Identity { certificate: file(certificate), key: file(key) };
            client_config(Trust::Authorities(&file("ca.crt")), Some(&identity), &[]).map(drop).map_err(|bad| bad.what)
        };
        assert_eq!(config("v1.crt", "v1.key"), Ok(()));
        assert_eq!(config("p521.crt", "p521.key"), Ok(()));
        assert_eq!(config("v1.crt", "rsa.key"), Err("client certificate and key"));
    }
}
