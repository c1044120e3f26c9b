//! A probe that asks the peer to call back: it shows whether connections can be opened in the other direction too.
//!
//! Both parts are headers of `Forward.Probe`. A release that does not know them appears to reach everyone.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use fairlead_proto::peer::{ProbeReply, ProbeRequest};
use futures::future::{join_all, try_join_all};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response};

use super::Peers;

/// In the request: the milliseconds that the peer may take.
const CALL_BACK_KEY: &str = "fairlead-call-back";
/// In the response, if the call back failed: the ids of all members that the peer cannot dial.
const UNREACHABLE_KEY: &str = "fairlead-unreachable";
const DEADLINE_MAX: Duration = Duration::from_secs(60);
const RETRY: Duration = Duration::from_millis(100);

impl Peers {
    /// The members that `peer` cannot dial within `deadline`; empty if it can dial this one. `None`: it did not respond.
    pub(crate) async fn unreachable_from(&self, peer: u64, deadline: Duration) -> Option<BTreeSet<u64>> {
        let mut request = Request::new(ProbeRequest {});
        request.metadata_mut().insert(CALL_BACK_KEY, u64::try_from(deadline.as_millis()).ok()?.into());
        let response = timeout(2 * deadline, self.forward(peer)?.probe(request)).await.ok()?.ok()?;
        let ids = response.metadata().get_all(UNREACHABLE_KEY);
        Some(ids.iter().filter_map(|id| id.to_str().ok()?.parse().ok()).collect())
    }

    pub(super) async fn respond_to_probe(&self, caller: u64, request: Request<ProbeRequest>) -> Response<ProbeReply> {
        let mut response = Response::new(ProbeReply {});
        let millis = request.metadata().get(CALL_BACK_KEY).and_then(|millis| millis.to_str().ok()?.parse().ok());
        if let Some(deadline) = millis.map(Duration::from_millis) {
            for id in self.call_back(caller, deadline.min(DEADLINE_MAX)).await {
                response.metadata_mut().append(UNREACHABLE_KEY, id.into());
            }
        }
        response
    }

    /// The other members are tried only once the caller is late.
    async fn call_back(&self, caller: u64, deadline: Duration) -> Vec<u64> {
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
