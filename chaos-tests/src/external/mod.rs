//! Runs the suite's traffic and checkers on an external store: one that the user has started, and that may be in use.
//!
//! ```text
//! preflight ─▶ load, probes and the user's faults ─▶ recovery ─▶ closing ─▶ final reads ─▶ clean-up ─▶ checkers ─▶ reports
//! ```
//! Guarantees: the run reads and writes only below a new prefix and its own leases, at a bounded rate, and removes both. It
//! records no password and no command of a fault. A fault that was started is ended, also after an interruption.
//! Non-goals: compacting, changing members or users, and injecting faults by itself.
//!
//! The schedule, the fault file and the probes work on any [`Subject`], and also serve runs on a Kubernetes cluster.

mod closing;
mod command;
mod faults;
mod finish;
mod gaps;
mod inject;
mod preflight;
mod probes;
mod progress;
mod run;
mod schedule;
mod settings;
mod status;
mod subject;
mod table;

pub use faults::{Faults, Role};
pub use inject::{inject_faults, recovery};
pub use probes::Probes;
pub use run::run;
pub use schedule::Schedule;
pub use settings::Settings;
pub use subject::{Probe, Subject, Target};
pub use table::{Row, Sample, Table};
