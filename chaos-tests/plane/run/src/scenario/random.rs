//! The seeded nemesis: a track of random faults for each layer, so that faults of different layers overlap.
//!
//! A track has one fault at a time. So the store keeps its quorum, and one apiserver and most nodes stay up.

use std::time::Duration;

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::model::random::Random;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::Verb;
use fairlead_plane_proxy::{Action, Failure, Rule};
use fairlead_plane_workload::{Informing, Kind, Watched, Workload};

use super::build::{
    CONTROLLERS, SCHEDULERS, apiservers, cut_lease_watch, delay, fail, holder, lease_faults, list_watch, partition,
    plan, proxy, renewals, store, withhold, work, workloads,
};
use crate::{Fault, Layout, Plan, Step};

/// Durations around the election timeout, the renew deadline and the lease duration.
const DURATIONS_MS: [u64; 5] = [600, 1_500, 2_700, 4_500, 6_000];
/// Faults come in waves. After each the cluster is left alone for longer than informers may take to catch up.
const WAVE_MS: u64 = 20_000;

type Draw = fn(&mut Random, u64) -> Step;

fn pick<T: Clone>(random: &mut Random, choices: &[T]) -> T {
    choices[random.below(choices.len() as u64) as usize].clone()
}

fn store_fault(random: &mut Random, for_ms: u64) -> Step {
    let specs = [Spec::Kill, Spec::Pause, Spec::Partition, Spec::Deaf, Spec::Delay { ms: 100, jitter_ms: 100 }];
    match random.below(6) {
        0 => store(Role::All, Spec::Compact { every_ms: 500 }, for_ms),
        _ => store(pick(random, &[Role::Leader, Role::Follower(0)]), pick(random, &specs), for_ms),
    }
}

fn apiserver_fault(random: &mut Random, for_ms: u64) -> Step {
    let fault = pick(random, &[Fault::Kill, Fault::Terminate, Fault::Pause, Fault::FreezeCache, Fault::FreezeCache]);
    Step::new(fault, pick(random, &["apiserver-1", "apiserver-2"]), for_ms)
}

fn client_fault(random: &mut Random, for_ms: u64) -> Step {
    let faults = [
        Fault::Proxy(withhold("configmaps")),
        Fault::ProxyLosing(withhold("configmaps")),
        Fault::Proxy(delay("configmaps", 1_000)),
        Fault::Proxy(Rule::new(Action::CloseWatch).limit(3)),
        Fault::Proxy(Rule::new(Action::HalfOpenWatch)),
        Fault::Proxy(Rule::new(Action::CorruptEvents).limit(2)),
        Fault::Proxy(Rule::new(Action::ErrorEvent(Failure::Gone)).limit(2)),
        Fault::Proxy(Rule::new(Action::Partition)),
    ];
    match random.below(4) {
        0 => {
            let lost = pick(random, &[Action::TimeoutAfterEffect, Action::ResetAfterEffect]);
            proxy(Rule::new(lost).writes().every(3), "writer-*", for_ms)
        }
        _ => Step::new(pick(random, &faults), "informer-*", for_ms),
    }
}

fn leader_fault(random: &mut Random, for_ms: u64) -> Step {
    let lease = pick(random, &[CONTROLLERS, SCHEDULERS]);
    let all = if lease == CONTROLLERS { "controllers-*" } else { "scheduler-*" };
    let writes = |rule: Rule| rule.writes().except_resource("leases").every(2);
    let rules = [
        withhold("pods"),
        delay("pods", 2_000),
        writes(Rule::new(Action::TimeoutAfterEffect)),
        writes(fail(Failure::Unavailable)),
        fail(Failure::TooManyRequests { retry_after_seconds: 1 }).verbs(&[Verb::Get, Verb::Create]).every(2),
    ];
    match random.below(3) {
        0 => Step::new(pick(random, &[Fault::Kill, Fault::Terminate, Fault::Pause]), holder(lease), for_ms),
        1 => Step::new(pick(random, &lease_faults()), all, for_ms),
        _ => proxy(pick(random, &rules), all, for_ms),
    }
}

/// The same, but the first candidate of each kind is never stopped.
fn leader_fault_sparing_the_first(random: &mut Random, for_ms: u64) -> Step {
    let step = leader_fault(random, for_ms);
    let second = if step.on == holder(CONTROLLERS) { "controllers-2" } else { "scheduler-2" };
    if matches!(step.fault, Fault::Kill | Fault::Terminate) { Step { on: second.into(), ..step } } else { step }
}

/// Cuts the watches that leaders hold open. Mostly renewals are slow too, so that a standby replaces a live leader; and
/// often some of its writes arrive only afterwards.
fn false_death(random: &mut Random) -> Step {
    let all = pick(random, &["controllers-*", "scheduler-*"]);
    let cut = cut_lease_watch(all, random.between(1_000, 2_000)).once_effective();
    let slow = renewals(Action::Delay(Duration::from_millis(random.between(300, 900))));
    let deposal = proxy(slow, all, 0).during([cut.clone()]);
    let held = proxy(work(Action::Hold).limit(2), all, 0).once_effective().during([deposal.clone()]);
    pick(random, &[cut, deposal, held.clone(), held]).after(random.between(0, 1_000))
}

/// Adds a track to each wave in which live controller managers and schedulers seem dead, at times that the seed picks.
pub fn add_false_deaths(plan: &mut Plan) {
    let mut random = Random::new(!plan.seed);
    for wave in &mut plan.waves {
        wave.push((0..3).map(|_| false_death(&mut random)).collect());
    }
}

fn node_fault(random: &mut Random, for_ms: u64) -> Step {
    let node = pick(random, &["node-1", "node-2", "node-3"]);
    match random.below(6) {
        0 => partition(node, 2 * for_ms),
        _ => Step::new(pick(random, &[Fault::Kill, Fault::Terminate, Fault::Pause, Fault::HangRuntime]), node, for_ms),
    }
}

fn track(random: &mut Random, draw: Draw) -> Vec<Step> {
    let (mut steps, mut time) = (Vec::new(), 0);
    while time < WAVE_MS - 5_000 {
        let for_ms = pick(random, &DURATIONS_MS);
        let step = draw(random, for_ms).after(random.between(1_000, 5_000));
        time += step.after_ms + step.for_ms;
        steps.push(step);
    }
    steps
}

fn with_waves(mut plan: Plan, seed: u64, layers: &[Draw], length: Duration) -> Plan {
    let (mut random, calm_ms) = (Random::new(seed), plan.limits.catch_up_ms + 3_000);
    let waves = (length.as_millis() as u64 / (WAVE_MS + calm_ms)).max(1);
    plan.waves = (0..waves).map(|_| layers.iter().map(|draw| track(&mut random, *draw)).collect()).collect();
    plan.calm_ms = calm_ms;
    plan
}

pub(super) fn list_watch_mix(seed: u64) -> Plan {
    let layout = Layout { members: 3, store_clients: true, ..apiservers(2) };
    let plan = plan(
        layout,
        list_watch(),
        [],
        &["consistent-reads", "watch-complete", "informer-converges", "informer-deletes"],
    );
    with_waves(plan, seed, &[store_fault, apiserver_fault, client_fault], Duration::from_secs(30))
}

pub(super) fn mix(seed: u64, length: Duration) -> Plan {
    let mut all = list_watch();
    all.extend(workloads([Kind::ReplicaSet, Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::Job]));
    all.extend(workloads([Kind::CronJob, Kind::Garbage, Kind::Namespace]));
    all.push(Workload::new(Kind::Informer(Informing { resource: Watched::Pods, ..Informing::default() })));
    let layout = Layout { store_clients: true, ..Layout::default() };
    let required = [
        "watch-complete",
        "informer-converges",
        "workloads-converge",
        "replica-set-bounded",
        "no-deposed-writes",
        "nodes-not-overcommitted",
    ];
    let (mut plan, mut leader_fault): (_, Draw) = (plan(layout, all, [], &required), leader_fault);
    // Memory growth shows only in a process that lives long, so one of each kind does.
    if length >= Duration::from_millis(plan.limits.memory_window_ms + 2 * WAVE_MS) {
        (plan.layout.apiservers, plan.layout.nodes, leader_fault) = (3, 4, leader_fault_sparing_the_first);
        plan.required.push("memory-is-flat".to_owned());
    }
    with_waves(plan, seed, &[store_fault, apiserver_fault, client_fault, leader_fault, node_fault], length)
}
