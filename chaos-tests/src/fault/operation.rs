//! Faults that are an operator's work: backups, membership changes, auth changes and restores.

use serde::{Deserialize, Serialize};

use super::{Firewall, Incident, archive, figures};
use crate::history::Figures;

/// What an operator does. Only a backup and a firewall act on the members that the schedule names; the others choose when it is their turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Operation {
    /// Backups are saved beside compactions, and each is restored into a cluster of one at the end.
    Backup {
        /// Data to write first, which makes a backup take longer. The simulation writes none.
        ballast_mib: u32,
        /// How many backups, each from the next member. The simulation saves one.
        count: u32,
    },
    /// A voter is added and started.
    AddVoter,
    /// A learner is added and catches up.
    AddLearner {
        /// Whether it and the leader are then cut off from the other voters for a while.
        isolate: bool,
        /// Whether it is promoted in the end, or removed.
        promote: bool,
    },
    /// A member gets another peer URL.
    UpdatePeerUrl {
        /// The leader, or else the oldest voter.
        leader: bool,
    },
    /// A running member is removed, and then restarted on its data.
    RemoveMember {
        /// The leader, or else the oldest voter.
        leader: bool,
    },
    /// A member is wiped and started again as before; then it is removed, and a learner is added and promoted.
    ReplaceMember {
        /// The leader, or else the oldest voter.
        leader: bool,
    },
    /// Auth is enabled and disabled, and users, passwords and permissions change, for the fault's time.
    Auth,
    /// A backup is saved. When the fault's time is over, a cluster restored from it replaces the running one.
    Restore {
        /// Whether with `--bump-revision` and `--mark-compacted`.
        bump: bool,
    },
    /// A fault of disks, firewalls or restarts.
    Incident(Incident),
    /// The members archive throughout the run. At its end, random points are restored into clusters of one. Not in simulation.
    Archive {
        /// How many revisions to restore.
        revisions: u8,
        /// How many times to restore.
        times: u8,
    },
    /// The destination of [`Operation::Archive`] fails. Outages wait for each other. Not in simulation.
    ArchiveOutage {
        /// Log to write during the outage, before the fault's time begins. More than members keep causes a gap.
        flood_mib: u32,
    },
    /// A fault of the kernel's firewall. The members then run in network namespaces. Not in simulation.
    Firewall(Firewall),
}

impl Operation {
    /// Its id in the catalogue.
    #[must_use]
    pub fn id(self) -> &'static str {
        match self {
            Operation::Backup { .. } => "F-77",
            Operation::Auth => "F-78",
            Operation::Restore { .. } => "F-79",
            Operation::Incident(incident) => incident.id(),
            Operation::Archive { .. } => archive::ARCHIVE,
            Operation::ArchiveOutage { .. } => archive::OUTAGE,
            Operation::Firewall(firewall) => firewall.id(),
            _ => "F-71",
        }
    }

    /// How many spare members it uses up.
    pub(crate) fn spares(self) -> usize {
        match self {
            Operation::AddVoter | Operation::AddLearner { .. } | Operation::ReplaceMember { .. } => 1,
            Operation::Incident(incident) => incident.needs_learner().into(),
            _ => 0,
        }
    }

    /// Whether [`crate::operate`] carries it out.
    #[cfg(feature = "simulation")]
    pub(crate) fn is_scripted(self) -> bool {
        !matches!(self, Operation::Backup { .. })
    }

    pub(crate) fn figures(self) -> Figures {
        match self {
            Operation::Backup { ballast_mib, .. } => figures([("ballast_mib", ballast_mib.into())]),
            Operation::AddVoter => figures([("add_voter", 1)]),
            Operation::AddLearner { isolate, promote } => {
                figures([("add_learner", 1), ("isolate", isolate.into()), ("promote", promote.into())])
            }
            Operation::UpdatePeerUrl { leader } => figures([("update", 1), ("leader", leader.into())]),
            Operation::RemoveMember { leader } => figures([("remove", 1), ("leader", leader.into())]),
            Operation::ReplaceMember { leader } => figures([("replace", 1), ("leader", leader.into())]),
            Operation::Archive { revisions, times } => {
                figures([("revisions", revisions.into()), ("times", times.into())])
            }
            Operation::ArchiveOutage { flood_mib } => figures([("flood_mib", flood_mib.into())]),
            Operation::Auth => Figures::new(),
            Operation::Firewall(firewall) => firewall.figures(),
            Operation::Incident(incident) => incident.figures(),
            Operation::Restore { bump } => figures([("bump", bump.into())]),
        }
    }
}
