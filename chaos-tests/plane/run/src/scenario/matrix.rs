//! Scenarios for three apiservers, each on its own store member, behind haproxy. Their steps are generated from [`Cell::all`].

use fairlead_plane_history::{Cell, Mode, Part, Verb, WIDGETS};
use fairlead_plane_workload::{Kind, Workload};

use super::build::{CONTROLLERS, informer, plan};
use crate::cluster::{BALANCER, Balancing};
use crate::{Fault, Layout, Plan, Step, Timing, Who};

/// How long after a fault work must go on, if the balancer leaves old connections alone.
const PLAIN_BOUND_MS: u64 = 30_000;
/// The bound with the manual's configuration.
const MANUAL_BOUND_MS: u64 = 10_000;
/// A fault outlasts the bound by this much, so that the bound can be missed.
const MARGIN_MS: u64 = 3_000;
/// Long enough for every Lease to expire.
const BALANCER_AWAY_MS: u64 = 18_000;

/// The requests by which the leading controller manager sees work, does it, and stays the leader. They have separate connections,
/// which the balancer spreads.
const AIMS: [(Verb, &str); 3] =
    [(Verb::Watch, "namespaces"), (Verb::Create, "serviceaccounts"), (Verb::Update, "leases")];

/// How the balancer of a scenario is configured, if it has one.
pub(crate) fn balancing(scenario: &str) -> Option<Balancing> {
    match scenario.split('-').next() {
        Some("matrix") => Some(Balancing::Plain),
        Some("haproxy") => Some(Balancing::Manual),
        _ => None,
    }
}

/// The components' own defaults.
pub(crate) fn default_timing() -> Timing {
    let (lease_duration_ms, renew_deadline_ms, node_grace_ms) = (15_000, 10_000, 50_000);
    Timing { lease_duration_ms, renew_deadline_ms, node_grace_ms, ..Timing::patient() }
}

/// The steps in one cluster, with enough calm before each for the guarantees that hold only without faults.
fn in_turn(steps: impl IntoIterator<Item = Step>, bound_ms: u64, catch_up_ms: u64, required: &[&str]) -> Plan {
    let layout = Layout { apiservers: 3, nodes: 2, timing: default_timing(), ..Layout::default() };
    let workloads = vec![
        Workload::new(Kind::Writer).period_ms(700).size(3),
        Workload::new(Kind::Probe).period_ms(1_500),
        informer().clients(3).period_ms(2_000),
    ];
    let pause_ms = |index| if index == 0 { 3_000 } else { catch_up_ms + 2_000 };
    let steps: Vec<Step> = steps.into_iter().enumerate().map(|(index, step)| step.after(pause_ms(index))).collect();
    let mut plan = plan(layout, workloads, steps, &[&["work-goes-on", "informer-converges"], required].concat());
    (plan.limits.detect_ms, plan.limits.catch_up_ms, plan.calm_ms) = (bound_ms, catch_up_ms, 3_000);
    plan
}

/// Three consecutive seeds aim each cell at each of the leader's connections.
fn steps(is_wanted: impl Fn(&Cell) -> bool, seed: u64, bound_ms: u64) -> impl Iterator<Item = Step> {
    let aims = AIMS.into_iter().cycle().skip((seed % AIMS.len() as u64) as usize);
    Cell::all().filter(is_wanted).zip(aims).map(move |(cell, (verb, resource))| {
        let on = match cell.part {
            Part::Member | Part::Apiserver => {
                Who::ServerOf { lease: CONTROLLERS.to_owned(), verb, resource: resource.to_owned() }
            }
            Part::Balancer => BALANCER.into(),
            Part::Webhook => "webhook".into(),
            _ => "store".into(),
        };
        let for_ms = if cell.part == Part::Balancer { BALANCER_AWAY_MS } else { bound_ms + MARGIN_MS };
        Step::new(Fault::Matrix(cell), on, for_ms)
    })
}

/// One part fails in every mode.
pub(super) fn row(part: Part, seed: u64) -> Plan {
    let required: &[&str] = match part {
        Part::Member | Part::Store => &["leaders-stay", "stale-cache-gives-way"],
        Part::Webhook => &["leaders-stay", "watch-outlasts-webhook"],
        _ => &["leaders-stay"],
    };
    // Clients that could only fail have backed off.
    let catch_up_ms = if matches!(part, Part::Member | Part::Apiserver) { 5_000 } else { 10_000 };
    let mut plan =
        in_turn(steps(|cell| cell.part == part, seed, PLAIN_BOUND_MS), PLAIN_BOUND_MS, catch_up_ms, required);
    if part == Part::Store {
        // The Leases outlast the outage, so that any change of leader is needless.
        plan.set_timing(Timing::patient());
    }
    plan
}

pub(super) fn bad_objects() -> Plan {
    let steps = ["namespaces", WIDGETS].map(|resource| Step::new(Fault::BadObject, resource, 2_000));
    in_turn(steps, PLAIN_BOUND_MS, 10_000, &["watch-passes-bad-object"])
}

/// The manual's promise covers any one member or apiserver that dies, hangs or is cut off.
pub(super) fn haproxy(seed: u64) -> Plan {
    let is_covered = |cell: &Cell| matches!(cell.part, Part::Member | Part::Apiserver) && cell.mode != Mode::OnlyErrors;
    in_turn(steps(is_covered, seed, MANUAL_BOUND_MS), MANUAL_BOUND_MS, 5_000, &[])
}

pub(super) fn haproxy_short(seed: u64) -> Plan {
    let mut plan = haproxy(seed);
    plan.waves[0][0].truncate(1);
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{PROFILES, find};

    #[test]
    fn three_seeds_of_the_profile_aim_every_cell_at_every_connection() {
        let scenarios = PROFILES.iter().find(|profile| profile.name == "matrix").unwrap().scenarios;
        let plain = scenarios.iter().filter(|name| balancing(name) == Some(Balancing::Plain));
        let plans: Vec<Plan> = plain.flat_map(|name| (1..=3).map(|seed| find(name).unwrap().plan(seed))).collect();
        for cell in Cell::all() {
            let steps = plans.iter().flat_map(Plan::steps).filter(|step| step.fault == Fault::Matrix(cell));
            let mut aims: Vec<&Who> = steps.map(|step| &step.on).collect();
            aims.dedup();
            let is_aimed = matches!(cell.part, Part::Member | Part::Apiserver);
            assert_eq!(aims.len(), if is_aimed { AIMS.len() } else { 1 }, "{cell}");
        }
    }
}
