//! Admission of peer calls: the hello is checked before a handler runs and before the request body is read.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{HeaderMap, Request, Response};
use openraft::async_runtime::watch::WatchReceiver;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

use super::probation::Probation;
use crate::raft::base::consensus::MemberId;
use crate::raft::leadership::Leadership;
use crate::raft::peers::hello::{self, Caller, Refused, Standing};
use crate::raft::peers::{Peers, callback};
use crate::raft::storage::Replica;
use crate::state::member::version;

/// Decides which callers are members, and ends this member if a caller shows that it is not the one that they know.
pub(crate) struct Admission {
    pub(crate) replica: Arc<Replica>,
    pub(crate) peers: Peers,
    pub(crate) leadership: Arc<Leadership>,
    /// The members by `--initial-cluster`; they count until this member has a membership.
    pub(crate) initial_members: Vec<u64>,
    pub(crate) probation: Probation,
}

impl Admission {
    /// The id of the member that sent a call with these headers, if it may be served.
    pub(crate) fn admit(&self, headers: &HeaderMap) -> Result<u64, Refused> {
        let standing = |id| self.standing(id, headers);
        let caller = hello::check(&hello::of(headers), self.peers.identity(), self.peers.incarnations(), standing);
        let caller = caller.map_err(|refused| self.across_restore(refused, headers));
        if matches!(caller, Ok(_) | Err(Refused::NotMember(_))) {
            self.check_outgrown(headers, caller.is_ok());
        }
        // An emptied member that founded its cluster alone has founded it again, and knows none of those that joined.
        let caller = caller.map_err(|refused| match refused {
            Refused::NotMember(_) if self.is_lone_founder() => {
                let as_member =
                    hello::check(&hello::of(headers), self.peers.identity(), self.peers.incarnations(), |_| {
                        Standing::Member
                    });
                as_member.err().unwrap_or(refused)
            }
            other => other,
        });
        let admitted = caller.and_then(|member| {
            let (theirs, cluster) = (hello::version(headers), self.replica.cluster_version());
            // Below that version a member may be rolled back.
            let too_old = cluster >= version::OPERATIONS && theirs < cluster;
            if too_old { Err(Refused::TooOld { member, theirs, cluster }) } else { Ok(member) }
        });
        let admitted = admitted.and_then(|caller| self.check_lineage(caller, headers));
        admitted.inspect_err(|refused| {
            tracing::warn!(target: "raft", reason = %refused, "rejected a peer request");
            // A majority has recorded this directory, so the caller has another history, as after a restore.
            let is_recorded = self.peers.incarnations().of(self.replica.me) == Some(self.peers.identity().incarnation);
            if matches!(refused, Refused::WeAreReplaced { .. }) && (!is_recorded || self.is_lone_founder()) {
                self.replaced(&refused.to_string());
            }
        })
    }

    /// A restore with the old token keeps all ids, so a member that has survived it takes the restored ones for removed or
    /// replaced. Either ends its subject, so between a restored member and another it needs a quorum of the same origin.
    fn across_restore(&self, refused: Refused, headers: &HeaderMap) -> Refused {
        let theirs = hello::lineage(headers);
        let own = self.peers.lineage().lock().own.clone();
        match refused {
            Refused::Removed(caller) if own.has_other_origin(&theirs) => Refused::Diverged { caller, term: 0 },
            // Two restores of one backup have the same origin.
            Refused::Removed(caller) if theirs.is_restored() && self.leadership.live_leader().is_none() => {
                Refused::NotMember(caller)
            }
            Refused::WeAreReplaced { .. } if own.is_restored() && !self.has_lasting_quorum(headers) => {
                Refused::Survivor
            }
            other => other,
        }
    }

    /// Whether the caller leads a quorum without this member. For a lease, it still counts the process that ran here before.
    fn has_lasting_quorum(&self, headers: &HeaderMap) -> bool {
        leads_quorum(headers)
            && self.leadership.bulletin().uptime > self.replica.timing.lease() + self.replica.timing.election
    }

    /// Rejects a caller from another history. If that leads a majority of the present members, this member ends.
    fn check_lineage(&self, caller: u64, headers: &HeaderMap) -> Result<u64, Refused> {
        let (theirs, known) = (hello::lineage(headers), self.peers.lineage().lock());
        let Some(term) = known.own.conflict(known.applied, &theirs) else { return Ok(caller) };
        drop(known);
        if (if term == 0 { self.has_lasting_quorum(headers) } else { leads_quorum(headers) })
            && !self.is_outdated(headers)
        {
            self.replica.end_as_diverged(term);
        }
        Err(Refused::Diverged { caller, term })
    }

    /// Whether the caller's membership is older than this member's. Its majority, perhaps itself alone, then proves nothing.
    pub(crate) fn is_outdated(&self, headers: &HeaderMap) -> bool {
        hello::membership(headers).is_some_and(|theirs| Some(theirs) < self.replica.effective_log_id())
    }

    /// A copy from before the cluster grew leads itself, and may know none of the later members. It serves no client while they
    /// call, and ends when their leader does.
    fn check_outgrown(&self, headers: &HeaderMap, is_known: bool) {
        // openraft reports a membership a little after it has sent it.
        let position = self.replica.observed.position();
        let appended = position.membership_index.map(|index| (position.term, index));
        let own = self.replica.effective_log_id();
        if hello::membership(headers) <= own.max(appended) || !self.may_descend(own, headers) {
            return;
        }
        let as_member = |_| Standing::Member;
        let Ok(caller) = hello::check(&hello::of(headers), self.peers.identity(), self.peers.incarnations(), as_member)
        else {
            return;
        };
        if !self.replica.effective_membership().voter_ids().eq([self.replica.me]) {
            if !is_known {
                self.check_lineage(caller, headers).ok();
            }
            return;
        }
        self.probation.extend(self.replica.timing.election);
        // A member that does not lead may have a membership that was never committed.
        if leads_quorum(headers) {
            return self.replica.end(format!(
                "this member is its cluster's only voter, but member {} leads it with a newer membership: members must not \
                 start from old copies of their disks; {}",
                MemberId(caller),
                super::join::REPLACE_ADVICE
            ));
        }
        tracing::warn!(
            target: "raft",
            peer = %MemberId(caller),
            "a peer has a newer membership: is this data directory an old copy? Holding client requests"
        );
    }

    /// Whether the caller's cluster may have grown from this member's membership, whose log id is `own`. The cluster that
    /// `--force-new-cluster` has left behind has not, whatever has changed since.
    fn may_descend(&self, own: Option<(u64, u64)>, headers: &HeaderMap) -> bool {
        let since_term = own.filter(|(term, _)| *term > 0);
        since_term.is_none_or(|id| self.peers.lineage().lock().own.may_lead_to(id, &hello::lineage(headers)))
    }

    /// Whether its membership is still the first entry of a cluster of one. A restored one has a later index.
    fn is_lone_founder(&self) -> bool {
        self.replica.effective_log_id() == Some((0, 0)) && self.replica.tables.members.roster().seats.len() == 1
    }

    /// Whether `id` is in the applied, the committed or the effective membership.
    fn is_member(&self, id: u64) -> bool {
        let seated = self.replica.tables.members.is_seated(id);
        let metrics = self.replica.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.nodes().next().is_none() {
            return seated || self.initial_members.contains(&id);
        }
        seated
            || metrics.membership_config.get_node(&id).or(metrics.committed_membership_config.get_node(&id)).is_some()
    }

    /// Ends the member: the cluster knows another data directory under its id.
    fn replaced(&self, reason: &str) {
        let advice = format!("restore the disk, or {}", super::join::REPLACE_ADVICE);
        self.replica.end(format!("{reason}; {advice}"));
    }

    fn standing(&self, id: u64, headers: &HeaderMap) -> Standing {
        if self.replica.tables.members.is_removed(id) {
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
        let me = self.replica.me;
        let roster = self.replica.tables.members.roster();
        let alone = roster.seats.iter().filter(|(_, seat)| !seat.learner).map(|(id, _)| *id).eq([me])
            && self.replica.effective_log_id() <= roster.log_id;
        !alone
            && hello::membership(headers) > self.replica.effective_log_id()
            && self.leadership.live_leader().is_none_or(|leader| leader == id)
    }
}

/// Whether the caller says that it leads and hears a quorum. Only its surveys say that.
fn leads_quorum(headers: &HeaderMap) -> bool {
    callback::bulletin(headers).is_some_and(|it| it.leads)
}

/// A peer service that only members of this cluster reach.
#[derive(Clone)]
pub(crate) struct Admitting<S> {
    pub(crate) service: S,
    pub(crate) admission: Arc<Admission>,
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
        match self.admission.admit(request.headers()) {
            Ok(caller) => {
                if let Some(id) = hello::acknowledged(request.headers()) {
                    self.admission.replica.voting.check_acknowledged(id);
                }
                request.extensions_mut().insert(Caller(caller));
                Either::Left(self.service.call(request))
            }
            Err(refused) => Either::Right(ready(Ok(Status::from(refused).into_http()))),
        }
    }
}
