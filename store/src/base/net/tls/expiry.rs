//! Reports when a member's certificates expire: as a metric, and in the log once one has expired.
//!
//! The times are those of the certificates in force, so a changed file that fails to load does not change them.
//! The files are checked on a timer, because connections last for months and a member may see no handshake for that long.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fairlead_tls::Certificate;
use jiff::Timestamp;
use prometheus::IntGaugeVec;
use tokio::time::Instant;

use crate::base::config::{Config, Url};
use crate::base::net::Metrics;

use super::{Client, Server, files};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How often an expired certificate is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Files, each with the Unix time at which it expires.
pub(super) type Expiries = Vec<(PathBuf, i64)>;

/// A chain expires with the first of its certificates. A CA bundle expires with the last, because it may still hold an expired
/// predecessor of its CA.
pub(super) fn read(chain: Option<&Path>, bundle: Option<&Path>) -> Expiries {
    let times = |path: &Path| -> Vec<i64> {
        let all = files::chain(path).unwrap_or_default();
        all.iter().filter_map(|der| Certificate::from_der(der).ok()).map(|parsed| parsed.not_after()).collect()
    };
    let chain = chain.and_then(|path| Some((path.to_owned(), times(path).into_iter().min()?)));
    let bundle = bundle.and_then(|path| Some((path.to_owned(), times(path).into_iter().max()?)));
    chain.into_iter().chain(bundle).collect()
}

/// Watches the certificates of one member.
pub(crate) struct ExpiryMonitor {
    servers: Vec<Server>,
    /// Only if the member dials its peers with another certificate than it serves.
    client: Option<Client>,
    gauge: IntGaugeVec,
}

impl ExpiryMonitor {
    /// Watches the certificates of `servers`, and the one that `config` has for dialling. `None` without a server.
    pub(crate) fn new(servers: Vec<Server>, config: &Config, metrics: &Metrics) -> Option<ExpiryMonitor> {
        if servers.is_empty() {
            return None;
        }
        let dials = config.peer_tls.client_cert_file.is_some() && config.listen_peer_urls.iter().any(Url::is_tls);
        // The connector reads the same files, and its error ends the start.
        let client = dials.then(|| Client::new(&config.peer_tls)).and_then(Result::ok);
        Some(ExpiryMonitor { servers, client, gauge: metrics.certificate_expiry.clone() })
    }

    /// Never returns.
    pub(crate) async fn run(self) {
        let mut logged: Option<Instant> = None;
        loop {
            let expired = self.check().await;
            if !expired.is_empty() && logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                logged = Some(Instant::now());
                for (file, time) in expired {
                    tracing::error!(
                        file = %file.display(),
                        "expired-at" = %Timestamp::from_second(time).unwrap_or_default(),
                        "a certificate of this member has expired; see docs/runbooks/expired-certificate.md"
                    );
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Reloads what has changed, sets the metric, and returns what has expired.
    async fn check(&self) -> Expiries {
        let mut all = Expiries::new();
        for server in &self.servers {
            all.extend(server.expiries().await);
        }
        if let Some(client) = &self.client {
            all.extend(client.expiries().await);
        }
        // Two listeners differ on one file if only one of them could reload it.
        let mut earliest = BTreeMap::<PathBuf, i64>::new();
        for (file, time) in all {
            let known = earliest.entry(file).or_insert(time);
            *known = time.min(*known);
        }
        for (file, time) in &earliest {
            self.gauge.with_label_values(&[file.display().to_string().as_str()]).set(*time);
        }
        let now = Timestamp::now().as_second();
        earliest.into_iter().filter(|(_, time)| *time < now).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::Tls;
    use crate::base::net::fixture::{Authority, Leaf};
    use crate::base::net::tls::Side;

    #[tokio::test]
    async fn the_metric_has_the_certificates_in_force() {
        let directory = tempfile::tempdir().unwrap();
        let (authority, path) = (Authority::new("ca"), directory.path());
        let expired = Leaf { expired: true, ..Leaf::local("member", 1) };
        let (served, key) = authority.issue(path, "served", &expired);
        let (dialling, dialling_key) = authority.issue(path, "dialling", &expired);
        let ca = authority.write(&path.join("ca.pem"));
        let peer_tls = Tls {
            cert_file: Some(served.clone()),
            key_file: Some(key),
            client_cert_file: Some(dialling.clone()),
            client_key_file: Some(dialling_key),
            trusted_ca_file: Some(ca.clone()),
            ..Tls::default()
        };
        let server = Server::new(&peer_tls, Side::Peer, path, &[]).unwrap();
        let listen_peer_urls = Url::parse_list("https://127.0.0.1:2380").unwrap();
        let config = Config { peer_tls, listen_peer_urls, ..Config::default() };
        let metrics = Metrics::new(&prometheus::Registry::new()).unwrap();
        let monitor = ExpiryMonitor::new(vec![server], &config, &metrics).unwrap();
        let expired_files = async || monitor.check().await.into_iter().map(|(file, _)| file).collect::<Vec<_>>();
        let is_valid = |file: &Path| {
            monitor.gauge.with_label_values(&[file.to_str().unwrap()]).get() > Timestamp::now().as_second()
        };
        assert_eq!(expired_files().await, [dialling.clone(), served.clone()]);
        assert_eq!([is_valid(&served), is_valid(&dialling), is_valid(&ca)], [false, false, true]);

        // It does not match the key, so the expired one is still served.
        std::fs::copy(
            authority.issue(path, "other", &Leaf::local("a member with another key than the one in its file", 2)).0,
            &served,
        )
        .unwrap();
        authority.issue(path, "dialling", &Leaf::local("a renewed member", 3));
        assert_eq!(expired_files().await, [served.as_path()]);
        assert_eq!([is_valid(&served), is_valid(&dialling)], [false, true]);

        authority.issue(path, "served", &Leaf::local("a renewed member", 4));
        assert!(expired_files().await.is_empty() && is_valid(&served));
    }
}
