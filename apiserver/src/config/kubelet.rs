//! The `--kubelet-*` flags and those of the store's login.

use std::path::PathBuf;
use std::time::Duration;

use super::build::{pair, port};
use super::flags::{Given, Invalid};

const ADDRESS_TYPES: [&str; 5] = ["Hostname", "InternalDNS", "InternalIP", "ExternalDNS", "ExternalIP"];

/// How kubelets are reached.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Kubelet {
    /// The CAs of their serving certificates; `None` accepts any certificate.
    pub certificate_authority: Option<PathBuf>,
    /// The client certificate and its key. `None` generates one if the client CA is generated too, and else presents none.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The types of node addresses, in order of preference.
    pub address_types: Vec<String>,
    /// The port of a node whose status names none.
    pub port: u16,
    /// The time allowed for connecting, and for reading a node's usage.
    pub timeout: Duration,
}

impl Default for Kubelet {
    fn default() -> Kubelet {
        Kubelet {
            certificate_authority: None,
            client: None,
            address_types: ADDRESS_TYPES.map(str::to_owned).to_vec(),
            port: 10_250,
            timeout: Duration::from_secs(5),
        }
    }
}

pub(super) fn kubelet(given: &Given) -> Result<Kubelet, Invalid> {
    Ok(Kubelet {
        certificate_authority: given.path("kubelet-certificate-authority"),
        client: pair(given, "kubelet-client-certificate", "kubelet-client-key")?,
        address_types: given.all("kubelet-preferred-address-types"),
        port: port(given, "kubelet-port")?,
        timeout: given.duration("kubelet-timeout"),
    })
}

pub(super) fn etcd_login(given: &Given) -> Result<Option<(String, PathBuf)>, Invalid> {
    match (given.text("etcd-username"), given.path("etcd-password-file")) {
        (Some(user), Some(file)) => Ok(Some((user, file))),
        (None, None) => Ok(None),
        (Some(_), None) => Err(Invalid::new("--etcd-username", "the password is missing", "--etcd-password-file=FILE")),
        (None, Some(_)) => Err(Invalid::new("--etcd-password-file", "the user is missing", "--etcd-username=NAME")),
    }
}
