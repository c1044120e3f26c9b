//! Runs a control plane under faults: starts its processes, loads it, breaks it, and has the history checked.
//!
//! ```text
//! scenario + seed ─▶ Plan ─▶ run: Cluster ◀── workloads, faults ──▶ history ─▶ checkers ─▶ report
//! ```
//! The components are unchanged processes, ours or upstream's ([`Target`]). Whatever fails in the harness makes a run
//! inconclusive, never a pass. A run leaves no process behind, even if its future is dropped.

pub mod busybox;
mod cluster;
mod endurance;
mod error;
pub mod external;
mod fault;
mod index;
pub mod minimize;
#[cfg(test)]
mod mutation_test;
mod outcome;
mod plan;
mod planted;
mod run;
pub mod scenario;
mod soak;
mod sweep;
mod target;
mod testbed;

pub use cluster::{Cluster, Component, Layout, Options, Timing};
pub use endurance::{Endured, Trend, endure};
pub use error::Error;
pub use fault::FAULTS;
pub use index::{IndexRow, index};
pub use outcome::{Ran, check_file, replay_plan, write_report};
pub use plan::{Fault, Plan, Step, Who};
pub use planted::{PLANTED, Planted};
pub use run::{Places, run};
pub use soak::{Soaked, soak};
pub use sweep::PlaneSubject;
pub use target::Target;

/// The parts of a cluster that need no real processes. The simulation builds its own cluster from them.
pub mod parts {
    pub use crate::cluster::{
        Journals, Observer, Pki, ProcessSpec, READY_WITHIN, RawClient, State, admin_config, backends, flags,
        is_standby, is_working, listen, matches, prepare_processes, until, until_serving,
    };
    pub use crate::error::During;
    pub use crate::fault::{EFFECT_WITHIN, Injection};
    pub use crate::testbed::{Testbed, converge, run_waves, start_workloads};
}
