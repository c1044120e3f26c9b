//! TLS for probes and hooks, which authenticate no server: a pod's certificate is not issued for its address.
//!
//! The handshake's signature is not checked either. It proves nothing about a key that is not trusted, and checking it would
//! fail servers whose keys the kubelet accepts, such as RSA with 1,024 bits.

use std::sync::Arc;

use fairlead_errors::chain;
use fairlead_tls::client::{Trust, client_config};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    #[expect(deprecated, reason = "only the names of the signature schemes are used")]
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes =
            rustls::crypto::ring::default_provider().signature_verification_algorithms.supported_schemes();
        schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        schemes
    }
}

pub(crate) fn config() -> Result<Arc<ClientConfig>, String> {
    let mut config = client_config(Trust::Everybody, None, &[b"http/1.1"]).map_err(|error| chain(&error))?;
    config.dangerous().set_certificate_verifier(Arc::new(AnyServer));
    Ok(Arc::new(config))
}
