//! Checks the history of a control-plane chaos run against a catalogue of guarantees, and reports the result.
//!
//! The store's revisions are the ground truth. A checker reports only what the history proves: unknown outcomes,
//! injected responses and stale caches are given the benefit of the doubt, and time bounds come from the header and
//! run only while no fault is active. `docs/chaos-guarantees.md` lists the guarantees.

mod describe;
mod findings;
mod guarantees;
#[cfg(test)]
mod recorded_test;
pub mod report;
mod run;
#[cfg(test)]
mod script;
mod verdict;

pub use guarantees::{Guarantee, guarantees, unconverged};
pub use verdict::{Checked, Link, Report, Status, Verdict, Violation, check, check_recording};
