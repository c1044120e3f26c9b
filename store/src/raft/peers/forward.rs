//! Requests that only the leader can serve, sent to it by the member that was asked.

use std::time::Duration;

use bytes::Bytes;
use fairlead_proto::peer::{
    LeaseRemainingRequest, ProposeRequest, ReadIndexRequest, RenewLeaseRequest, propose_reply::Outcome,
};
use tonic::{Code, ConnectError, Request, Status};

use super::client::Peers;
use crate::base::planted::{self, Bug};
use crate::raft::base::consensus::LeaseTime;

/// In a call of `Failover.Propose`: the only term in which the batch may be appended.
pub(crate) const TERM_KEY: &str = "fairlead-term";
/// In the same call: the number of the caller's batch that must be appended first, or 0.
pub(crate) const AFTER_KEY: &str = "fairlead-after";

/// Why an entry was not handed to openraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NotProposed {
    /// openraft's core has ended.
    Dead,
    Invalid(String),
    /// The leader cannot bind it to a term.
    Unsupported,
}

/// Where a batch may be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Binding {
    /// Only in this term.
    pub(crate) term: u64,
    /// Only after the sender's batch with this number has been, in that term. 0 names none.
    pub(crate) after: u64,
}

/// What became of a forwarded proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Forwarded {
    /// Committed at this index; this member will apply it, or install a snapshot that covers it.
    Committed(u64),
    /// Never appended: may be sent again.
    NotAppended,
    /// May be committed or not.
    Unknown,
}

impl Peers {
    /// Forwards a batch to `leader`. The caller sets the deadline.
    pub(crate) async fn propose(
        &self,
        leader: u64,
        binding: Option<Binding>,
        payload: Bytes,
    ) -> Result<Forwarded, NotProposed> {
        let mut request = Request::new(ProposeRequest { payload });
        let response = if let Some(Binding { term, after }) = binding {
            let Some(mut client) = self.failover(leader) else { return Ok(Forwarded::NotAppended) };
            request.metadata_mut().insert(TERM_KEY, term.into());
            request.metadata_mut().insert(AFTER_KEY, after.into());
            client.propose(request).await
        } else {
            let Some(mut client) = self.forward(leader) else { return Ok(Forwarded::NotAppended) };
            client.propose(request).await
        };
        match response.map(tonic::Response::into_inner) {
            Ok(reply) => Ok(match reply.outcome() {
                Outcome::Committed => Forwarded::Committed(reply.index),
                Outcome::NotAppended => Forwarded::NotAppended,
                Outcome::Unknown => Forwarded::Unknown,
            }),
            Err(status) => outcome_of(&status),
        }
    }

    /// Asks `leader` for the number of entries that covers everything acknowledged before this call. `None`: not confirmed.
    pub(crate) async fn read_index(&self, leader: u64) -> Option<u64> {
        let reply = self.forward(leader)?.read_index(ReadIndexRequest {}).await.ok()?.into_inner();
        reply.confirmed.then(|| reply.index.map_or(0, |index| index + 1))
    }

    /// Renews a lease on `leader`. `None`: not confirmed; `Some(None)`: no such lease.
    pub(crate) async fn renew_lease(&self, leader: u64, id: i64, budget: Duration) -> Option<Option<i64>> {
        let mut client = self.forward(leader)?;
        let call = client.renew_lease(RenewLeaseRequest { id });
        let reply = tokio::time::timeout(self.with_distance(budget), call).await.ok()?.ok()?.into_inner();
        reply.confirmed.then_some((reply.ttl > 0).then_some(reply.ttl))
    }

    /// Asks `leader` for a lease's time. `None`: not confirmed; `Some(None)`: no such lease.
    pub(crate) async fn lease_time(&self, leader: u64, id: i64, budget: Duration) -> Option<Option<LeaseTime>> {
        let mut client = self.forward(leader)?;
        let call = client.lease_time_to_live(LeaseRemainingRequest { id });
        let reply = tokio::time::timeout(self.with_distance(budget), call).await.ok()?.ok()?.into_inner();
        let time = LeaseTime { remaining: reply.remaining, granted: reply.granted };
        reply.confirmed.then_some((reply.remaining >= 0).then_some(time))
    }
}

/// What the error of a forwarded proposal proves.
pub(crate) fn outcome_of(status: &Status) -> Result<Forwarded, NotProposed> {
    match status.code() {
        _ if is_refused(status) => Ok(Forwarded::NotAppended),
        // The peer's hello check comes before any handler.
        Code::FailedPrecondition => Ok(Forwarded::NotAppended),
        Code::Unimplemented => Err(NotProposed::Unsupported),
        Code::InvalidArgument | Code::OutOfRange => Err(NotProposed::Invalid(status.message().to_owned())),
        _ => Ok(Forwarded::Unknown),
    }
}

/// Whether a call failed because the peer's address refused a new connection. Linux also gives `ECONNREFUSED` for an established
/// one, if that has met a firewall's REJECT and then times out.
pub(super) fn is_refused(status: &Status) -> bool {
    let causes = std::iter::successors(std::error::Error::source(status), |error| error.source());
    let mut of_connect = causes.skip_while(|it| !it.is::<ConnectError>() && !planted::is(Bug::RefusalMeansUnsent));
    of_connect.any(is_connection_refused)
}

pub(super) fn is_connection_refused(error: &(dyn std::error::Error + 'static)) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
}
