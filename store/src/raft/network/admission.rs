//! Admission of peer calls: the hello is checked before a handler runs and before the request body is read.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{HeaderMap, Request, Response};
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::super::node::Node;
use super::callback;
use super::hello::{self, Refused, Standing};
use crate::member::version;

/// The member id of an admitted caller, in the extensions of its request.
#[derive(Clone, Copy)]
pub(super) struct Caller(pub(super) u64);

impl Node {
    /// The id of the member that sent a call with these headers, if it may be served.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<u64, Refused> {
        let standing = |id| self.standing(id, headers);
        let caller = hello::check(&hello::of(headers), self.identity(), self.incarnations(), standing);
        if matches!(caller, Err(Refused::NotMember(_))) {
            self.end_if_outgrown(headers);
        }
        // An emptied member that founded its cluster alone has founded it again, and knows none of those that joined.
        let caller = caller.map_err(|refused| match refused {
            Refused::NotMember(_) if self.is_lone_founder() => {
                let as_member =
                    hello::check(&hello::of(headers), self.identity(), self.incarnations(), |_| Standing::Member);
                as_member.err().unwrap_or(refused)
            }
            other => other,
        });
        let admitted = caller.and_then(|member| {
            let (theirs, cluster) = (hello::version(headers), self.cluster_version());
            // Below that version a member may be rolled back.
            let too_old = cluster >= version::OPERATIONS && theirs < cluster;
            if too_old { Err(Refused::TooOld { member, theirs, cluster }) } else { Ok(member) }
        });
        let admitted = admitted.and_then(|caller| self.check_lineage(caller, headers));
        admitted.inspect_err(|refused| {
            tracing::warn!(target: "raft", reason = %refused, "rejected a peer request");
            // A majority has recorded this directory, so the caller has another history, as after a restore.
            let is_recorded = self.incarnations().of(self.identity().member) == Some(self.identity().incarnation);
            if matches!(refused, Refused::WeAreReplaced { .. }) && (!is_recorded || self.is_lone_founder()) {
                self.replaced(&refused.to_string());
            }
        })
    }

    /// Rejects a caller from another history. If that leads a majority of the present members, this member ends.
    fn check_lineage(&self, caller: u64, headers: &HeaderMap) -> Result<u64, Refused> {
        let (theirs, known) = (hello::lineage(headers), self.peers().lineage().lock());
        let Some(term) = known.own.conflict(known.applied, &theirs) else { return Ok(caller) };
        drop(known);
        if callback::bulletin(headers).is_some_and(|it| it.leads) && !self.is_outdated(headers) {
            self.end_as_diverged(term);
        }
        Err(Refused::Diverged { caller, term })
    }

    /// Whether the caller's membership is older than this member's. Its majority, perhaps itself alone, then proves nothing.
    pub(super) fn is_outdated(&self, headers: &HeaderMap) -> bool {
        hello::membership(headers).is_some_and(|theirs| Some(theirs) < self.effective_log_id())
    }

    /// A copy from before the cluster grew leads itself, and knows none of the later members. It ends when their leader calls,
    /// unless `--force-new-cluster` has set its membership.
    fn end_if_outgrown(&self, headers: &HeaderMap) {
        let own = self.effective_log_id();
        let is_forced = own.is_some_and(|(term, index)| self.peers().lineage().lock().own.begins_term(term, index));
        if !is_forced
            && hello::membership(headers) > own
            && let Ok(caller) =
                hello::check(&hello::of(headers), self.identity(), self.incarnations(), |_| Standing::Member)
        {
            self.check_lineage(caller, headers).ok();
        }
    }

    /// Whether its membership is still the first entry of a cluster of one. A restored one has a later index.
    fn is_lone_founder(&self) -> bool {
        self.effective_log_id() == Some((0, 0)) && self.tables().members.roster().seats.len() == 1
    }

    fn standing(&self, id: u64, headers: &HeaderMap) -> Standing {
        if self.tables().members.is_removed(id) {
            Standing::Removed
        } else if self.is_member(id) || self.may_have_missed(id, headers) {
            Standing::Member
        } else {
            Standing::Unknown
        }
    }

    /// Whether `id` may have been added in entries that this member lacks, and could get from no other leader. The only voter
    /// lacks none: after `--force-new-cluster`, a caller with a newer membership is from the old cluster.
    fn may_have_missed(&self, id: u64, headers: &HeaderMap) -> bool {
        let me = self.identity().member;
        let roster = self.tables().members.roster();
        let alone = roster.seats.iter().filter(|(_, seat)| !seat.learner).map(|(id, _)| *id).eq([me])
            && self.effective_log_id() <= roster.log_id;
        !alone
            && hello::membership(headers) > self.effective_log_id()
            && self.live_leader().is_none_or(|leader| leader == id)
    }
}

/// A peer service that only members of this cluster reach.
#[derive(Clone)]
pub(super) struct Admitting<S> {
    pub(super) service: S,
    pub(super) node: Arc<Node>,
}

impl<S: NamedService> NamedService for Admitting<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for Admitting<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.node.admit(request.headers()) {
            Ok(caller) => {
                if let Some(id) = hello::acknowledged(request.headers()) {
                    self.node.voting().check_acknowledged(id);
                }
                request.extensions_mut().insert(Caller(caller));
                Either::Left(self.service.call(request))
            }
            Err(refused) => Either::Right(ready(Ok(Status::from(refused).into_http()))),
        }
    }
}
