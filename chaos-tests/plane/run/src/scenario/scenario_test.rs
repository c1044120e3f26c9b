//! The tables are consistent, and plans are valid data.

use std::collections::BTreeSet;

use fairlead_chaos_tests::scenario as store;
use fairlead_chaos_tests::scenario::ALIASES;
use fairlead_plane_workload::{Workload, client_names};

use super::*;
use crate::cluster::matches;
use crate::{Fault, Who};

fn plans() -> impl Iterator<Item = Plan> {
    ALL.iter().map(|scenario| scenario.plan(7))
}

#[test]
fn the_catalogue_the_rules_and_the_profiles_have_scenarios() {
    let catalogue = (30..=55).map(|number| format!("s-{number}"));
    let others = (1..=9).map(|number| format!("rule-{number}")).chain((1..=3).map(|number| format!("P-{number}")));
    for name in catalogue
        .chain(others)
        .chain(PROFILES.iter().flat_map(|profile| profile.scenarios).map(|&name| name.to_owned()))
    {
        assert!(find(&name).is_some(), "{name}");
    }
}

#[test]
fn no_name_is_used_twice_in_either_suite() {
    let mut names: Vec<&str> = ALL.iter().flat_map(Scenario::names).collect();
    names.extend(PROFILES.iter().map(|profile| profile.name).chain(ALIASES.iter().map(|(name, _)| *name)));
    names.extend(store::ALL.iter().map(|scenario| scenario.name).chain(store::PROFILES.iter().map(|it| it.name)));
    let mut seen = BTreeSet::new();
    assert_eq!(names.into_iter().find(|name| !seen.insert(name.to_lowercase())), None);
    let named: Vec<&str> = ALIASES.iter().map(|(_, id)| *id).collect();
    assert_eq!(named, store::ALL.iter().map(|it| it.name).filter(|name| name.starts_with("S-")).collect::<Vec<_>>());
}

#[test]
fn plans_survive_json_and_name_what_exists() {
    let guarantees = fairlead_plane_check::guarantees();
    for plan in plans() {
        assert_eq!(serde_json::from_value::<Plan>(serde_json::to_value(&plan).unwrap()).unwrap(), plan);
        plan.layout.validate().unwrap();
        Workload::check(&plan.workloads).unwrap();
        for required in &plan.required {
            assert!(guarantees.iter().any(|it| it.id == *required || it.name == *required), "{required}");
        }
        let mut names = client_names(&plan.workloads);
        names.push("operator".to_owned());
        names.extend(
            plan.layout.kinds().flat_map(|(kind, count)| (1..=count).map(move |n| format!("{}-{n}", kind.prefix()))),
        );
        for step in plan.steps() {
            let is_label = matches!(
                step.fault,
                Fault::Store(..)
                    | Fault::Restore(_)
                    | Fault::FlipOwner
                    | Fault::Matrix(_)
                    | Fault::BadObject
                    | Fault::StalledWatchers(_)
                    | Fault::Overload { .. }
            );
            if let Who::Named(pattern) = &step.on {
                assert!(is_label || names.iter().any(|name| matches(pattern, name)), "{}: {pattern}", plan.scenario);
            }
        }
    }
}

#[test]
fn the_seed_decides_the_random_faults() {
    let waves = |seed| find("plane-mixed").unwrap().plan(seed).waves;
    assert_eq!(waves(1), waves(1));
    assert_ne!(waves(1), waves(2));
    assert!(long_round(1, Duration::from_secs(360)).steps().len() > 100);
}

#[test]
fn a_long_round_spares_one_process_of_each_kind() {
    let plan = long_round(1, Duration::from_secs(360));
    assert!(plan.required.iter().any(|name| name == "memory-is-flat"));
    let stopped = plan.steps().into_iter().filter(|step| matches!(step.fault, Fault::Kill | Fault::Terminate));
    let stopped: BTreeSet<&str> =
        stopped.map(|step| if let Who::Named(name) = &step.on { name } else { "a leader" }).collect();
    assert!(stopped.contains("apiserver-1"));
    assert!(
        ["apiserver-3", "controllers-1", "scheduler-1", "node-4", "a leader"].iter().all(|it| !stopped.contains(it))
    );
}
