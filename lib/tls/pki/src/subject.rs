//! The names and purposes of a certificate.

use std::net::IpAddr;

use fairlead_tls::Certificate;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose, SanType};
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::{During as _, Error};

/// The alternative name in a certificate that must not pass for a member's.
pub const NO_MEMBER_URI: &str = "urn:fairlead:client";

/// The names and purposes of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subject {
    pub(crate) name: String,
    group: Option<String>,
    /// Sorted, with IP addresses in their canonical form.
    pub(crate) hosts: Vec<String>,
    pub(crate) is_server: bool,
    is_client: bool,
    is_no_member: bool,
}

impl Subject {
    /// A client. The user is the common name, and the group the organization.
    pub fn client(user: &str, group: Option<&str>) -> Subject {
        let group = group.map(str::to_owned);
        Subject {
            name: user.to_owned(),
            group,
            hosts: Vec::new(),
            is_server: false,
            is_client: true,
            is_no_member: false,
        }
    }

    /// Marks a client of the store, so that the members' peer ports reject it.
    #[must_use]
    pub fn as_no_member(self) -> Subject {
        Subject { is_no_member: true, ..self }
    }

    /// A server at these DNS names and IP addresses.
    pub fn server(name: &str, hosts: &[impl AsRef<str>]) -> Subject {
        Subject { is_server: true, is_client: false, ..Subject::client(name, None) }.with_hosts(hosts)
    }

    /// A server that also connects to others, such as a member of the store.
    pub fn peer(name: &str, hosts: &[impl AsRef<str>]) -> Subject {
        Subject { is_client: true, ..Subject::server(name, hosts) }
    }

    pub(crate) fn with_hosts(mut self, hosts: &[impl AsRef<str>]) -> Subject {
        let canonical =
            |host: &str| host.parse().map_or_else(|_| host.to_ascii_lowercase(), |ip: IpAddr| ip.to_string());
        self.hosts = hosts.iter().map(|host| canonical(host.as_ref())).collect();
        self.hosts.sort();
        self.hosts.dedup();
        self
    }

    /// The subject of an existing certificate.
    pub fn of(certificate: &Certificate) -> Subject {
        let parsed = X509Certificate::from_der(certificate.der()).ok();
        let usage = parsed.as_ref().and_then(|(_, parsed)| parsed.extended_key_usage().ok().flatten());
        let (is_server, is_client) = usage.map_or((false, false), |it| (it.value.server_auth, it.value.client_auth));
        let addresses = certificate.ip_addresses().iter().map(IpAddr::to_string);
        let hosts: Vec<_> = certificate.dns_names().iter().cloned().chain(addresses).collect();
        let client =
            Subject::client(certificate.common_name(), certificate.organizations().first().map(String::as_str));
        let is_no_member = certificate.uris().iter().any(|uri| uri == NO_MEMBER_URI);
        Subject { is_server, is_client, is_no_member, ..client }.with_hosts(&hosts)
    }

    pub(crate) fn parameters(&self) -> Result<CertificateParams, Error> {
        if let Some(host) = self.hosts.iter().find(|host| !is_host(host)) {
            return Err(Error(format!("{host:?} is not a DNS name or an IP address; leave out any scheme and port")));
        }
        if self.name.is_empty() || (self.is_server && self.hosts.is_empty()) {
            return Err(Error("a certificate needs a name, and a server's needs a host".to_owned()));
        }
        let mut parameters = CertificateParams::new(self.hosts.clone()).during("encode the host names")?;
        if self.is_no_member {
            parameters
                .subject_alt_names
                .push(SanType::URI(NO_MEMBER_URI.try_into().during("encode the mark of a client")?));
        }
        parameters.distinguished_name = DistinguishedName::new();
        if let Some(group) = &self.group {
            parameters.distinguished_name.push(DnType::OrganizationName, group);
        }
        parameters.distinguished_name.push(DnType::CommonName, &self.name);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages.extend(self.is_server.then_some(ExtendedKeyUsagePurpose::ServerAuth));
        parameters.extended_key_usages.extend(self.is_client.then_some(ExtendedKeyUsagePurpose::ClientAuth));
        Ok(parameters)
    }
}

fn is_host(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    // A mistyped address such as 10.0.0.256 is not taken for a name.
    let is_numeric = host.contains('.') && host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let is_name = host.len() <= 253 && host.trim_prefix("*.").split('.').all(is_label);
    host.parse::<IpAddr>().is_ok() || (is_name && !is_numeric)
}
