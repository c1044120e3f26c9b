//! Runs the user's faults one at a time, and records each with its effect.
//!
//! Guarantees: a fault starts only while every endpoint serves. Its `end` command runs whenever its `start` command has, even
//! if that failed. No further fault starts after a failure.

use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::command;
use super::faults::{Fault, Role};
use super::probes::Probes;
use super::run::Context;
use crate::history::{FaultStep, Figures};

/// The member that a fault's commands are given.
#[derive(Default)]
struct Target {
    /// Its endpoint's number, if it has one.
    members: Vec<u64>,
    variables: Vec<(&'static str, String)>,
    label: String,
}

/// Returns when the run's time or its one round is over, or when it is stopped. An error says why the run cannot go on.
pub(super) async fn all(context: &Context, probes: &Probes) -> Result<(), String> {
    let (faults, length) = (&context.settings.faults.0, context.settings.length_max());
    for (index, fault) in faults.iter().cycle().enumerate() {
        if index == faults.len() && context.settings.length.is_none() {
            return Ok(());
        }
        if context.now() + fault.after + fault.length > length {
            if index < faults.len() {
                context.doubt(format!("no time was left for the fault {:?}; raise --for, or omit it", fault.name));
            }
            break;
        }
        let prepared = context.stop.run_until_cancelled(prepare(context, probes, fault, index / faults.len())).await;
        let Some(target) = prepared else { break };
        let target = target.map_err(|why| format!("fault {:?} was not started: {why}", fault.name))?;
        let injected = inject(context, probes, index as u64 + 1, fault, target).await;
        injected.map_err(|why| format!("fault {:?}: {why}", fault.name))?;
    }
    context.stop.run_until_cancelled(sleep(length.saturating_sub(context.now()))).await;
    Ok(())
}

/// Waits until all endpoints serve, or the run is stopped. An error names those that do not serve in time.
pub(super) async fn recovery(context: &Context, probes: &Probes) -> Result<(), String> {
    let (since, limit) = (context.now(), context.settings.recovery_timeout);
    let recovered = timeout(limit, context.stop.run_until_cancelled(probes.until_all_serve())).await;
    recovered.map(drop).map_err(|_| format!("{} did not serve within {limit:?}", probes.not_serving(since).join(", ")))
}

async fn prepare(context: &Context, probes: &Probes, fault: &Fault, round: usize) -> Result<Target, String> {
    sleep(fault.after).await;
    recovery(context, probes).await?;
    match fault.target {
        Some(role) => find(context, role, round).await,
        None => Ok(Target::default()),
    }
}

/// The member that has the role now. Followers take turns by round.
async fn find(context: &Context, role: Role, round: usize) -> Result<Target, String> {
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

async fn inject(context: &Context, probes: &Probes, id: u64, fault: &Fault, target: Target) -> Result<(), String> {
    if context.stop.is_cancelled() {
        return Ok(());
    }
    let (recorder, log) = (&context.recorder, context.history.with_extension("faults.log"));
    let Target { members, variables, label } = target;
    recorder.fault(id, FaultStep::Planned { kind: fault.name.clone(), members: Vec::new(), figures: Figures::new() });
    recorder.fault(id, FaultStep::Applied { members, figures: Figures::new() });
    context.show(&format!("fault {:?} starts{label}", fault.name));
    probes.start_window();
    let started = command::run(&fault.start, &variables, fault.timeout, &log).await;
    match &started {
        Ok(()) => context.stop.run_until_cancelled(sleep(fault.length)).await.unwrap_or_default(),
        Err(error) => recorder.fault(id, FaultStep::Missed { why: format!("its start command {error}") }),
    }
    let witness = || {
        let (figures, was_noticed) = probes.window();
        if was_noticed || fault.may_go_unnoticed {
            recorder.fault(id, FaultStep::Witnessed { figures });
        }
    };
    if let Some(end) = &fault.end {
        let ended = command::run(end, &variables, fault.timeout, &log).await.inspect_err(|_| witness());
        ended
            .map_err(|why| format!("its end command {why}, so it may still be active{label}; see {}", log.display()))?;
    }
    recorder.fault(id, FaultStep::Healed { figures: Figures::new() });
    context.show(&format!("fault {:?} has ended", fault.name));
    started.map_err(|why| format!("its start command {why}; see {}", log.display()))?;
    let recovered = recovery(context, probes).await;
    witness();
    recovered
}
