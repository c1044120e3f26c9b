//! A fault as it stands in a plan: which, and how much of it.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{
    DataFile, Fault, FileDamage, Firewall, MemberFlags, Sickness, Victims, archive, backup, clock, compaction, corrupt,
    disk_full, fail_fsync, figures, flags, incident, kill, lag, late_link, links, neighbour, no_space, pause,
    power_cut, round_trip, slow_fsync, stale_replies, terminate, transfer, upgrade,
};
use crate::cluster::proxy::LinkState;
use crate::history::Figures;
use crate::history::neighbour::NEIGHBOUR;
use crate::traffic::etcd::Neighbour;

/// Which fault, and how much.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(remote = "Self", rename_all = "kebab-case", deny_unknown_fields)]
pub enum Spec {
    /// kill -9, and a start when its time is over.
    Kill,
    /// SIGTERM and a start, one member after the other.
    Terminate,
    /// SIGSTOP for its time.
    Pause,
    /// The members and the rest do not hear each other.
    Partition,
    /// The members do not hear the others.
    Deaf,
    /// The others do not hear the members.
    Mute,
    /// Of three members, the leader and one follower do not hear each other; of five, each sees another majority.
    Ring,
    /// The connections of the members' clients fall silent; new ones pass.
    HalfOpen,
    /// Everything between the members and the others is late.
    Delay {
        /// By at least this.
        ms: u64,
        /// And up to so much more.
        jitter_ms: u64,
    },
    /// Connections between the members and the others are reset.
    Reset,
    /// Each connection between the members and the others carries no more than this.
    Bandwidth {
        /// Bytes a second.
        bytes_per_second: u32,
    },
    /// Each fsync and fdatasync is held.
    SlowFsync {
        /// For so long.
        delay_ms: u64,
    },
    /// Each fsync and fdatasync fails with EIO.
    FailFsync,
    /// The members' disks are full.
    DiskFull,
    /// The members lose power at once: nothing that was not synced is left.
    PowerCut,
    /// Bytes of a member's log change while it is down.
    Corrupt {
        /// How.
        damage: Damage,
    },
    /// The members' wall clocks jump.
    ClockJump {
        /// By so many seconds.
        seconds: i64,
    },
    /// Leadership is handed on again and again.
    Transfer {
        /// So often.
        every_ms: u64,
    },
    /// The store is compacted to the present again and again.
    Compact {
        /// So often.
        every_ms: u64,
    },
    /// A member is cut off until it needs a snapshot.
    Lag {
        /// Changes that it misses.
        entries: u64,
        /// Clients that write them; a store that packs proposals has fewer entries the more there are.
        writers: u64,
    },
    /// Writes until the store's quota is used up; space is given back afterwards.
    NoSpace {
        /// Bytes to write at most.
        bytes: u64,
    },
    /// A neighbour and a quiet client use the members. A plan has at most one. Not in simulation.
    Neighbour(Neighbour),
    /// The members restart with other flags, which they keep for the rest of the run.
    Flags(MemberFlags),
    /// One direction of one link of the member is held, then released request by request.
    LateLink {
        /// Whether the direction towards the member is held.
        inbound: bool,
    },
    /// The followers' replies to the leader are held until it is deposed and has begun a linearizable read.
    StaleReplies {
        /// Whether the fault counts as missed if no other leader is elected; overlapping faults can prevent an election.
        must_depose: bool,
    },
    /// All links between members have a steady round-trip time.
    RoundTrip {
        /// The round-trip time.
        ms: u64,
        /// Whether writes stop meanwhile, so that leadership rests on heartbeats alone.
        idle: bool,
    },
    /// The members, which began the run on an older binary, restart on the target's.
    Upgrade {
        /// The older binary.
        from: PathBuf,
    },

    // Operations. Only a backup and a firewall act on the members that the schedule names; the others choose their own.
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
    /// The members archive throughout the run. At its end, random points are restored into clusters of one. Not in simulation.
    Archive {
        /// How many revisions to restore.
        revisions: u8,
        /// How many times to restore.
        times: u8,
    },
    /// The destination of [`Spec::Archive`] fails. Outages wait for each other. Not in simulation.
    ArchiveOutage {
        /// Log to write during the outage, before the fault's time begins. More than members keep causes a gap.
        flood_mib: u32,
    },
    /// A fault of the kernel's firewall. The members then run in network namespaces. Not in simulation.
    Firewall(Firewall),

    // Incidents. Each begins when every voter serves. No other fault may overlap one that stops members.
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

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Damage {
    /// The end of the last record is zeros: a write that was torn.
    Torn,
    /// One bit in the middle is another.
    Flip,
}

/// What the catalogue's faults are called that can be planned, by their ids.
pub const NAMES: &[(&str, &str)] = &[
    ("F-01", "kill -9"),
    ("F-02", "rolling restart"),
    ("F-03", "pause"),
    ("F-20", "partition"),
    ("F-21", "one-way partition"),
    ("F-22", "ring partition"),
    ("F-23", "one direction of dialling blocked"),
    ("F-24", "connections reset"),
    ("F-25", "silent half-open"),
    ("F-28", "delay"),
    ("F-30", "bandwidth cap"),
    ("F-35", "link held, released late"),
    ("F-36", "stale replies to a deposed leader"),
    ("F-37", "steady round trip"),
    ("F-38", "slow snapshot transfer"),
    ("F-39", "outage of the archive's destination"),
    ("F-40", "clock jump"),
    ("F-45", "firewall rule on one direction of a link"),
    ("F-46", "REJECT after a forwarded write"),
    ("F-47", "preferred member reaches only the leader"),
    ("F-48", "rolling restart on slow disks"),
    ("F-49", "standby promoted, and the old site returns"),
    ("F-50", "power cut"),
    ("F-52", "disk full"),
    ("F-55", "fsync fails"),
    ("F-56", "slow fsync"),
    ("F-61", "flipped bit"),
    ("F-62", "torn write"),
    ("F-63", "data directory rolled back"),
    ("F-66", "damaged file at a restart"),
    ("F-67", "slow syncs on all members"),
    ("F-68", "start without a quorum"),
    ("F-69", "sick members"),
    ("F-70", "leader transfers"),
    ("F-71", "membership change"),
    ("F-72", "compactions"),
    ("F-73", "lag to a snapshot"),
    ("F-74", "no space"),
    ("F-75", "rolling upgrade"),
    ("F-76", "different flags"),
    ("F-77", "backup and restore"),
    ("F-78", "auth changes"),
    ("F-79", "cluster restored from a backup"),
    ("F-99", "archive and point-in-time restores"),
    ("F-101", "a neighbour floods the store or fills its quota"),
];

impl Spec {
    /// Its id in the catalogue.
    pub fn id(&self) -> &'static str {
        match self {
            Spec::Kill => "F-01",
            Spec::Terminate => "F-02",
            Spec::Pause => "F-03",
            Spec::Partition => "F-20",
            Spec::Deaf | Spec::Mute => "F-21",
            Spec::Ring => "F-22",
            Spec::Reset => "F-24",
            Spec::HalfOpen => "F-25",
            Spec::Delay { .. } => "F-28",
            Spec::Bandwidth { .. } => "F-30",
            Spec::ClockJump { .. } => "F-40",
            Spec::PowerCut => "F-50",
            Spec::DiskFull => "F-52",
            Spec::FailFsync => "F-55",
            Spec::SlowFsync { .. } => "F-56",
            Spec::Corrupt { damage: Damage::Flip } => "F-61",
            Spec::Corrupt { damage: Damage::Torn } => "F-62",
            Spec::Transfer { .. } => "F-70",
            Spec::Compact { .. } => "F-72",
            Spec::Lag { .. } => "F-73",
            Spec::NoSpace { .. } => "F-74",
            Spec::Neighbour(_) => NEIGHBOUR,
            Spec::LateLink { .. } => "F-35",
            Spec::StaleReplies { .. } => "F-36",
            Spec::RoundTrip { .. } => "F-37",
            Spec::Upgrade { .. } => "F-75",
            Spec::Flags(_) => "F-76",
            Spec::Backup { .. } => "F-77",
            Spec::AddVoter
            | Spec::AddLearner { .. }
            | Spec::UpdatePeerUrl { .. }
            | Spec::RemoveMember { .. }
            | Spec::ReplaceMember { .. } => "F-71",
            Spec::Auth => "F-78",
            Spec::Restore { .. } => "F-79",
            Spec::Archive { .. } => archive::ARCHIVE,
            Spec::ArchiveOutage { .. } => archive::OUTAGE,
            Spec::Firewall(firewall) => firewall.id(),
            Spec::DamagedFile { .. } => incident::DAMAGED_FILE,
            Spec::Rollback | Spec::HiddenRollback => incident::ROLLBACK,
            Spec::Dialling { .. } => incident::DIALLING,
            Spec::SlowSyncs { .. } => incident::SLOW_SYNCS,
            Spec::SlowSnapshot => incident::SLOW_SNAPSHOT,
            Spec::StaggeredStart | Spec::IsolatedStart => incident::LONE_START,
            Spec::Sick { .. } => incident::SICK,
            Spec::RollingRenewals { .. } => incident::ROLLING_RENEWALS,
            Spec::Standby => incident::STANDBY,
        }
    }

    /// How much, as it stands in the history.
    pub fn figures(&self) -> Figures {
        match *self {
            Spec::Delay { ms, jitter_ms } => figures([("delay_ms", ms), ("jitter_ms", jitter_ms)]),
            Spec::Bandwidth { bytes_per_second } => figures([("bytes_per_second", u64::from(bytes_per_second))]),
            Spec::SlowFsync { delay_ms } => figures([("delay_ms", delay_ms)]),
            Spec::ClockJump { seconds } => Figures::from([("seconds".to_owned(), seconds)]),
            Spec::Transfer { every_ms } | Spec::Compact { every_ms } => figures([("every_ms", every_ms)]),
            Spec::Lag { entries, .. } => figures([("entries", entries)]),
            Spec::NoSpace { bytes } => figures([("bytes", bytes)]),
            Spec::Flags(flags) => flags.figures(),
            Spec::LateLink { inbound } => figures([("inbound", u64::from(inbound))]),
            Spec::RoundTrip { ms, idle } => figures([("round_trip_ms", ms), ("idle", u64::from(idle))]),
            Spec::Backup { ballast_mib, .. } => figures([("ballast_mib", ballast_mib.into())]),
            Spec::AddVoter => figures([("add_voter", 1)]),
            Spec::AddLearner { isolate, promote } => {
                figures([("add_learner", 1), ("isolate", isolate.into()), ("promote", promote.into())])
            }
            Spec::UpdatePeerUrl { leader } => figures([("update", 1), ("leader", leader.into())]),
            Spec::RemoveMember { leader } => figures([("remove", 1), ("leader", leader.into())]),
            Spec::ReplaceMember { leader } => figures([("replace", 1), ("leader", leader.into())]),
            Spec::Archive { revisions, times } => figures([("revisions", revisions.into()), ("times", times.into())]),
            Spec::ArchiveOutage { flood_mib } => figures([("flood_mib", flood_mib.into())]),
            Spec::Firewall(firewall) => firewall.figures(),
            Spec::Restore { bump } => figures([("bump", bump.into())]),
            Spec::Dialling { leader, inbound } => figures([("leader", leader.into()), ("inbound", inbound.into())]),
            Spec::SlowSyncs { delay_ms, restart } => figures([("delay_ms", delay_ms), ("restart", restart.into())]),
            Spec::RollingRenewals { leases, delay_ms } => figures([("leases", leases.into()), ("delay_ms", delay_ms)]),
            _ => Figures::new(),
        }
    }

    /// Whether a member that it acts on may be down, or without its last writes, for its time: such faults must not meet a
    /// majority at once unless a scenario wants that.
    pub(crate) fn takes_down(&self) -> bool {
        matches!(
            self,
            Spec::Kill
                | Spec::Terminate
                | Spec::Pause
                | Spec::FailFsync
                | Spec::DiskFull
                | Spec::PowerCut
                | Spec::Corrupt { .. }
                | Spec::Lag { .. }
                | Spec::Flags(_)
                | Spec::StaleReplies { .. }
                | Spec::Upgrade { .. }
                | Spec::ArchiveOutage { flood_mib: 1.. }
                | Spec::Firewall(Firewall::RejectedForward | Firewall::PreferredCutOff)
        ) || self.is_incident() && !matches!(self, Spec::Dialling { .. } | Spec::SlowSyncs { restart: false, .. })
    }

    /// Whether it is an operator's work or an incident. The simulation shares these faults with real processes.
    pub(crate) fn is_operation(&self) -> bool {
        matches!(
            self,
            Spec::Backup { .. }
                | Spec::AddVoter
                | Spec::AddLearner { .. }
                | Spec::UpdatePeerUrl { .. }
                | Spec::RemoveMember { .. }
                | Spec::ReplaceMember { .. }
                | Spec::Auth
                | Spec::Restore { .. }
                | Spec::Archive { .. }
                | Spec::ArchiveOutage { .. }
                | Spec::Firewall(_)
        ) || self.is_incident()
    }

    /// Whether it is a fault of disks, firewalls or restarts that a script carries out step by step.
    pub fn is_incident(&self) -> bool {
        matches!(
            self,
            Spec::DamagedFile { .. }
                | Spec::Rollback
                | Spec::HiddenRollback
                | Spec::Dialling { .. }
                | Spec::SlowSyncs { .. }
                | Spec::SlowSnapshot
                | Spec::StaggeredStart
                | Spec::IsolatedStart
                | Spec::Sick { .. }
                | Spec::RollingRenewals { .. }
                | Spec::Standby
        )
    }

    /// Whether the incident needs a learner beside the voters.
    pub(crate) fn needs_learner(&self) -> bool {
        matches!(self, Spec::Sick { victims: Victims::Learner, .. } | Spec::Standby)
    }

    /// How many spare members it uses up.
    pub(crate) fn spares(&self) -> usize {
        let adds_member = matches!(self, Spec::AddVoter | Spec::AddLearner { .. } | Spec::ReplaceMember { .. });
        usize::from(adds_member || self.needs_learner())
    }

    /// The fault itself, under its number in the run; `None` if a script of [`crate::operate`] carries it out.
    pub(crate) fn build(&self, number: u64) -> Option<Box<dyn Fault>> {
        let on_links = |choose, state| Box::new(links::LinkFault::new(number, choose, state));
        let millis = Duration::from_millis;
        Some(match self {
            Spec::Kill => Box::new(kill::Kill::default()),
            Spec::Terminate => Box::new(terminate::Terminate::default()),
            Spec::Pause => Box::new(pause::Pause::default()),
            Spec::Partition => on_links(links::between, LinkState::Hold),
            Spec::Deaf => on_links(links::inward, LinkState::Hold),
            Spec::Mute => on_links(links::outward, LinkState::Hold),
            Spec::Ring => on_links(links::ring, LinkState::Hold),
            Spec::HalfOpen => on_links(links::of_clients, LinkState::HalfOpen(Instant::now())),
            Spec::Delay { ms, jitter_ms: 0 } => on_links(links::between, LinkState::Delay(millis(*ms))),
            Spec::Delay { ms, jitter_ms } => {
                on_links(links::between, LinkState::Jitter(millis(*ms), millis(ms + jitter_ms)))
            }
            Spec::Reset => on_links(links::with_clients, LinkState::Reset),
            Spec::Bandwidth { bytes_per_second } => on_links(links::between, LinkState::Rate(*bytes_per_second)),
            Spec::SlowFsync { delay_ms } => Box::new(slow_fsync::SlowFsync::new(*delay_ms)),
            Spec::FailFsync => Box::new(fail_fsync::FailFsync::default()),
            Spec::DiskFull => Box::new(disk_full::DiskFull::default()),
            Spec::PowerCut => Box::new(power_cut::PowerCut::default()),
            Spec::Corrupt { damage } => Box::new(corrupt::Corrupt::new(*damage)),
            Spec::ClockJump { seconds } => Box::new(clock::ClockJump::new(*seconds)),
            Spec::Transfer { every_ms } => Box::new(transfer::Transfer::new(*every_ms)),
            Spec::Compact { every_ms } => Box::new(compaction::Compaction::new(*every_ms)),
            Spec::Lag { entries, writers } => Box::new(lag::Lag::new(number, *entries, *writers)),
            Spec::NoSpace { bytes } => Box::new(no_space::NoSpace::new(*bytes)),
            Spec::Neighbour(it) => Box::new(neighbour::Crowding::new(number, *it)),
            Spec::Flags(flags) => Box::new(flags::Flags::new(number, *flags)),
            Spec::LateLink { inbound } => Box::new(late_link::LateLink::new(number, *inbound)),
            Spec::StaleReplies { must_depose } => Box::new(stale_replies::StaleReplies::new(number, *must_depose)),
            Spec::RoundTrip { ms, idle } => Box::new(round_trip::RoundTrip::new(number, *ms, *idle)),
            Spec::Backup { ballast_mib, count } => Box::new(backup::Backup::new(number, *ballast_mib, *count)),
            Spec::Archive { .. } => Box::new(archive::Archive),
            Spec::ArchiveOutage { flood_mib } => Box::new(archive::Outage::new(*flood_mib)),
            Spec::Firewall(firewall) => firewall.build(number),
            Spec::Upgrade { .. } => Box::new(upgrade::Upgrade::default()),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_that_can_be_planned_has_a_name() {
        let specs = [
            Spec::Kill,
            Spec::Terminate,
            Spec::Pause,
            Spec::Partition,
            Spec::Deaf,
            Spec::Mute,
            Spec::Ring,
            Spec::HalfOpen,
            Spec::Delay { ms: 1, jitter_ms: 1 },
            Spec::Reset,
            Spec::Bandwidth { bytes_per_second: 1 },
            Spec::SlowFsync { delay_ms: 1 },
            Spec::FailFsync,
            Spec::DiskFull,
            Spec::PowerCut,
            Spec::Corrupt { damage: Damage::Torn },
            Spec::Corrupt { damage: Damage::Flip },
            Spec::ClockJump { seconds: 1 },
            Spec::Transfer { every_ms: 1 },
            Spec::Compact { every_ms: 1 },
            Spec::Lag { entries: 1, writers: 1 },
            Spec::NoSpace { bytes: 1 },
            Spec::Neighbour(Neighbour::Writers { clients: 1 }),
            Spec::Flags(MemberFlags::timing(1, 5)),
            Spec::LateLink { inbound: true },
            Spec::StaleReplies { must_depose: true },
            Spec::RoundTrip { ms: 1, idle: true },
            Spec::Backup { ballast_mib: 1, count: 1 },
            Spec::AddVoter,
            Spec::Archive { revisions: 1, times: 1 },
            Spec::ArchiveOutage { flood_mib: 1 },
            Spec::Firewall(Firewall::Link { action: crate::fault::FirewallAction::Reject, inbound: true }),
            Spec::Firewall(Firewall::RejectedForward),
            Spec::Firewall(Firewall::PreferredCutOff),
            Spec::Auth,
            Spec::Restore { bump: true },
            Spec::Upgrade { from: PathBuf::new() },
        ];
        for spec in specs {
            assert!(NAMES.iter().any(|(id, _)| *id == spec.id()), "{spec:?}");
            assert_eq!(serde_json::from_value::<Spec>(serde_json::to_value(&spec).unwrap()).unwrap(), spec);
        }
    }
}
