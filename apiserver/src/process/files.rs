//! Certificates and keys: those that flags name, and those that are made.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use super::{Error, read};
use crate::bootstrap::{Trust, first_address};
use crate::certificates::Folder;
use crate::config::{Authentication, Config};
use crate::server::{Pair, TlsOptions};

/// What is not among the settings.
#[derive(Clone, Debug)]
pub(super) struct Files {
    serving: (PathBuf, PathBuf),
    client_ca: PathBuf,
    pub(super) admin: Option<PathBuf>,
}

/// Names by which pods and people reach an apiserver.
const HOSTS: [&str; 6] = [
    "localhost",
    "kubernetes",
    "kubernetes.default",
    "kubernetes.default.svc",
    "kubernetes.default.svc.cluster.local",
    "127.0.0.1",
];

impl Files {
    /// Makes what no flag names, and completes the settings by it.
    pub(super) fn ensure(config: &mut Config, advertised: SocketAddr) -> Result<Files, Error> {
        let names = names(config, advertised.ip());
        // The folder is only made when something is to lie in it.
        let path = config.serving.cert_dir.clone();
        let folder = || Folder::open(&path);
        let serving = match &config.serving.pair {
            Some(pair) => pair.clone(),
            None => folder()?.serving(&names)?,
        };
        let (authentication, mut admin) = (&mut config.authentication, None);
        let client_ca = match &authentication.client_ca {
            Some(path) => path.clone(),
            None => {
                admin = Some(folder()?.admin(local(config.serving.bind), advertised.port())?);
                folder()?.client_ca()?
            }
        };
        authentication.client_ca = Some(client_ca.clone());
        if authentication.service_accounts.signing_key.is_none() {
            authentication.service_accounts.signing_key = Some(folder()?.service_accounts()?.0);
        }
        Ok(Files { serving, client_ca, admin })
    }

    /// Whom other apiservers are told to trust.
    pub(super) fn trust(&self, config: &Authentication) -> Result<Trust, Error> {
        let text = |flag, path: &Path| read(flag, path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        let request_header = match &config.request_header {
            None => None,
            Some(header) => Some((text("requestheader-client-ca-file", &header.client_ca)?, header.clone())),
        };
        Ok(Trust { client_ca: text("client-ca-file", &self.client_ca)?, request_header })
    }

    pub(super) fn tls(&self, config: &Config) -> TlsOptions {
        let (serving, proxies) = (&config.serving, &config.authentication.request_header);
        let (certificate, key) = self.serving.clone();
        TlsOptions {
            pair: Pair { certificate, key, hosts: Vec::new() },
            by_name: serving.by_name.clone(),
            client_cas: [&self.client_ca]
                .into_iter()
                .chain(proxies.as_ref().map(|proxies| &proxies.client_ca))
                .cloned()
                .collect(),
            version_min: serving.version_min,
            cipher_suites: serving.cipher_suites.clone(),
            http1_only: serving.http1_only,
        }
    }
}

/// Where this host reaches a server that listens there.
fn local(bind: IpAddr) -> IpAddr {
    match bind {
        IpAddr::V4(address) if address.is_unspecified() => IpAddr::from([127, 0, 0, 1]),
        IpAddr::V6(address) if address.is_unspecified() => IpAddr::from(std::net::Ipv6Addr::LOCALHOST),
        address => address,
    }
}

fn names(config: &Config, advertised: IpAddr) -> Vec<String> {
    let own = config.services.ranges.first().and_then(|range| first_address(range).ok());
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let addresses = [Some(advertised), Some(local(config.serving.bind)), own].into_iter().flatten();
    let mut names: Vec<String> = HOSTS.map(str::to_owned).into_iter().chain([host]).collect();
    names.extend(addresses.map(|address| address.to_string()));
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Request;

    #[test]
    fn clients_and_front_proxies_are_both_asked_for_their_certificates() {
        let place = tempfile::tempdir().unwrap();
        let path = |name: &str| place.path().join(name);
        let front = Folder::open(&path("front")).unwrap().client_ca().unwrap();
        let flags = [
            "--etcd-servers=http://127.0.0.1:1".to_owned(),
            format!("--cert-dir={}", path("own").display()),
            format!("--requestheader-client-ca-file={}", front.display()),
        ];
        let Ok(Request::Serve(mut config)) = Config::parse(flags.map(Into::into)) else { panic!("flags for a server") };
        let files = Files::ensure(&mut config, SocketAddr::from(([127, 0, 0, 1], 6443))).unwrap();
        assert_eq!(files.tls(&config).client_cas, [path("own/ca.crt"), front]);
    }
}
