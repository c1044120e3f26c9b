//! A small call to every peer now and then, so that the way to each is measured from each, also where nothing else is said:
//! followers do not talk to each other.
//!
//! A probe also selects the URL of a peer that has several: it tries all, and other calls use the first that responds. A
//! call that fails there triggers a probe.
//! Source: etcd `server/etcdserver/api/rafthttp/probing_status.go`.

use std::collections::BTreeSet;
use std::time::Duration;

use fairlead_proto::peer::ProbeRequest;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::callback::ONE_WAY_KEY;
use super::{Peers, hello};
use crate::raft::base::consensus::MemberId;

/// Between two probes of a peer, and the longest wait for its answer: etcd's.
const PROBE_INTERVAL: Duration = Duration::from_secs(4);
/// Between two probes of a peer that did not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The selected URL is tried this long before the others, and a URL that has failed is tried again after this long.
const URL_DELAY: Duration = Duration::from_millis(100);
/// Calls in a row after each probe, the shortest of which measures the distance. A probe itself may have had to connect.
const DISTANCE_SAMPLES: usize = 8;
/// No further sample begins after this time, so that a far peer is measured too.
const SAMPLING_MAX: Duration = Duration::from_millis(250);
/// The round trips of a call that has to connect first: TCP, TLS and the call itself. A relayed call needs only two.
const ROUND_TRIPS_PER_CALL: u32 = 3;

/// Probes all peers until shutdown.
pub(crate) async fn run(peers: Peers, shutdown: CancellationToken) {
    let (mut probed, mut loops) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        let added = peers.known().into_iter().filter(|member| probed.insert(*member));
        loops.extend(added.map(|member| keep_probing(&peers, member)));
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            () = peers.added() => {}
            Some(forgotten) = loops.next() => drop(probed.remove(&forgotten)),
        }
    }
}

/// Returns `member` once it is no longer known.
async fn keep_probing(peers: &Peers, member: u64) -> u64 {
    while peers.known().contains(&member) {
        let (contact, began) = (peers.contacts().to(member), Instant::now());
        let responded = peers.probe(member, PROBE_INTERVAL).await.is_some();
        let next = began + if responded { PROBE_INTERVAL } else { RETRY_INTERVAL };
        let measuring = async {
            if responded && let Some(shortest) = shortest_round_trip(peers, member).await {
                peers.contacts().measured(&contact, shortest);
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = contact.probe_now.notified() => {}
            () = sleep_until(next) => {}
            () = measuring => {}
        }
    }
    member
}

async fn shortest_round_trip(peers: &Peers, member: u64) -> Option<Duration> {
    let (mut client, mut shortest) = (peers.forward(member)?, Duration::MAX);
    let began = Instant::now();
    for _ in (0..DISTANCE_SAMPLES).take_while(|_| began.elapsed() < SAMPLING_MAX) {
        let sent = Instant::now();
        client.probe(ProbeRequest {}).await.ok()?;
        shortest = shortest.min(sent.elapsed());
    }
    Some(shortest)
}

impl Peers {
    /// The round trip to `member` without the delays of load, if it is known.
    pub(crate) fn least_round_trip(&self, member: u64) -> Option<Duration> {
        self.contacts().least_round_trip(member)
    }

    /// `limit`, which suits near members, with time for the distance to the farthest peer.
    pub(crate) fn with_distance(&self, limit: Duration) -> Duration {
        limit + ROUND_TRIPS_PER_CALL * self.contacts().farthest()
    }

    /// Returns the version of `member`, if it responds within `deadline`, plus the time for its distance, at any of its URLs.
    pub(crate) async fn probe(&self, member: u64, deadline: Duration) -> Option<u32> {
        let clients = Some(self.forward_by_url(member)).filter(|clients| !clients.is_empty())?;
        let contact = &self.contacts().to(member);
        let several = clients.len() > 1;
        let attempts = clients.into_iter().enumerate().map(|(url, mut client)| async move {
            if several && url != contact.url() {
                sleep(URL_DELAY).await;
            }
            loop {
                let sent = Instant::now();
                // A failure is counted where the call passes.
                if let Ok(reply) = client.probe(ProbeRequest {}).await {
                    contact.took(sent.elapsed());
                    contact.select_url(url);
                    if contact.link().reported(reply.metadata().contains_key(ONE_WAY_KEY)) {
                        tracing::warn!(target: "raft", peer = %MemberId(member), "the peer cannot connect to this member's peer URLs; check the firewall");
                    }
                    return Some(hello::version(reply.metadata().as_ref()));
                }
                if !several {
                    return None;
                }
                sleep(URL_DELAY).await;
            }
        });
        let version = timeout(self.with_distance(deadline), attempts.collect::<FuturesUnordered<_>>().next())
            .await
            .ok()
            .flatten()
            .flatten();
        if contact.link().probed(version.is_some(), Instant::now()) {
            // etcd's message, for which Bitnami's start script waits. A peer responds only to a member that it accepts.
            tracing::info!(
                target: "raft",
                { "local-member-id" = %MemberId(self.identity().member), "remote-peer-id" = %MemberId(member) },
                "established TCP streaming connection with remote peer"
            );
        }
        version
    }

    /// For how long `member` has responded to every probe.
    pub(crate) fn connected_for(&self, member: u64) -> Duration {
        self.contacts().to(member).link().connected_for()
    }
}
