//! Scenarios for leader election: of the controller manager, the scheduler, and the client library's elector.

use std::time::Duration;

use fairlead_plane_history::Verb;
use fairlead_plane_proxy::{Action, Rule};
use fairlead_plane_workload::{Electing, Kind, Workload};

use super::build::{
    CONTROLLERS, SCHEDULERS, apiservers, busy_replica_set, cluster, cut_lease_watch, delay, depose, holder,
    lease_faults, plan, proxy, renewals, steady_electors, stop_cleanly, work,
};
use crate::{Fault, Layout, Plan, Step, Who};

/// Time for a deposed leader to stand again, and for the new one to start its work.
const BETWEEN_MS: u64 = 1_500;

fn rounds(lease: &str, means: impl IntoIterator<Item = Fault>) -> Vec<Step> {
    let round = |means| if means == Fault::Terminate { stop_cleanly(lease) } else { depose(lease, means) };
    means.into_iter().map(|means| round(means).after(BETWEEN_MS)).collect()
}

/// Deposes the controller manager and the scheduler in turn by each of `means`.
fn components(means: &[Fault]) -> Plan {
    let in_turn = means.iter().flat_map(|means| [CONTROLLERS, SCHEDULERS].map(|lease| rounds(lease, [means.clone()])));
    let mut plan =
        plan(cluster(2, 2, 1), vec![busy_replica_set()], in_turn.flatten().collect::<Vec<_>>(), &["no-deposed-writes"]);
    plan.limits.min_elections = 2 * means.len() as u64;
    plan
}

pub(super) fn paused_leader() -> Plan {
    components(&[Fault::Pause])
}

pub(super) fn crashed_leader() -> Plan {
    components(&[Fault::Kill])
}

pub(super) fn clean_stop() -> Plan {
    components(&[Fault::Terminate, Fault::Terminate])
}

/// With the components' default times, so that no Lease expires meanwhile.
fn with_default_lease(steps: Vec<Step>, required: &[&str]) -> Plan {
    let mut plan = plan(cluster(2, 2, 1), vec![busy_replica_set()], steps, required);
    let timing = &mut plan.layout.timing;
    (timing.lease_duration_ms, timing.renew_deadline_ms, timing.retry_period_ms) = (15_000, 10_000, 2_000);
    plan
}

pub(super) fn prompt_takeover() -> Plan {
    let ends = |(lease, all): (&str, &str)| {
        let end = |means| Step::new(means, holder(lease), 0).until_elected(lease);
        // Last with no standby, and a restart as early as the launcher's.
        [end(Fault::Kill), end(Fault::Terminate), Step::new(Fault::Kill, all, 100)].map(|step| step.after(BETWEEN_MS))
    };
    let steps = [(CONTROLLERS, "controllers-*"), (SCHEDULERS, "scheduler-*")].into_iter().flat_map(ends);
    let mut plan = with_default_lease(steps.collect(), &["prompt-takeover"]);
    // At the default period, a candidate that only polls would meet the bounds with their slack.
    plan.layout.timing.retry_period_ms = 6_000;
    (plan.limits.min_elections, plan.calm_ms) = (6, 5_000);
    plan
}

pub(super) fn false_death() -> Plan {
    let cuts = [CONTROLLERS, SCHEDULERS].map(|lease| cut_lease_watch(holder(lease), 3_000).once_effective());
    // Then the leader cannot contradict the mark, and goes on writing. One write is held back until it has been replaced.
    let deposals = [CONTROLLERS, SCHEDULERS].map(|lease| {
        let silenced = proxy(renewals(Action::Hang), Who::Same, 1_500).until_elected(lease);
        let cut = cut_lease_watch(Who::Same, 0).once_effective().during([silenced]);
        proxy(work(Action::Hold).limit(1), holder(lease), 0).once_effective().during([cut]).after(BETWEEN_MS)
    });
    let mut plan = with_default_lease([cuts, deposals].concat(), &["live-leader-stays", "no-deposed-writes"]);
    plan.limits.min_elections = 2;
    plan
}

pub(super) fn unfenced_apiserver() -> Plan {
    let steps = [CONTROLLERS, SCHEDULERS].map(|lease| {
        let silenced = proxy(renewals(Action::Hang), Who::Same, 4_000);
        let cut = cut_lease_watch(Who::Same, 0).once_effective().during([silenced]).after(500);
        proxy(work(Action::Delay(Duration::ZERO)).unfenced(), holder(lease), 0).once_effective().during([cut])
    });
    with_default_lease(steps.into(), &["no-deposed-writes"])
}

pub(super) fn lease_update_fails() -> Plan {
    let [errors, hangs, _] = lease_faults();
    let mut plan = components(&[errors.clone(), hangs]);
    plan.workloads.push(steady_electors());
    // First with no write held back, so that a leader that does not stop is seen writing long after its deadline.
    let mut steps = vec![Step::new(errors, holder("election-1"), 7_000)];
    steps.extend(rounds("election-1", lease_faults()));
    plan.beside(steps);
    plan.required.push("leader-stops-in-time".to_owned());
    plan
}

pub(super) fn uneven_lease_durations() -> Plan {
    // The second round pauses the candidate with the long Lease for longer than the other's own duration, but not its own.
    let mut steps = rounds(CONTROLLERS, [Fault::Pause]);
    steps.push(Step::new(Fault::Pause, "controllers-2", 6_000).after(BETWEEN_MS));
    steps.extend(rounds(CONTROLLERS, [Fault::Kill]));
    let mut plan = plan(cluster(2, 1, 1), vec![busy_replica_set()], steps, &["no-deposed-writes"]);
    plan.layout.timing.lease_step_ms = 6_000;
    plan
}

pub(super) fn clock_jumps() -> Plan {
    let jump = |seconds| Step::new(Fault::ClockJump(seconds), holder(SCHEDULERS), 5_000).once_effective();
    let steps = [jump(-3_600), jump(3_600).during([depose(SCHEDULERS, Fault::Pause)])];
    plan(
        Layout { scheduler_clocks: true, ..cluster(1, 2, 1) },
        vec![busy_replica_set()],
        steps,
        &["no-deposed-writes", "handover-time"],
    )
}

pub(super) fn new_leader_stale_cache() -> Plan {
    let late_pods = Rule::new(Action::Delay(Duration::from_secs(3))).resource("pods").verbs(&[Verb::List, Verb::Watch]);
    let steps = [
        proxy(delay("pods", 3_000), "controllers-2", 7_000).during([stop_cleanly(CONTROLLERS).after(2_000)]),
        Step::new(Fault::StaleCache(2_000), "controllers-1", 5_000).during([stop_cleanly(CONTROLLERS)]),
        // The new leader has its ReplicaSets long before their pods.
        proxy(late_pods, "controllers-*", 0)
            .during([Step::new(Fault::Terminate, holder(CONTROLLERS), 4_000).until_elected(CONTROLLERS)]),
    ];
    // The second set never changes, so any pod that a new leader adds to it is one too many.
    let sets = vec![busy_replica_set(), Workload::new(Kind::ReplicaSet).period_ms(600_000)];
    plan(cluster(2, 1, 1), sets, steps, &["replica-set-bounded"])
}

pub(super) fn elector_endings() -> Plan {
    let electors = Workload::new(Kind::Elector(Electing::default()));
    let steps = [Step::new(Fault::Kill, "apiserver-1", 1_000).after(5_000)];
    let mut plan =
        plan(apiservers(2), vec![electors; 2], steps, &["no-deposed-writes", "leader-stops-in-time", "handover-time"]);
    plan.calm_ms = 8_000;
    plan.limits.min_elections = 4;
    plan
}

/// 200 elections by faults, each with a write of the deposed leader in flight, beside electors that pause and crash themselves.
pub(super) fn two_hundred_elections() -> Plan {
    const GROUPS: usize = 5;
    const PER_COMPONENT: usize = 15;
    const PER_GROUP: usize = 34;
    let all_means = [Fault::Pause, Fault::Kill, Fault::Terminate].into_iter().chain(lease_faults());
    let mut plan = components(&all_means.cycle().take(PER_COMPONENT).collect::<Vec<_>>());
    plan.layout.apiservers = 2;
    for group in 1..=GROUPS {
        plan.workloads.push(steady_electors().period_ms(250).size(1));
        plan.beside(rounds(&format!("election-{group}"), lease_faults().into_iter().cycle().take(PER_GROUP)));
    }
    plan.workloads.push(Workload::new(Kind::Elector(Electing::default())).period_ms(250).size(1));
    plan.limits.min_elections = (2 * PER_COMPONENT + GROUPS * PER_GROUP) as u64;
    plan.required.extend(["leader-stops-in-time", "handover-time"].map(String::from));
    plan
}
