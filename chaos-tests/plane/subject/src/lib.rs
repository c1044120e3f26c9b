//! Systematic perturbation of a Kubernetes controller: `fairlead chaos run controller`.
//!
//! The subject is any command that reads `KUBECONFIG`. A [`Workload`] runs twice without faults, which shows what the
//! subject does and which parts of the result vary. Each [`Perturbation`] then gets a new cluster, and after every step the
//! objects, and the numbers of creations and deletions, must equal those of the fault-free runs.
//!
//! The method is that of Sieve (Sun et al., OSDI 2022). The manual is `docs/chaos/testing-an-operator.md`.

mod builtin;
mod compare;
mod effect;
mod environment;
mod explain;
mod fields;
mod perturbation;
mod process;
mod project;
mod report;
mod session;
mod state;
mod steps;
mod threads;
mod traffic;
mod trial;
mod workload;

pub use builtin::{BUILTINS, Builtin};
pub use perturbation::Perturbation;
pub use report::Report;
pub use session::{Outcome, RunOptions, Session, Settings, Summary};
pub use workload::Workload;
#[cfg(any(fuzzing, test))]
pub use workload::fuzz;

/// Why a subject could not be tested.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The workload or the choice of perturbations is wrong.
    #[error("{0}")]
    Usage(String),
    /// The subject's command or a component cannot be run.
    #[error("{0}")]
    Precondition(String),
    /// The subject fails without any fault, or the harness failed.
    #[error("{0}")]
    Inconclusive(String),
}

impl From<fairlead_plane_run::Error> for Error {
    fn from(error: fairlead_plane_run::Error) -> Error {
        match error {
            fairlead_plane_run::Error::Precondition(message) => Error::Precondition(message),
            other => Error::Inconclusive(other.to_string()),
        }
    }
}

/// Whether a resource is written so often, or so irregularly, that it is neither compared nor perturbed.
fn is_noise(resource: &str) -> bool {
    matches!(
        resource,
        "events"
            | "leases"
            | "apiservices"
            | "flowschemas"
            | "prioritylevelconfigurations"
            | "ipaddresses"
            | "servicecidrs"
    ) || resource.ends_with("accessreviews")
        || resource == "tokenreviews"
}
