//! Scenarios by name: historical bugs as plans, and the random mix; profiles, which are lists of them.
//!
//! A name is the catalogue's id, such as `S-08`, or one of ours. Every store scenario of the catalogue is in [`ALL`]: either
//! as a plan or with the reason why it is none here.

mod aliases;
mod archive;
pub(crate) mod build;
mod expected;
mod firewall;
mod incidents;
mod neighbours;
mod operations;
mod profile;
mod table;
mod uneven;

use std::path::Path;

pub use aliases::ALIASES;
pub use build::Setting;
pub use expected::{Expectation, Expected};
pub use profile::{PROFILES, Profile};
pub use table::ALL;

use crate::fault::Spec;
use crate::run::Plan;

/// One scenario.
#[derive(Debug)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// What it looks for, and where that was first seen.
    pub about: &'static str,
    /// Its plan.
    pub how: How,
}

impl Scenario {
    /// The scenario's plan, if it has one. With `upgrade_from`, an older binary, the random mix also draws rolling upgrades.
    #[must_use]
    pub fn plan(&self, setting: &Setting, upgrade_from: Option<&Path>) -> Option<Plan> {
        let How::Plan(plan) = self.how else { return None };
        if matches!(self.name, "mixed" | "mixed-long") {
            return Some(table::mix(self.name, setting, upgrade_from));
        }
        let mut plan = plan(setting);
        for planned in &mut plan.schedule {
            if let (Spec::Upgrade { from }, Some(path)) = (&mut planned.fault, upgrade_from) {
                path.clone_into(from);
            }
        }
        Some(plan)
    }
}

/// Whether a scenario has a plan.
#[derive(Clone, Copy, Debug)]
pub enum How {
    /// It has.
    Plan(fn(&Setting) -> Plan),
    /// It has none here, and why.
    Not(&'static str),
}

/// The scenario of that name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| scenario.name.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_scenario_of_the_catalogue_has_a_plan_or_a_reason() {
        for number in 1..=29 {
            let name = format!("S-{number:02}");
            let scenario = find(&name).unwrap_or_else(|| panic!("{name} is missing"));
            match scenario.how {
                How::Not(reason) => assert!(reason.len() > 20, "{name}: {reason}"),
                How::Plan(plan) => {
                    for setting in [Setting { seed: 1, ours: true }, Setting { seed: 1, ours: false }] {
                        let plan = plan(&setting);
                        assert_eq!(plan.scenario, name);
                        assert!(!plan.crowds.is_empty() && plan.members > 0);
                        let text = serde_json::to_string(&plan).unwrap();
                        assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), plan);
                    }
                }
            }
        }
    }

    #[test]
    fn mixed_draws_every_uneven_fault_and_an_upgrade_only_with_a_path() {
        let drawn = |upgrade_from: Option<&Path>| {
            let mut ids = std::collections::BTreeSet::new();
            for seed in 1..=40 {
                let plan = find("mixed").unwrap().plan(&Setting { seed, ours: true }, upgrade_from).unwrap();
                assert!(plan.schedule.iter().skip(1).all(|it| it.fault.id() != "F-75"), "seed {seed}");
                assert_eq!(serde_json::from_value::<Plan>(serde_json::to_value(&plan).unwrap()).unwrap(), plan);
                ids.extend(plan.schedule.iter().map(|it| it.fault.id()));
            }
            ids
        };
        let without = drawn(None);
        assert!(["F-35", "F-36", "F-37", "F-76", "F-77"].iter().all(|id| without.contains(id)), "{without:?}");
        assert!(!without.contains("F-75"));
        assert!(drawn(Some(Path::new("old"))).contains("F-75"));
    }

    #[test]
    fn liveness_limits_grow_with_the_longest_election_timeout() {
        let plan = |name| find(name).unwrap().plan(&Setting { seed: 1, ours: true }, None).unwrap();
        assert_eq!((plan("S-07").limits.election_ms, plan("S-07").liveness_ms), (2_000, 3_000));
        assert_eq!((plan("stale-read").limits.election_ms, plan("stale-read").liveness_ms), (10_000, 11_000));
    }

    #[test]
    fn profiles_name_scenarios_that_have_plans() {
        for profile in PROFILES {
            for name in profile.scenarios {
                assert!(matches!(find(name).map(|it| it.how), Some(How::Plan(_))), "{}: {name}", profile.name);
            }
        }
    }
}
