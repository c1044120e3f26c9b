//! Incidents: faults of disks, firewalls and restarts that a script carries out step by step, on processes and in simulation.

use serde::{Deserialize, Serialize};

use super::{Sickness, Victims, figures};
use crate::history::Figures;

pub(crate) const DIALLING: &str = "F-23";
pub(crate) const SLOW_SNAPSHOT: &str = "F-38";
pub(crate) const ROLLING_RENEWALS: &str = "F-48";
pub(crate) const STANDBY: &str = "F-49";
pub(crate) const ROLLBACK: &str = "F-63";
pub(crate) const DAMAGED_FILE: &str = "F-66";
pub(crate) const SLOW_SYNCS: &str = "F-67";
pub(crate) const LONE_START: &str = "F-68";
pub(crate) const SICK: &str = "F-69";

/// An incident. It begins when every voter serves. No other fault may overlap one that stops members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Incident {
    /// A member is killed and started three times with a damaged file. Then the file is put back.
    DamagedFile {
        /// The file to damage.
        file: DataFile,
        /// What happens to the file.
        damage: FileDamage,
    },
    /// A follower restarts on a copy of its data directory that lacks writes which it has acknowledged.
    Rollback,
    /// The same, while the only other member that has those writes is down for the fault's time.
    HiddenRollback,
    /// For the fault's time, the peer connections of one direction of dialling drop all packets. The others work both ways.
    Dialling {
        /// At the leader, or else at a follower.
        leader: bool,
        /// The connections to the member's peer port, or else those that the member dials.
        inbound: bool,
    },
    /// Every sync of every member is delayed, until all have served and for at least the fault's time.
    SlowSyncs {
        /// The delay of one sync.
        delay_ms: u64,
        /// Whether all members restart, so that they have to elect a leader with slow syncs.
        restart: bool,
    },
    /// A follower receives a snapshot over a link that is slow for at least the fault's time, and until the leader could purge its log.
    SlowSnapshot,
    /// All members are killed. One starts at once and the others after the fault's time, while a client opens a watch on the first.
    StaggeredStart,
    /// A follower restarts while it is cut off from its peers, and clients with all endpoints read for the fault's time.
    IsolatedStart,
    /// Members are sick until writes have filled their buffers, and then for more than a lease's TTL plus the fault's time.
    Sick {
        /// Which members.
        victims: Victims,
        /// What is wrong with them.
        sickness: Sickness,
    },
    /// Every sync is delayed, and the members restart with SIGTERM, the leader last. One client renews leases one after the other.
    RollingRenewals {
        /// How many leases.
        leases: u16,
        /// The delay of one sync.
        delay_ms: u64,
    },
    /// A learner falls behind, all voters are killed, and the learner is promoted. Then the voters return beside it.
    Standby,
}

/// A file of a data directory. The simulation has no files of RocksDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum DataFile {
    /// A full log segment that holds the last entry of the flushed state. A changed byte is in that entry.
    FlushedSegment,
    /// The log segment that is being written.
    NewestSegment,
    /// `IDENTITY`.
    Identity,
    /// `state/CURRENT`, which names the generation in use.
    Generation,
    /// RocksDB's `CURRENT`.
    EngineCurrent,
    /// RocksDB's manifest.
    Manifest,
    /// One of RocksDB's table files.
    Table,
}

/// What happens to a [`DataFile`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum FileDamage {
    /// The file is removed.
    Missing,
    /// The file is truncated to nothing.
    Empty,
    /// The file is truncated within its data.
    Cut,
    /// One byte of the file changes.
    ChangedByte,
}

impl FileDamage {
    pub(crate) const ALL: [FileDamage; 4] =
        [FileDamage::Missing, FileDamage::Empty, FileDamage::Cut, FileDamage::ChangedByte];
}

impl Incident {
    pub(super) fn id(self) -> &'static str {
        match self {
            Incident::DamagedFile { .. } => DAMAGED_FILE,
            Incident::Rollback | Incident::HiddenRollback => ROLLBACK,
            Incident::Dialling { .. } => DIALLING,
            Incident::SlowSyncs { .. } => SLOW_SYNCS,
            Incident::SlowSnapshot => SLOW_SNAPSHOT,
            Incident::StaggeredStart | Incident::IsolatedStart => LONE_START,
            Incident::Sick { .. } => SICK,
            Incident::RollingRenewals { .. } => ROLLING_RENEWALS,
            Incident::Standby => STANDBY,
        }
    }

    pub(super) fn figures(self) -> Figures {
        match self {
            Incident::Dialling { leader, inbound } => figures([("leader", leader.into()), ("inbound", inbound.into())]),
            Incident::SlowSyncs { delay_ms, restart } => figures([("delay_ms", delay_ms), ("restart", restart.into())]),
            Incident::RollingRenewals { leases, delay_ms } => {
                figures([("leases", leases.into()), ("delay_ms", delay_ms)])
            }
            _ => Figures::new(),
        }
    }

    pub(crate) fn needs_learner(self) -> bool {
        matches!(self, Incident::Sick { victims: Victims::Learner, .. } | Incident::Standby)
    }

    pub(crate) fn stops_members(self) -> bool {
        !matches!(self, Incident::Dialling { .. } | Incident::SlowSyncs { restart: false, .. })
    }
}
