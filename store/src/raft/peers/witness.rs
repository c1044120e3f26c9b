//! The calls of a member that may have lost its leader: to the leader's address, and to the other voters.

use fairlead_proto::peer::{Frame, ProbeRequest};
use futures::stream::{FuturesUnordered, StreamExt};
use tonic::Request;

use super::forward::is_refused;
use super::messages::Bulletin;
use super::messages::Term;
use super::messages::{LeaderLossReport, Suspicion};
use super::{Peers, callback};

impl Peers {
    /// Whether the process that led `term` is gone: all its URLs refuse, or its successor responds there. `None`: a call broke off.
    pub(crate) async fn is_gone(&self, term: Term) -> Option<bool> {
        let probes = self.forward_by_url(term.leader).into_iter().map(|mut client| async move {
            let mut request = Request::new(ProbeRequest {});
            callback::put_bulletin(request.metadata_mut(), &Bulletin::default());
            client.probe(request).await
        });
        let mut probes: FuturesUnordered<_> = probes.collect();
        let mut all_refuse = !probes.is_empty();
        while let Some(probe) = probes.next().await {
            match probe {
                Ok(response) => {
                    let bulletin = callback::bulletin(response.metadata().as_ref());
                    return Some(bulletin.is_some_and(|it| it.leaderless_term == Some(term.number)));
                }
                Err(status) => all_refuse &= is_refused(&status),
            }
        }
        all_refuse.then_some(true)
    }

    /// `None`: `voter` does not share the suspicion, did not respond, or is of a release that cannot tell.
    pub(crate) async fn witness(&self, voter: u64, suspicion: Suspicion) -> Option<LeaderLossReport> {
        let body = serde_json::to_vec(&suspicion).expect("numbers have a JSON form").into();
        let response = self.failover(voter)?.witness(Frame { body }).await.ok()?;
        serde_json::from_slice(&response.into_inner().body).ok()?
    }
}
