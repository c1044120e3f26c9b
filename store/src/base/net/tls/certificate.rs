//! The names in a certificate, for those who decide by them (auth by common name, logs).

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;

/// What a verified certificate says about its holder.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Certificate {
    /// The subject's common name; empty when it has none.
    pub common_name: String,
    /// DNS names among the subject's alternative names.
    pub dns_names: Vec<String>,
    /// IP addresses among them.
    pub ip_addresses: Vec<IpAddr>,
    /// URIs among them.
    pub uris: Vec<String>,
    /// The serial number, big endian, without leading zeros.
    pub serial: Vec<u8>,
}

impl Certificate {
    /// Reads the names; `None` when it is no X.509 certificate.
    #[must_use]
    pub fn from_der(der: &CertificateDer<'_>) -> Option<Certificate> {
        let parsed = fairlead_tls::Certificate::from_der(der).ok()?;
        Some(Certificate {
            common_name: parsed.common_name().to_owned(),
            dns_names: parsed.dns_names().to_vec(),
            ip_addresses: parsed.ip_addresses().to_vec(),
            uris: parsed.uris().to_vec(),
            serial: parsed.serial().to_vec(),
        })
    }
}
