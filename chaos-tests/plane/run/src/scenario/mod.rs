//! Scenarios by name, and profiles, which are lists of scenarios.
//!
//! A scenario has a descriptive name, and aliases: `S-nn` of the catalogue, `rule-n` of `docs/design/controllers.md`, and `P-n`
//! for faults of release 469ad0c.

pub(crate) mod build;
mod control;
mod election;
pub(crate) mod endurance;
mod list_watch;
mod matrix;
mod nodes;
mod random;
mod table;

use std::time::Duration;

use fairlead_plane_workload::Objects;

pub use endurance::ENDURANCE;
pub(crate) use matrix::{balancing, default_timing};
pub use random::add_false_deaths;
pub use table::{ALL, PROFILES};

use crate::Plan;

/// The scenario with which the store's profile `smoke` ends.
pub const SMOKE: &str = "plane-short";

/// One scenario.
#[derive(Debug)]
pub struct Scenario {
    /// Its name.
    pub name: &'static str,
    /// Its other names, separated by spaces.
    pub aliases: &'static str,
    /// What it does, and where the bug was reported.
    pub about: &'static str,
    how: How,
}

#[derive(Debug)]
enum How {
    /// Fixed faults; the seed only steers the workloads.
    Fixed(fn() -> Plan),
    Seeded(fn(u64) -> Plan),
}

impl Scenario {
    /// Its plan for a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        let plan = match self.how {
            How::Fixed(plan) => plan(),
            How::Seeded(plan) => plan(seed),
        };
        Plan { scenario: self.name.to_owned(), seed, ..plan }
    }

    fn names(&self) -> impl Iterator<Item = &'static str> {
        self.aliases.split_whitespace().chain([self.name])
    }
}

/// A list of scenarios.
#[derive(Debug)]
pub struct Profile {
    /// Its name.
    pub name: &'static str,
    /// What it covers, and how long it takes.
    pub about: &'static str,
    /// What it runs, in this order.
    pub scenarios: &'static [&'static str],
}

/// The scenario of this name or alias.
pub fn find(name: &str) -> Option<&'static Scenario> {
    ALL.iter().find(|scenario| scenario.names().any(|known| known.eq_ignore_ascii_case(name)))
}

/// Whether the nodes of a scenario run real containers.
pub(crate) fn has_containers(name: &str) -> bool {
    name.starts_with("containers-")
}

/// What the clients of a scenario read and write. With large objects, all links of the apiservers have limited bandwidth.
pub fn objects(name: &str) -> Objects {
    match name {
        "large-objects" => Objects::Large,
        "converted-kinds" | "matrix-webhook" | "matrix-bad-objects" => Objects::Widgets,
        _ => Objects::Small,
    }
}

/// One round of a long run.
pub fn long_round(seed: u64, length: Duration) -> Plan {
    Plan { scenario: "plane-long".to_owned(), seed, ..random::mix(seed, length) }
}

#[cfg(test)]
mod scenario_test;
