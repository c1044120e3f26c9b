//! Finds the other apiservers' journals, and reads them.
//!
//! Each apiserver keeps one key under `PREFIX/journalpeers/`, with its address and the hashes of its serving certificate and of
//! a random token. A caller checks the certificate and presents its token. So apiservers that share a store trust each other
//! without further configuration, and the store holds no secret. A key outlives its apiserver for as long as the entries would
//! have, so that they are reported as a gap.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_apiserver_base::remote::Remote;
use fairlead_etcd_client::{BoxError, Client, kv};
use fairlead_http::Body;
use fairlead_journal::{Gap, GapReason, PATH, Page, Query};
use fairlead_sync::Mutex;
use futures::{StreamExt as _, stream};
use http::header::HOST;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt as _, Limited};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::access::Creation;
use crate::{Journal, micros, now};

pub(crate) const TOKEN_HEADER: &str = "fairlead-journal-token";
/// The id of the journal that the caller expects at this address.
const ID_HEADER: &str = "fairlead-journal-id";
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const RENEW_INTERVAL: Duration = Duration::from_secs(60);
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// For an apiserver that has stopped renewing its key. It is probably gone, and must not slow down every query.
const LAPSED_CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const CALLS_MAX: usize = 16;
const RESPONSE_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Peer {
    id: String,
    address: SocketAddr,
    certificate_sha256: String,
    token_sha256: String,
    renewed: u64,
}

impl Peer {
    /// When its key counts as no longer renewed.
    fn lapse(&self) -> u64 {
        self.renewed.saturating_add(micros(RENEW_INTERVAL * 2))
    }

    /// The latest time at which it may have written. A lapsed key does not prove that it has stopped, as its clock may be
    /// behind or its certificate's file unreadable. A successor at its address does.
    fn last_write(&self, known: &[Peer], now: u64) -> u64 {
        let is_replaced = known.iter().any(|other| other.address == self.address && other.renewed > self.lapse());
        if is_replaced { self.lapse() } else { self.lapse().max(now) }
    }
}

/// The apiservers that share this one's store.
pub struct Peers {
    pub(crate) journal: Arc<Journal>,
    store: Client,
    prefix: String,
    namespaces_prefix: String,
    certificate: PathBuf,
    token: String,
    known: Mutex<Vec<Peer>>,
    /// When the last successful read of the keys began, and its revision. Waiting callers share one read.
    refreshed: tokio::sync::Mutex<Option<(Instant, u64)>>,
}

impl std::fmt::Debug for Peers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Peers").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

impl Peers {
    /// `prefix` is `--etcd-prefix`, and `certificate` the file of the default serving certificate.
    pub fn new(journal: Arc<Journal>, store: Client, prefix: &str, certificate: PathBuf) -> Peers {
        let namespaces_prefix = format!("{}/namespaces/", prefix.trim_end_matches('/'));
        let (prefix, token) = (format!("{prefix}/journalpeers/"), format!("{:032x}", rand::random::<u128>()));
        Peers {
            journal,
            store,
            prefix,
            namespaces_prefix,
            certificate,
            token,
            known: Mutex::default(),
            refreshed: Default::default(),
        }
    }

    /// Keeps this apiserver's key current until `end`, also after a restore of the store or a new certificate.
    #[fairlead_task::compiled_once]
    pub async fn run(self: Arc<Self>, end: CancellationToken) {
        let mut failures = 0_u64;
        let announce = async {
            loop {
                let result = self.announce().await;
                failures = if result.is_ok() { 0 } else { failures + 1 };
                if let (Err(error), 20) = (result, failures) {
                    tracing::warn!(%error, "cannot announce the change journal to other apiservers; retrying");
                }
                sleep(if (1..20).contains(&failures) { RETRY_INTERVAL } else { CHECK_INTERVAL }).await;
            }
        };
        end.run_until_cancelled(announce).await;
    }

    async fn announce(&self) -> Result<(), BoxError> {
        self.refresh().await?;
        let (known, now) = (self.known.lock().clone(), now());
        let chain = fairlead_tls::pem::certificates(&std::fs::read(&self.certificate)?);
        let own = Peer {
            id: self.journal.id.clone(),
            address: self.journal.address,
            certificate_sha256: sha256(chain.first().ok_or("the serving certificate's file is empty")?),
            token_sha256: sha256(self.token.as_bytes()),
            renewed: now,
        };
        let is_current = |peer: &Peer| {
            peer.renewed.abs_diff(now) < micros(RENEW_INTERVAL) && Peer { renewed: now, ..peer.clone() } == own
        };
        if !known.iter().any(is_current) {
            self.store.put(kv::put(format!("{}{}", self.prefix, own.id), serde_json::to_vec(&own)?)).await?;
        }
        let age_max = micros(self.journal.age_max.max(RENEW_INTERVAL * 60));
        for peer in known {
            if peer.id != own.id && now.saturating_sub(peer.renewed) > age_max {
                self.store.delete_range(kv::delete(format!("{}{}", self.prefix, peer.id))).await?;
            }
        }
        Ok(())
    }

    /// Reads the keys and returns the store's revision. After an error the peers that were known stay known.
    pub(crate) async fn refresh(&self) -> Result<u64, BoxError> {
        let requested = Instant::now();
        let mut refreshed = timeout(STORE_TIMEOUT, self.refreshed.lock()).await?;
        if let Some((_, revision)) = refreshed.filter(|(began, _)| *began > requested) {
            return Ok(revision);
        }
        let began = Instant::now();
        let range = timeout_at(requested + STORE_TIMEOUT, self.store.range(kv::prefix(self.prefix.clone()))).await??;
        let mut peers: Vec<Peer> = range.kvs.iter().filter_map(|kv| serde_json::from_slice(&kv.value).ok()).collect();
        peers.sort_by_key(|peer| std::cmp::Reverse(peer.renewed));
        *self.known.lock() = peers;
        Ok(refreshed.insert((began, range.header.map_or(0, |header| header.revision.unsigned_abs()))).1)
    }

    /// When the namespace that now has this name was created. A cache could still hold its predecessor.
    pub(crate) async fn creation(&self, namespace: &str) -> Result<Option<Creation>, BoxError> {
        let key = kv::key(format!("{}{namespace}", self.namespaces_prefix));
        let range = timeout(STORE_TIMEOUT, self.store.range(key)).await??;
        Ok(range.kvs.first().map(|kv| Creation::new(kv.create_revision.unsigned_abs(), &kv.value)))
    }

    /// Whether a request comes from another apiserver, and is meant for this journal.
    pub(crate) async fn is_peer(&self, headers: &HeaderMap) -> bool {
        let is_ours = headers.get(ID_HEADER).is_some_and(|id| *id == self.journal.id);
        let Some(token) = headers.get(TOKEN_HEADER).filter(|_| is_ours) else { return false };
        let hash = sha256(token.as_bytes());
        let is_known = || self.known.lock().iter().any(|peer| peer.token_sha256 == hash);
        is_known() || self.refresh().await.is_ok() && is_known()
    }

    /// The merged entries of all other apiservers, with a gap for each that does not respond. Those with such a gap
    /// among the `earlier` ones are not waited for again.
    pub(crate) async fn read(&self, query: &Query, earlier: &[Gap]) -> Page {
        let (mut merged, known, deadline) = (Page::default(), self.known.lock().clone(), Instant::now() + READ_TIMEOUT);
        let is_silent = |peer: &Peer| {
            earlier.iter().any(|gap| gap.reason == GapReason::Unreachable && gap.apiserver == peer.address.to_string())
        };
        let others = known.iter().filter(|peer| peer.id != self.journal.id && !is_silent(peer));
        let calls: Vec<_> =
            others.map(|peer| self.read_one(peer, peer.last_write(&known, now()), query, deadline)).collect();
        let mut pages = stream::iter(calls).buffer_unordered(CALLS_MAX);
        while let Some(page) = pages.next().await {
            merged.merge(page);
        }
        merged
    }

    async fn read_one(&self, peer: &Peer, until: u64, query: &Query, deadline: Instant) -> Page {
        let mut page = Page::default();
        if until >= query.since {
            match timeout_at(deadline, self.call(peer, query)).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(page) => return page,
                Err(error) => {
                    tracing::info!(apiserver = %peer.address, %error, "cannot read another apiserver's change journal")
                }
            }
            page.gaps.push(Gap::new(&peer.address.to_string(), GapReason::Unreachable, 0, until));
        }
        page
    }

    async fn call(&self, peer: &Peer, query: &Query) -> Result<Page, BoxError> {
        let (remote, host, address) =
            (Remote::credulous(None)?, peer.address.ip().to_string(), peer.address.to_string());
        let limit = if peer.lapse() < now() { LAPSED_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        let stream = timeout(limit, remote.connect(&host, &address, (&host, peer.address.port()))).await??;
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|leaf| sha256(leaf));
        if presented.as_ref() != Some(&peer.certificate_sha256) {
            return Err("its certificate is not the one that it announced".into());
        }
        let request = Request::get(format!("{PATH}?{}", query.encode())).header(HOST, &address);
        let request = request.header(TOKEN_HEADER, &self.token).header(ID_HEADER, &peer.id).body(Body::empty())?;
        let (mut sender, connection) = fairlead_http::client::http1(Box::new(stream)).await?;
        let exchange = async move {
            let response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Err(format!("it responded with {}", response.status()).into());
            }
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes();
            Ok::<Page, BoxError>(serde_json::from_slice(&body)?)
        };
        tokio::join!(exchange, connection).0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_of_a_lapsed_peer_reaches_the_present_unless_it_has_a_successor() {
        let peer = |port, renewed| Peer {
            id: String::new(),
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            certificate_sha256: String::new(),
            token_sha256: String::new(),
            renewed,
        };
        let (lapsed, now) = (peer(1, 0), micros(RENEW_INTERVAL * 10));
        assert_eq!(lapsed.last_write(&[peer(1, 0), peer(2, now)], now), now);
        assert_eq!(lapsed.last_write(&[peer(1, 0), peer(1, now)], now), micros(RENEW_INTERVAL * 2));
    }
}
