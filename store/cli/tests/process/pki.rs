//! A certificate authority in a temporary directory, and a TLS client and server that use its certificates.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rcgen::{CertificateParams, DnType, Issuer, KeyPair, KeyUsagePurpose, SerialNumber, date_time_ymd};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    CipherSuite, ClientConfig, ClientConnection, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
    SupportedProtocolVersion,
};
use tempfile::TempDir;

use super::wire;

/// A CA. Its certificate is in `ca`.
pub(crate) struct Pki {
    directory: TempDir,
    issuer: Issuer<'static, KeyPair>,
    pub(crate) ca: String,
}

/// The paths of a certificate and its key.
pub(crate) struct Pair {
    pub(crate) cert: String,
    pub(crate) key: String,
}

impl Pair {
    /// `--{prefix}cert-file` and `--{prefix}key-file`.
    pub(crate) fn flags(&self, prefix: &str) -> String {
        format!("--{prefix}cert-file={} --{prefix}key-file={}", self.cert, self.key)
    }

    pub(crate) fn der(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(&self.cert).unwrap()
    }

    fn key_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::from_pem_file(&self.key).unwrap()
    }
}

fn write(directory: &TempDir, name: &str, content: String) -> String {
    let path = directory.path().join(name);
    std::fs::write(&path, content).unwrap();
    path.to_str().unwrap().to_owned()
}

impl Pki {
    pub(crate) fn new() -> Pki {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let (directory, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        let ca = write(&directory, "ca.pem", params.self_signed(&key).unwrap().pem());
        Pki { directory, issuer: Issuer::new(params, key), ca }
    }

    /// Issues a certificate for one host name or IP address.
    pub(crate) fn issue(&self, serial: u64, common_name: &str, host: &str) -> Pair {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, common_name);
        params.serial_number = Some(SerialNumber::from(serial));
        let key = KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        Pair {
            cert: write(&self.directory, &format!("{serial}.pem"), cert),
            key: write(&self.directory, &format!("{serial}.key"), key.serialize_pem()),
        }
    }

    /// Writes a CRL with one serial number and returns its path.
    pub(crate) fn revoke(&self, serial: u64) -> String {
        let revoked = rcgen::RevokedCertParams {
            serial_number: SerialNumber::from(serial),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = rcgen::CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2999, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: vec![revoked],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        write(&self.directory, &format!("{serial}.crl"), list.signed_by(&self.issuer).unwrap().pem().unwrap())
    }

    /// Completes a handshake on `socket` as the server `own`, and returns the client's certificate.
    pub(crate) fn accept(&self, mut socket: TcpStream, own: &Pair) -> Option<CertificateDer<'static>> {
        let provider = Arc::new(fairlead_tls::provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(&self.ca)), Arc::clone(&provider));
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_client_cert_verifier(verifier.build().unwrap());
        let config = config.with_single_cert(vec![own.der()], own.key_der()).unwrap();
        let mut connection = ServerConnection::new(Arc::new(config)).unwrap();
        connection.complete_io(&mut socket).ok()?;
        connection.peer_certificates()?.first().cloned()
    }
}

fn roots(ca: impl AsRef<Path>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(ca).unwrap()).unwrap();
    roots
}

/// What a connection that got a 200 for `/metrics` had negotiated.
pub(crate) struct Served {
    pub(crate) certificate: CertificateDer<'static>,
    pub(crate) suite: CipherSuite,
}

/// Gets `/metrics` over TLS, trusting `ca` and presenting `identity`. `None`: the request was not served.
pub(crate) fn get(
    port: u16,
    ca: impl AsRef<Path>,
    identity: Option<&Pair>,
    versions: &[&'static SupportedProtocolVersion],
) -> Option<Served> {
    let config = ClientConfig::builder_with_provider(Arc::new(fairlead_tls::provider()));
    let config = config.with_protocol_versions(versions).unwrap().with_root_certificates(roots(ca));
    let config = match identity {
        Some(pair) => config.with_client_auth_cert(vec![pair.der()], pair.key_der()).unwrap(),
        None => config.with_no_client_auth(),
    };
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("127.0.0.1").unwrap()).unwrap();
    let mut stream = StreamOwned::new(connection, wire::connect(port));
    wire::get_over(&mut stream, "any.test", "/metrics").filter(|status| *status == 200)?;
    let certificate = stream.conn.peer_certificates()?.first()?.clone();
    Some(Served { certificate, suite: stream.conn.negotiated_cipher_suite()?.suite() })
}
