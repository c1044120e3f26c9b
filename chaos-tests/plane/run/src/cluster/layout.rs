//! The size and the settings of a cluster.

use serde::{Deserialize, Serialize};

use super::process_name;
use crate::Error;
use crate::target::Kind;

/// The most processes of one kind.
const PROCESSES_MAX: usize = 16;

/// How many processes of each kind a cluster has, and their settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Layout {
    /// Members of the store.
    pub members: usize,
    /// Apiservers.
    pub apiservers: usize,
    /// Controller managers.
    pub controllers: usize,
    /// Schedulers.
    pub schedulers: usize,
    /// Node agents, with the fake runtime.
    pub nodes: usize,
    /// Periods and timeouts.
    pub timing: Timing,
    /// Further flags for the controller managers.
    pub controller_flags: Vec<String>,
    /// Whether clients of the store's own API run too, so that the store's guarantees are checked.
    pub store_clients: bool,
    /// Whether the schedulers run under libfaketime, so that their clocks can jump.
    pub scheduler_clocks: bool,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout {
            members: 3,
            apiservers: 2,
            controllers: 2,
            schedulers: 2,
            nodes: 3,
            timing: Timing::default(),
            controller_flags: Vec::new(),
            store_clients: false,
            scheduler_clocks: false,
        }
    }
}

impl Layout {
    /// Each kind that the cluster has, with the number of its processes.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = (Kind, usize)> {
        let counts = [
            (Kind::Apiserver, self.apiservers),
            (Kind::Controllers, self.controllers),
            (Kind::Scheduler, self.schedulers),
            (Kind::Node, self.nodes),
        ];
        counts.into_iter().filter(|(_, count)| *count > 0)
    }

    /// The names of the nodes.
    pub fn node_names(&self) -> impl Iterator<Item = String> {
        (0..self.nodes).map(|index| process_name(Kind::Node, index))
    }

    pub(crate) fn validate(&self) -> Result<(), Error> {
        let is_bounded = self.members <= PROCESSES_MAX && self.kinds().all(|(_, count)| count <= PROCESSES_MAX);
        if self.members == 0 || self.apiservers == 0 || !is_bounded {
            return Err(Error::Precondition(format!(
                "a cluster needs a store member and an apiserver, and has at most {PROCESSES_MAX} processes of a kind"
            )));
        }
        Ok(())
    }
}

/// Periods and timeouts, much shorter than the components' defaults so that a run takes seconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Timing {
    /// `--leader-elect-lease-duration`, a whole number of seconds.
    pub lease_duration_ms: u64,
    /// Added to the lease duration and the renew deadline of each candidate after the first.
    pub lease_step_ms: u64,
    /// `--leader-elect-renew-deadline`.
    pub renew_deadline_ms: u64,
    /// `--leader-elect-retry-period`.
    pub retry_period_ms: u64,
    /// `--node-monitor-grace-period`.
    pub node_grace_ms: u64,
    /// How long pods tolerate a node that is unreachable or not ready.
    pub toleration_seconds: u64,
    /// How long the store's own clients wait for a response, and how long its checkers allow for an election.
    pub store_patience_ms: u64,
}

impl Timing {
    /// For scenarios in which no Lease has to expire: none does, even on a busy machine.
    pub(crate) fn patient() -> Timing {
        Timing {
            lease_duration_ms: 60_000,
            renew_deadline_ms: 50_000,
            retry_period_ms: 2_000,
            node_grace_ms: 60_000,
            store_patience_ms: 15_000,
            ..Timing::default()
        }
    }
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            lease_duration_ms: 4_000,
            lease_step_ms: 0,
            renew_deadline_ms: 3_000,
            retry_period_ms: 500,
            node_grace_ms: 8_000,
            toleration_seconds: 2,
            store_patience_ms: 3_000,
        }
    }
}
