//! rustls' verifiers of clients and servers.
//!
//! The handshake signature is always verified, also where the chain is not: the peer holds the key of the certificate it presents.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, PeerMisbehaved, SignatureScheme};

use crate::signature::{Algorithm, SCHEMES};
use crate::{Certificate, Purpose, Roots, VerifyError};

/// Verifies the server that a client connects to.
#[derive(Debug)]
pub struct ServerVerifier {
    roots: Option<Roots>,
}

impl ServerVerifier {
    /// Requires a chain to one of `roots`, for the host that was dialled.
    #[must_use]
    pub fn new(roots: Roots) -> ServerVerifier {
        ServerVerifier { roots: Some(roots) }
    }

    /// Accepts any certificate: the connection is encrypted, and the server is not authenticated.
    #[must_use]
    pub fn insecure() -> ServerVerifier {
        ServerVerifier { roots: None }
    }
}

/// Verifies the clients that connect to a server.
#[derive(Debug)]
pub struct ClientVerifier {
    roots: Option<Roots>,
    subjects: Vec<DistinguishedName>,
}

impl ClientVerifier {
    /// Requires a certificate with a chain to one of `roots`, like Go's `RequireAndVerifyClientCert`.
    #[must_use]
    pub fn required(roots: Roots) -> ClientVerifier {
        ClientVerifier { subjects: roots.subjects(), roots: Some(roots) }
    }

    /// Requests a certificate of one of these CAs and accepts any or none, like Go's `RequestClientCert`. The caller must verify the
    /// chain with [`Roots::verify`] before relying on it. Without subjects no certificate is requested.
    #[must_use]
    pub fn unverified(subjects: Vec<DistinguishedName>) -> ClientVerifier {
        ClientVerifier { roots: None, subjects }
    }
}

fn verify_chain(
    roots: &Roots,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<Certificate, VerifyError> {
    let presented: Vec<_> = [leaf].into_iter().chain(intermediates).collect();
    roots.verify(&presented, purpose, i64::try_from(now.as_secs()).unwrap_or(i64::MAX))
}

pub(crate) fn verify_handshake(
    is_tls13: bool,
    message: &[u8],
    leaf: &[u8],
    scheme: SignatureScheme,
    signature: &[u8],
) -> Result<HandshakeSignatureValid, rustls::Error> {
    let key = Certificate::from_der(leaf).and_then(|leaf| leaf.public_key()).map_err(VerifyError::from)?;
    // TLS 1.3 drops PKCS#1 v1.5, and ties each ECDSA scheme to one curve.
    let algorithm = match SCHEMES.into_iter().find(|(known, _)| *known == scheme).map(|(_, algorithm)| algorithm) {
        Some(Algorithm::RsaPkcs1(_)) if is_tls13 => None,
        Some(algorithm @ Algorithm::Ecdsa(_)) if is_tls13 && algorithm != key.default_algorithm() => None,
        algorithm => algorithm,
    };
    if !key.verifies(algorithm.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?, message, signature) {
        return Err(CertificateError::BadSignature.into());
    }
    Ok(HandshakeSignatureValid::assertion())
}

/// The methods that both of rustls' verifier traits have.
macro_rules! handshake_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_handshake(false, message, leaf, signed.scheme, signed.signature())
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_handshake(true, message, leaf, signed.scheme, signed.signature())
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SCHEMES.map(|(scheme, _)| scheme).to_vec()
        }
    };
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let leaf = verify_chain(roots, leaf, intermediates, Purpose::Server, now)?;
            if !leaf.is_valid_for(host) {
                let names = leaf.dns_names().iter().map(|name| name.escape_debug().to_string());
                let presented = names.chain(leaf.ip_addresses().iter().map(ToString::to_string)).collect();
                return Err(CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into());
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_methods!();
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        !self.subjects.is_empty()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.roots.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            verify_chain(roots, leaf, intermediates, Purpose::Client, now)?;
        }
        Ok(ClientCertVerified::assertion())
    }

    handshake_methods!();
}
