//! Checks the history of a control-plane chaos run against a catalogue of guarantees, and reports the result.
//!
//! The store's revisions are the ground truth. A checker reports only what the history proves: unknown outcomes,
//! injected responses and stale caches are given the benefit of the doubt, and time bounds come from the header and
//! run only while no fault is active. `docs/chaos/control-plane-guarantees.md` lists the guarantees.

mod cause;
mod describe;
#[cfg(test)]
mod external_test;
mod findings;
mod guarantees;
#[cfg(test)]
mod recorded_test;
pub mod report;
mod run;
#[cfg(test)]
mod script;
mod tally;
mod verdict;

pub use guarantees::{FINAL_CHECK, Guarantee, guarantees, unconverged};
pub use tally::{Tally, tallies};
pub use verdict::{Checked, Link, Report, Status, Verdict, Violation, check, check_recording};
