//! What the probes and the fault file need of the system under test, and of its history.

use std::path::Path;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::{Role, Schedule};
use crate::history::FaultStep;
use crate::record::Counted;

/// What a probe does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// It writes a key or an object.
    Write,
    /// It renews a lease.
    Renewal,
}

/// The member that a fault's commands are given.
#[derive(Debug, Default)]
pub struct Target {
    /// Its endpoint's number, if it has one.
    pub(super) members: Vec<u64>,
    pub(super) variables: Vec<(&'static str, String)>,
    pub(super) label: String,
}

/// A store or a cluster that the user has started, during one run.
#[tonic::async_trait]
pub trait Subject: Send + Sync {
    /// The run's rate, length and faults.
    fn schedule(&self) -> &Schedule;
    /// Ends the run early.
    fn stop(&self) -> &CancellationToken;
    /// The history's file.
    fn history(&self) -> &Path;
    /// The time since the start.
    fn now(&self) -> Duration;
    /// The number and the URL of each endpoint.
    fn endpoints(&self) -> Vec<(u64, String)>;
    /// The load's requests so far.
    fn counted(&self) -> Counted;
    /// Records a step of one of the user's faults.
    fn record_fault(&self, id: u64, step: FaultStep);
    /// Records why the run cannot pass.
    fn record_doubt(&self, why: String);
    /// Sends one probe to the endpoint at an index, and returns whether it succeeded.
    async fn probe(&self, index: usize, kind: Probe) -> bool;

    /// How many of the failed and of the unknown requests in [`Subject::counted`] a healthy system rejects too.
    fn rejected(&self) -> Counted {
        Counted::default()
    }

    /// The member that has a role now. Followers take turns by round.
    async fn find(&self, _role: Role, _round: usize) -> Result<Target, String> {
        Err("only a store has members to be a `target`".to_owned())
    }

    /// Shows a line of progress with its time.
    fn show(&self, line: &str) {
        (self.schedule().show)(&format!("{:6.1} s  {line}", self.now().as_secs_f64()));
    }

    /// Shows and records why the run cannot pass.
    fn doubt(&self, why: String) {
        self.show(&why);
        self.record_doubt(why);
    }
}
