//! One change of the members, from the request until raft has it.
//!
//! Any member validates and proposes a change; only a promotion goes to the leader, which knows how far the learner is. If
//! another change comes first, this one is validated again against the result.

use std::time::{Duration, SystemTime};

use futures::future::{FutureExt, try_join};
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tonic::Status;

use super::peer::{PROMOTE_PATH, UPGRADE_PATH};
use super::rejection::{self, LEARNER_NOT_READY, OLD_CLUSTER};
use crate::base::simulated;
use crate::raft::{Handle, Trace};
use crate::rpc::Context;
use crate::rpc::status::{NOT_LEADER, STOPPED, TIMEOUT};
use crate::state::apply::{Answer, Proposal};
use crate::state::member::rules::{self, Request};
use crate::state::member::{self, Change, Roster, Step, version};

const POLL: Duration = Duration::from_millis(50);

/// Waits briefly for the cluster version that allows changes: a new cluster is about to raise it.
pub(in crate::rpc) async fn require_version(ctx: &Context) -> Result<(), Status> {
    let raised = async {
        while ctx.members.cluster_version() < version::OPERATIONS {
            sleep(POLL).await;
        }
    };
    let patience = (2 * ctx.limits.election_timeout).max(Duration::from_secs(2));
    timeout(patience, raised).await.map_err(|_| OLD_CLUSTER.into())
}

/// Makes the change, and returns the id of the member that it concerns.
pub(super) async fn make(ctx: &Context, request: &Request) -> Result<u64, Status> {
    let node = &ctx.node;
    let me = node.status().member;
    let made = async {
        if *request != Request::Remove(me) {
            let began = Instant::now();
            let step = decide(ctx, node, request).await?;
            settle(ctx, node, &step, began).await;
            return Ok(step.member);
        }
        let rejected = async {
            decide(ctx, node, request).await?;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = node.poll_removed() => Ok(me),
            rejected = rejected => rejected,
        }
    };
    let made = ctx.shutdown.run_until_cancelled(timeout(ctx.limits.request_timeout(), made)).await;
    made.ok_or(STOPPED)?.map_err(|_| TIMEOUT)?
}

/// Returns the step that this member has applied as accepted.
async fn decide(ctx: &Context, node: &Handle, request: &Request) -> Result<Step, Status> {
    loop {
        let probes = node.strict_reconfig_check() && matches!(request, Request::Add(_) | Request::Remove(_));
        let strict = |members: &[_], links: &rules::Links| match node.strict_reconfig_check() {
            true => rules::keeps_quorum(request, members, links),
            false => Ok(()),
        };
        let probed = async {
            let links = if probes { node.links().await } else { rules::Links::new() };
            // Before the barrier too: without a quorum, this is a better response than a timeout.
            strict(&ctx.members.list(), &links)?;
            let caught_up = match request {
                Request::Promote(id) => node.has_caught_up(*id).await,
                _ => false,
            };
            Ok::<_, Status>((links, caught_up))
        };
        // At the same time, since far members need most of etcdctl's five seconds for the change itself.
        let ((links, caught_up), barrier) = try_join(probed, ctx.consensus.read_barrier().map(Ok)).await?;
        barrier?;
        let roster = idle_roster(ctx).await;
        let members = ctx.members.list();
        strict(&members, &links)?;
        let seat = rules::seat_after(request, &members, ctx.config.cluster.learners_max)?;
        let member = match request {
            Request::Add(seat) => unused_id(&seat.peer_urls, &roster),
            Request::Promote(id) => require_ready(ctx, node, *id, caught_up)?,
            Request::Update(id, _) => *id,
            Request::Remove(id) => upgrade_without(ctx, node, *id).await,
        };
        require_version(ctx).await?;
        let step = roster.step(member, seat);
        let reply = ctx.submit(Proposal::Cluster(Change::step(step.clone())), &Trace::default()).await?;
        if reply.answer == Answer::Cluster(member::Answer::Accepted) {
            return Ok(step);
        }
    }
}

/// The roster, once no step is pending.
async fn idle_roster(ctx: &Context) -> Roster {
    let mut roster = ctx.members.watch_roster();
    let idle = roster.wait_for(|roster| roster.pending.is_none()).await;
    idle.expect("the table holds the sender").clone()
}

/// Waits until raft has the step. Its commit may need a member that has not started, so that wait is short or none.
async fn settle(ctx: &Context, node: &Handle, step: &Step, began: Instant) {
    node.wait_appended(step).await;
    let mut roster = ctx.members.watch_roster();
    let is_new = !roster.borrow().seats.contains_key(&step.member);
    if !(is_new && step.seat.as_ref().is_some_and(|seat| !seat.learner)) {
        // Between far members, the change has by now used most of the client's time.
        let election = ctx.limits.election_timeout;
        let until = (Instant::now() + election).min(began + 4 * election);
        timeout_at(until, roster.wait_for(|roster| !roster.awaits(step))).await.ok();
    }
}

/// etcd's id for an added member, from its URLs and the time. A later second is taken if that id was ever used.
fn unused_id(peer_urls: &[String], roster: &Roster) -> u64 {
    let now = if simulated::here() { 0 } else { SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() };
    let mut ids = (now..).map(|second| member::member_id(peer_urls, &second.to_string()));
    let unused = ids.find(|id| *id != 0 && !roster.seats.contains_key(id) && !roster.removed.contains(id));
    unused.expect("few ids are used")
}

fn require_ready(ctx: &Context, node: &Handle, learner: u64, caught_up: bool) -> Result<u64, Status> {
    let started = ctx.members.get(learner).is_some_and(|member| !member.name.is_empty());
    let status = node.status();
    if status.leader != Some(status.member) {
        return Err(NOT_LEADER.into());
    }
    if started && caught_up { Ok(learner) } else { Err(LEARNER_NOT_READY.into()) }
}

/// A member that is down keeps the cluster version from being raised, and so would keep itself from being removed. The
/// leader raises it without that member. Returns `member`.
async fn upgrade_without(ctx: &Context, node: &Handle, member: u64) -> u64 {
    let status = node.status();
    match status.leader.filter(|_| ctx.consensus.cluster_version() < version::OPERATIONS) {
        Some(leader) if leader == status.member => node.upgrade_without(member).await,
        Some(leader) => {
            let path = format!("{UPGRADE_PATH}/{member}");
            // Whether it has worked shows in the cluster version.
            node.post_to_peer(leader, &path, Vec::new(), ctx.limits.request_timeout()).await.ok();
        }
        None => {}
    }
    member
}

/// Promotes a learner, here or at the leader.
pub(super) async fn promote(ctx: &Context, learner: u64) -> Result<(), Status> {
    let node = &ctx.node;
    let mut leaders = ctx.consensus.watch_leader();
    let budget = ctx.limits.request_timeout();
    let promoted = async {
        require_version(ctx).await?;
        loop {
            let leader = *leaders.wait_for(Option::is_some).await.map_err(|_| STOPPED)?;
            let promoted = match leader.filter(|leader| leader.0 != node.status().member) {
                None => promote_as_leader(ctx, learner).await,
                Some(leader) => {
                    let path = format!("{PROMOTE_PATH}/{learner}");
                    let response = node.post_to_peer(leader.0, &path, Vec::new(), budget).await;
                    response.map(drop).map_err(|text| rejection::of_promotion(&text).into())
                }
            };
            match promoted {
                Ok(()) if ctx.members.list().iter().any(|it| it.id == learner && !it.is_learner) => return Ok(()),
                // So that the response lists it as a voter.
                Ok(()) => return Ok(ctx.consensus.read_barrier().await?),
                Err(status) if status.message() == NOT_LEADER.text => sleep(POLL).await,
                Err(status) => return Err(status),
            }
        }
    };
    timeout(budget, promoted).await.map_err(|_| TIMEOUT)?
}

pub(super) async fn promote_as_leader(ctx: &Context, learner: u64) -> Result<(), Status> {
    let promoted = make(ctx, &Request::Promote(learner)).await;
    let server = &ctx.metrics.server;
    match &promoted {
        Ok(_) => server.learner_promote_successes.inc(),
        Err(status) if status.message() == NOT_LEADER.text => {}
        Err(status) => server.learner_promote_failures.with_label_values(&[status.message()]).inc(),
    }
    promoted.map(drop)
}
