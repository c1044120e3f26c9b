//! Follows the Status of each endpoint: shows new leaders, stops a run that nears the quota, and finds the targets of faults.

use std::sync::Arc;

use fairlead_etcd_client::pb;
use futures::future::join_all;
use tokio::time::sleep;

use super::preflight::lacks_space;
use super::run::Context;
use super::{Probes, Role, Subject as _, Target};
use crate::history::MemberStep;

pub(super) async fn poll(context: Arc<Context>, probes: Arc<Probes>, index: usize) {
    let endpoint = &context.endpoints[index];
    if endpoint.version.is_none() {
        return context.show(&format!("{}: this user may not call Status, so no leader is shown", endpoint.seat.url));
    }
    let mut recorded = None;
    loop {
        if let Ok(status) = endpoint.client.status().await {
            let (header, term) = (status.header.unwrap_or_default(), status.raft_term);
            context.scope.note_member(endpoint.seat.member, header.member_id);
            // Once a second, and for each new term.
            let current = Some((context.now().as_secs(), term));
            if std::mem::replace(&mut recorded, current) != current {
                let step = MemberStep::Status { applied: status.raft_applied_index, revision: header.revision, term };
                context.recorder.member(endpoint.seat.member, step);
            }
            note_leader(&context, &probes, &header, &status);
            let lack = lacks_space(&status, context.scope.removal_bytes());
            if let Some(why) = lack.filter(|_| !context.stop.is_cancelled()) {
                context.doubt(format!("the run stopped early: {} {why}", endpoint.seat.url));
                context.stop.cancel();
            }
        }
        sleep(probes.interval).await;
    }
}

fn note_leader(context: &Context, probes: &Probes, header: &pb::ResponseHeader, status: &pb::StatusResponse) {
    let term = status.raft_term;
    if status.leader == 0 || !probes.note_term(header.cluster_id, term) {
        return;
    }
    let seat = context.endpoint_of(status.leader).map(|endpoint| &endpoint.seat);
    if let Some(seat) = seat {
        context.recorder.member(seat.member, MemberStep::Leader { term });
    }
    let leader = seat.map_or(format!("member {:x}", status.leader), |seat| seat.url.clone());
    context.show(&format!("the leader is {leader} in term {term}"));
}

/// The member that has the role now. Followers take turns by round.
pub(super) async fn find(context: &Context, role: Role, round: usize) -> Result<Target, String> {
    let statuses: Vec<_> = context.endpoints.iter().map(|endpoint| endpoint.client.status()).collect();
    let statuses = join_all(statuses).await;
    let newest = statuses.into_iter().flatten().filter(|it| it.leader != 0).max_by_key(|it| it.raft_term);
    let leader = newest.ok_or("no endpoint reports a leader")?.leader;
    let listed = context.endpoints[0].client.member_list(false).await;
    let mut members = listed.map_err(|error| format!("cannot list the members: {error}"))?.members;
    members.retain(|member| !member.is_learner && (member.id == leader) == (role == Role::Leader));
    let member = members.get(round % members.len().max(1)).ok_or("no member has the role of its `target`")?;
    // The advertised URL is the member's own, whereas an endpoint may be a load balancer.
    let url = member.client_ur_ls.first().cloned().unwrap_or_default();
    let host = url.parse::<http::Uri>().ok().and_then(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned()));
    let mut variables =
        vec![("CHAOS_NAME", member.name.clone()), ("CHAOS_ID", format!("{:x}", member.id)), ("CHAOS_URL", url)];
    variables.extend(host.map(|host| ("CHAOS_HOST", host)));
    let members = Vec::from_iter(context.endpoint_of(member.id).map(|endpoint| endpoint.seat.member));
    Ok(Target { members, variables, label: format!(" on {:?}", member.name) })
}
