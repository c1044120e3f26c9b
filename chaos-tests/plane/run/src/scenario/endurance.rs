//! The rounds of an endurance run, and the flags of its cluster.
//!
//! A restart hides a leak, and so does the end of a leader's term. So the first process of each kind is never stopped, and the
//! first candidates lose their Leases only once, in the warm-up.

use std::time::Duration;

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::nemesis::Role;
use fairlead_plane_workload::{Electing, Kind, Workload};

use super::build::{CONTROLLERS, SCHEDULERS, holder, partition};
use super::random;
use crate::{Fault, Plan, Step, Timing, Who, target};

/// The name of the endurance run, and of its rounds' scenario.
pub const ENDURANCE: &str = "endurance";

const FAULTS_FOR: Duration = Duration::from_secs(90);
/// The workloads act this much less often than in other scenarios, so that a run can share its machine.
const SLOWDOWN: u64 = 5;
/// The round, counted from 0, in which the leaders are deposed.
const DEPOSING_ROUND: u64 = 2;

/// Flags that make whatever expires or is compacted reach its steady size within the warm-up.
/// Each election of the store restarts the Events' leases, so they have to expire in the rest between two rounds.
pub(crate) fn retention_flags(kind: target::Kind, is_ours: bool) -> Vec<&'static str> {
    let (all, ours): (&[&str], &[&str]) = match kind {
        target::Kind::Apiserver => (&["--event-ttl=30s", "--etcd-compaction-interval=2m"], &["--journal-max-size=1"]),
        target::Kind::Node => (&[], &["--log-retention-age=5m"]),
        _ => (&[], &[]),
    };
    [all, if is_ours { ours } else { &[] }].concat()
}

/// Whether a process is the first of its kind, which no fault stops.
pub(crate) fn is_spared(process: &str) -> bool {
    process == "n1" || process.ends_with("-1")
}

/// Redirects a stop to a process that is not the first of its kind.
fn spare_the_first(step: &mut Step) {
    step.on = match (&mut step.fault, &step.on) {
        (Fault::Store(role, Spec::Kill), _) => match std::mem::replace(role, Role::Minority) {
            Role::Leader => "n2".into(),
            _ => "n3".into(),
        },
        (Fault::Kill | Fault::Terminate, Who::Named(name)) => Who::Named(name.replace("-1", "-2")),
        (Fault::Kill | Fault::Terminate, on) if *on == holder(CONTROLLERS) => "controllers-2".into(),
        (Fault::Kill | Fault::Terminate, _) => "scheduler-2".into(),
        _ => return,
    };
}

pub(crate) fn round(first_seed: u64, index: u64) -> Plan {
    let seed = first_seed.wrapping_add(index);
    let mut plan = Plan { scenario: ENDURANCE.to_owned(), seed, ..random::mix(seed, FAULTS_FOR) };
    plan.set_timing(Timing { node_grace_ms: Timing::default().node_grace_ms, ..Timing::patient() });
    // The store's own history cannot be cut into rounds.
    plan.layout.store_clients = false;
    plan.workloads.iter_mut().for_each(|workload| workload.period_ms *= SLOWDOWN);
    let electing =
        Electing { lease_seconds: 4, renew_deadline_ms: 3_000, retry_period_ms: 1_000, ..Electing::default() };
    let electors = Workload::new(Kind::Elector(Electing { term_ms: 10_000, ..electing }));
    plan.workloads.push(electors.clients(2).size(1).period_ms(1_000));
    plan.waves.iter_mut().flatten().flatten().for_each(spare_the_first);
    if index == DEPOSING_ROUND {
        let outlasting_ms = plan.layout.timing.lease_duration_ms + 15_000;
        let there_and_back = |lease| {
            let hand_back = Step::new(Fault::Terminate, holder(lease), 0).after(10_000).until_elected(lease);
            vec![partition(holder(lease), outlasting_ms), hand_back]
        };
        plan.waves.push([CONTROLLERS, SCHEDULERS].map(there_and_back).into());
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_process_but_the_first_of_its_kind_is_stopped() {
        let plans: Vec<Plan> = (DEPOSING_ROUND + 1..30).map(|index| round(1, index)).collect();
        Workload::check(&plans[0].workloads).unwrap();
        let stops = |step: &&Step| matches!(step.fault, Fault::Kill | Fault::Terminate | Fault::Store(_, Spec::Kill));
        let stopped: BTreeSet<&str> = (plans.iter().flat_map(Plan::steps).filter(stops))
            .map(|step| if let Who::Named(name) = &step.on { name } else { "a leader" })
            .collect();
        assert_eq!(stopped, ["apiserver-2", "controllers-2", "n2", "n3", "node-2", "node-3", "scheduler-2"].into());
    }
}
