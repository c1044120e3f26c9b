//! A survey's probe: both sides report their fitness, and the peer calls back to show that it can open connections too.
//!
//! All parts are headers of `Forward.Probe`. A release that does not know them appears to reach everyone.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use fairlead_proto::peer::ProbeRequest;
use futures::future::{join_all, try_join_all};
use http::HeaderMap;
use tokio::time::{sleep, timeout};
use tonic::Request;
use tonic::metadata::MetadataMap;

use super::messages::Bulletin;
use super::{Peers, hello};

/// In the request: the milliseconds that the peer may take.
pub(crate) const CALL_BACK_KEY: &str = "fairlead-call-back";
/// In the request, beside that: the peer dials all members, not only the caller.
pub(crate) const CALL_ALL_KEY: &str = "fairlead-call-all";
/// In any response: the peer gets the caller's probes, but cannot connect to it.
pub(crate) const ONE_WAY_KEY: &str = "fairlead-one-way";
/// In the response, if the call back failed: the ids of all members that the peer cannot dial.
pub(crate) const UNREACHABLE_KEY: &str = "fairlead-unreachable";
/// In the request, and then in the response: a [`Bulletin`] as JSON.
const BULLETIN_KEY: &str = "fairlead-bulletin";
pub(crate) const DEADLINE_MAX: Duration = Duration::from_secs(60);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(100);

/// The sender's bulletin among the headers of a probe or of its response.
pub(crate) fn bulletin(headers: &HeaderMap) -> Option<Bulletin> {
    serde_json::from_slice(headers.get(BULLETIN_KEY)?.as_bytes()).ok()
}

pub(crate) fn put_bulletin(metadata: &mut MetadataMap, bulletin: &Bulletin) {
    let text = serde_json::to_string(bulletin).expect("numbers have a JSON form");
    metadata.insert(BULLETIN_KEY, text.parse().expect("the JSON is ASCII"));
}

/// Whom a surveyed member dials.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dials {
    /// The others too, but only if that fails.
    Caller,
    All,
}

impl Peers {
    /// The members that `peer` tries and cannot dial within `deadline`, and its bulletin, if its release
    /// has one. `None`: it did not respond.
    pub(crate) async fn survey(
        &self,
        peer: u64,
        own: &Bulletin,
        dials: Dials,
        deadline: Duration,
    ) -> Option<(BTreeSet<u64>, Option<Bulletin>)> {
        let deadline = self.with_distance(deadline);
        let mut request = Request::new(ProbeRequest {});
        request.metadata_mut().insert(CALL_BACK_KEY, u64::try_from(deadline.as_millis()).ok()?.into());
        if dials == Dials::All {
            request.metadata_mut().insert(CALL_ALL_KEY, 1.into());
        }
        put_bulletin(request.metadata_mut(), own);
        hello::put_lineage(request.metadata_mut(), self.lineage());
        let response = timeout(2 * deadline, self.forward(peer)?.probe(request)).await.ok()?.ok()?;
        let ids = response.metadata().get_all(UNREACHABLE_KEY);
        let unreachable = ids.iter().filter_map(|id| id.to_str().ok()?.parse().ok()).collect();
        let bulletin = bulletin(response.metadata().as_ref());
        *self.contacts().to(peer).slowest_sync() =
            bulletin.as_ref().map_or(Duration::ZERO, |it| it.vitals.sync.slowest);
        Some((unreachable, bulletin))
    }

    /// Like [`Peers::survey`], without the call back.
    pub(crate) async fn bulletin_of(&self, peer: u64, deadline: Duration) -> Option<Option<Bulletin>> {
        let mut request = Request::new(ProbeRequest {});
        put_bulletin(request.metadata_mut(), &Bulletin::default());
        let response = timeout(self.with_distance(deadline), self.forward(peer)?.probe(request)).await.ok()?.ok()?;
        Some(bulletin(response.metadata().as_ref()))
    }

    /// Asks a member that is about to be forgotten to call back. The rejection of that call tells it of its removal.
    pub(super) fn notify_removed(&self, peer: u64) -> Option<impl Future<Output = ()> + use<>> {
        let (mut client, mut request) = (self.forward(peer)?, Request::new(ProbeRequest {}));
        request.metadata_mut().insert(CALL_BACK_KEY, (NOTICE_TIMEOUT.as_millis() as u64).into());
        put_bulletin(request.metadata_mut(), &Bulletin::default());
        // One that misses this finds out by its own probes.
        Some(async move { drop(timeout(NOTICE_TIMEOUT, client.probe(request)).await) })
    }

    /// The members that this one cannot dial within `deadline`.
    pub(crate) async fn call_all(&self, deadline: Duration) -> Vec<u64> {
        let unreachable = |id| async move { timeout(deadline, self.reach(id)).await.is_err().then_some(id) };
        join_all(self.known().into_iter().map(unreachable)).await.into_iter().flatten().collect()
    }

    /// The other members are tried only once the caller is late.
    pub(crate) async fn call_back(&self, caller: u64, deadline: Duration) -> Vec<u64> {
        let mut reached = pin!(timeout(deadline, self.reach(caller)));
        let early = deadline / 4;
        if let Ok(Ok(())) = timeout(early, &mut reached).await {
            return Vec::new();
        }
        let unreachable = |id| async move { timeout(deadline - early, self.reach(id)).await.is_err().then_some(id) };
        let others = join_all(self.known().into_iter().filter(|id| *id != caller).map(unreachable));
        match tokio::join!(reached, others) {
            (Ok(()), _) => Vec::new(),
            (Err(_), others) => others.into_iter().flatten().chain([caller]).collect(),
        }
    }

    /// Returns once `peer` has responded on each connection that a follower needs.
    async fn reach(&self, peer: u64) {
        loop {
            if let Some(clients) = self.follower_clients(peer)
                && try_join_all(clients.map(|mut client| async move { client.probe(ProbeRequest {}).await }))
                    .await
                    .is_ok()
            {
                return;
            }
            sleep(RETRY).await;
        }
    }
}
