//! Short ways to write plans.

use std::time::Duration;

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_history::{Limits, Verb};
use fairlead_plane_proxy::{Action, Failure, Rule};
use fairlead_plane_workload::{Electing, Informing, Kind, Workload};

use crate::{Fault, Layout, Plan, Step, Who};

/// The Leases of the elected components.
pub(crate) const CONTROLLERS: &str = "kube-controller-manager";
pub(super) const SCHEDULERS: &str = "kube-scheduler";

/// A plan with one track of steps. The scenario's name and the seed are filled in by the caller.
pub(crate) fn plan(layout: Layout, workloads: Vec<Workload>, steps: impl Into<Vec<Step>>, required: &[&str]) -> Plan {
    // A rollout takes several rounds of grace periods. Only a run that fails waits this long.
    let converge_ms = if layout.controllers > 0 { 120_000 } else { 30_000 };
    let limits = Limits { node_grace_ms: layout.timing.node_grace_ms, converge_ms, ..Limits::default() };
    Plan {
        scenario: String::new(),
        seed: 0,
        layout,
        workloads,
        warm_up_ms: 2_000,
        waves: vec![vec![steps.into()]],
        calm_ms: 1_000,
        limits,
        required: required.iter().map(|&id| id.to_owned()).collect(),
    }
}

/// One store member and apiservers, which release 469ad0c can run too.
pub(super) fn apiservers(count: usize) -> Layout {
    Layout { members: 1, apiservers: count, controllers: 0, schedulers: 0, nodes: 0, ..Layout::default() }
}

/// One store member, one apiserver, and these other components.
pub(crate) fn cluster(controllers: usize, schedulers: usize, nodes: usize) -> Layout {
    Layout { controllers, schedulers, nodes, ..apiservers(1) }
}

pub(super) fn workloads<const N: usize>(kinds: [Kind; N]) -> Vec<Workload> {
    kinds.map(Workload::new).into()
}

pub(crate) fn informer() -> Workload {
    Workload::new(Kind::Informer(Informing::default()))
}

/// Two each of writers, listers, watchers and probes, and three informers: a plain one, one that selects, one that restarts.
pub(crate) fn list_watch() -> Vec<Workload> {
    let pairs = [Kind::Writer, Kind::Lister, Kind::Watcher, Kind::Probe].map(|kind| Workload::new(kind).clients(2));
    let informers = [(false, false), (true, false), (false, true)];
    let informers = informers.map(|(selects, restarts)| Informing { selects, restarts, ..Informing::default() });
    pairs.into_iter().chain(informers.map(|informing| Workload::new(Kind::Informer(informing)))).collect()
}

/// Electors whose terms only faults end.
pub(super) fn steady_electors() -> Workload {
    Workload::new(Kind::Elector(Electing { endings: Vec::new(), ..Electing::default() }))
}

/// A ReplicaSet that is scaled so often that its controller and the scheduler always have writes to make.
pub(super) fn busy_replica_set() -> Workload {
    Workload::new(Kind::ReplicaSet).period_ms(700)
}

pub(super) fn proxy(rule: Rule, on: impl Into<Who>, for_ms: u64) -> Step {
    Step::new(Fault::Proxy(rule), on, for_ms)
}

pub(super) fn fail(failure: Failure) -> Rule {
    Rule::new(Action::Fail(failure))
}

pub(super) fn withhold(resource: &str) -> Rule {
    Rule::new(Action::WithholdEvents).resource(resource)
}

pub(super) fn delay(resource: &str, ms: u64) -> Rule {
    Rule::new(Action::DelayEvents(Duration::from_millis(ms))).resource(resource)
}

/// The writes that a leader makes as such.
pub(super) fn work(action: Action) -> Rule {
    Rule::new(action).writes().except_resource("leases").except_resource("events")
}

pub(super) fn partition(on: impl Into<Who>, for_ms: u64) -> Step {
    proxy(Rule::new(Action::Partition), on, for_ms)
}

pub(super) fn store(on: Role, spec: Spec, for_ms: u64) -> Step {
    let target = match on {
        Role::Leader => "store-leader",
        Role::Follower(_) => "store-follower",
        _ => "store",
    };
    Step::new(Fault::Store(on, spec), target, for_ms)
}

pub(super) fn holder(lease: &str) -> Who {
    Who::Holder(lease.to_owned())
}

/// The faults that cost a leader its Lease and work on any client.
pub(super) fn lease_faults() -> [Fault; 3] {
    [renewals(Action::Fail(Failure::Internal)), renewals(Action::Hang), Rule::new(Action::Partition)].map(Fault::Proxy)
}

/// Cuts each watch of a Lease at its next event. To the apiserver, a leader's looks like its death.
pub(super) fn cut_lease_watch(on: impl Into<Who>, for_ms: u64) -> Step {
    proxy(Rule::new(Action::CloseWatch).resource("leases").namespace("kube-system"), on, for_ms)
}

pub(super) fn renewals(action: Action) -> Rule {
    Rule::new(action).resource("leases").verbs(&[Verb::Update, Verb::Patch])
}

/// Holds back a write of the leader, deposes the leader by `means`, and delivers the write once another one leads.
pub(super) fn depose(lease: &str, means: Fault) -> Step {
    let deposing = Step::new(means, Who::Same, 300).until_elected(lease);
    proxy(work(Action::Hold), holder(lease), 0).once_effective().during([deposing])
}

/// Stops the leader cleanly while the responses to its writes are late.
pub(super) fn stop_cleanly(lease: &str) -> Step {
    let stopping = Step::new(Fault::Terminate, Who::Same, 0).until_elected(lease);
    proxy(work(Action::Delay(Duration::from_millis(800))), holder(lease), 0).once_effective().during([stopping])
}

/// Kills the leader after one of its writes took effect, before it gets the response.
pub(super) fn crash_after(write: Rule, lease: &str) -> Step {
    proxy(write.limit(1), holder(lease), 0).once_effective().during([Step::new(Fault::Kill, Who::Same, 0)])
}
