//! A run spelled out: everything that was chosen, so that it can be done again without the seed.

use serde::{Deserialize, Serialize};

use crate::fault::{Sickness, Spec};
use crate::history::Limits;
use crate::history::neighbour::RECORDED_FROM;
use crate::nemesis::Planned;
use crate::traffic::etcd::{Crowd, Neighbour};

/// What a run does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The scenario's name.
    pub scenario: String,
    /// What everything random was drawn from.
    pub seed: u64,
    /// Members of the cluster.
    pub members: usize,
    /// Flags for every member.
    pub flags: Vec<String>,
    /// Each member has a disk of its own of so many MiB, whose power can be cut.
    pub disk_mib: Option<u32>,
    /// Members' clocks can jump.
    pub clocks: bool,
    /// How long a client waits for an answer, milliseconds.
    pub request_ms: u64,
    /// The clients.
    pub crowds: Vec<Crowd>,
    /// Traffic without faults before, milliseconds.
    pub warm_up_ms: u64,
    /// Faults.
    pub schedule: Vec<Planned>,
    /// The safety phase is at least this long, milliseconds.
    pub safety_ms: u64,
    /// Traffic without faults after the heal, milliseconds.
    pub liveness_ms: u64,
    /// What the checkers measure against.
    pub limits: Limits,
}

impl Plan {
    /// Whether a member may panic in it, or end in another way: its disk fails under it.
    pub(crate) fn may_end(&self) -> bool {
        use crate::fault::Spec;
        let ends = |planned: &Planned| {
            matches!(planned.fault, Spec::FailFsync | Spec::DiskFull | Spec::PowerCut | Spec::Corrupt { .. })
        };
        self.schedule.iter().any(ends) || self.sicknesses().contains(&Sickness::FailingDisk)
    }

    /// The sickness of each [`Spec::Sick`].
    pub(crate) fn sicknesses(&self) -> Vec<Sickness> {
        let sickness = |fault: &Spec| match *fault {
            Spec::Sick { sickness, .. } => Some(sickness),
            _ => None,
        };
        self.faults().filter_map(sickness).collect()
    }

    /// The older binary that the members start on, if the plan has an upgrade.
    pub(crate) fn upgrade_from(&self) -> Option<&std::path::Path> {
        self.schedule.iter().find_map(|planned| match &planned.fault {
            Spec::Upgrade { from } => Some(from.as_path()),
            _ => None,
        })
    }

    /// How many revisions and times are restored, if the members archive.
    pub(crate) fn archive_points(&self) -> Option<(usize, usize)> {
        self.faults().find_map(|fault| match *fault {
            Spec::Archive { revisions, times } => Some((revisions.into(), times.into())),
            _ => None,
        })
    }

    /// The neighbour of its [`Spec::Neighbour`].
    pub(crate) fn neighbour(&self) -> Option<Neighbour> {
        self.faults().find_map(|fault| if let Spec::Neighbour(it) = fault { Some(*it) } else { None })
    }

    /// The lowest key that the run watches, and reads at its end.
    pub(crate) fn first_key(&self) -> &'static str {
        if self.neighbour().is_some() { RECORDED_FROM } else { "\0" }
    }

    /// The faults of its schedule.
    pub(crate) fn faults(&self) -> impl Iterator<Item = &Spec> {
        self.schedule.iter().map(|planned| &planned.fault)
    }

    /// Whether writes may be refused when they are applied, for want of space.
    pub(crate) fn may_run_full(&self) -> bool {
        use crate::fault::Spec;
        self.schedule.iter().any(|planned| matches!(planned.fault, Spec::NoSpace { .. } | Spec::DiskFull))
    }
}
