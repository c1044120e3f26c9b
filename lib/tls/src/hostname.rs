//! Matching a host against a certificate's subject alternative names.
//!
//! The common name never counts. A wildcard is a whole first label and stands for exactly one label. Source: RFC 9525 §6.3.

use rustls::pki_types::ServerName;

use crate::Certificate;

impl Certificate {
    /// Whether the certificate names this host.
    #[must_use]
    pub fn is_valid_for(&self, host: &ServerName<'_>) -> bool {
        match host {
            ServerName::DnsName(host) => self.dns_names().iter().any(|pattern| matches(pattern, host.as_ref())),
            ServerName::IpAddress(host) => {
                let host = std::net::IpAddr::from(*host).to_canonical();
                self.ip_addresses().iter().any(|address| address.to_canonical() == host)
            }
            _ => false,
        }
    }
}

/// `host` is a well-formed DNS name, which may end with a dot.
fn matches(pattern: &str, host: &str) -> bool {
    let relative = host.trim_suffix('.');
    match pattern.strip_prefix("*.") {
        Some(domain) => relative.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(relative),
    }
}
