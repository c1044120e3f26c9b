//! What plans have in common: crowds, flags, limits, and short ways to write a schedule.

use crate::fault::{ELECTION_MS_DEFAULT, Spec};
use crate::history::Limits;
use crate::nemesis::{Planned, Role};
use crate::run::Plan;
use crate::traffic::etcd::{Crowd, Kind};

/// What a plan depends on beside its scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The seed.
    pub seed: u64,
    /// Whether the target is ours, which has flags that etcd has not.
    pub ours: bool,
}

/// A client's patience with faults around, milliseconds (etcd's robustness tests: 200, on machines of their own).
const REQUEST_MS: u64 = 400;
/// Successful operations a second below which a run proves nothing: the catalogue's 100, where this machine is not shared.
const RATE_FLOOR: u64 = 40;
/// Of 100 watches, how many must have had an event: many are opened at revisions that were not given yet, or during a fault.
const WATCH_FLOOR_PERCENT: u64 = 5;
/// What scenarios are about, as numbers of guarantees: with nothing to hold against these, they have proved nothing.
const SUBJECTS: &[(&str, &[u8])] = &[
    ("S-01", &[5]),
    ("S-04", &[7]),
    ("S-06", &[8]),
    ("S-08", &[29]),
    ("S-09", &[25]),
    ("S-10", &[24]),
    ("S-11", &[7]),
    ("S-12", &[26]),
    ("S-13", &[30, 33]),
    ("S-14", &[32, 33]),
    ("S-15", &[34]),
    ("S-17", &[6]),
    ("S-18", &[16, 17]),
    ("S-19", &[7, 29]),
    ("S-28", &[18, 48, 49]),
    ("members", &[44, 48, 49]),
    ("auth", &[16, 17]),
    ("restore", &[18]),
    ("damaged-log", &[36]),
    ("damaged-state", &[36]),
    ("damaged-member", &[36]),
    ("rollback", &[37]),
    ("hidden-rollback", &[4, 37]),
    ("dialling", &[38]),
    ("slow-syncs", &[38]),
    ("slow-snapshot", &[39]),
    ("lone-start", &[19]),
    ("single-restart", &[19]),
    ("firewall", &[1, 11, 23, 30]),
    ("rejected-forward", &[11]),
    ("preferred-cut-off", &[43]),
    ("preferred-link-down", &[43]),
    ("rolling-renewals", &[45]),
    ("standby", &[46]),
    ("clocks", &[30]),
    ("backup", &[14]),
    ("archive", &[14, 42]),
    ("archive-short", &[14, 42]),
    ("distance", &[15]),
    ("mixed", &[1, 4, 6, 23, 30, 34]),
    ("mixed-long", &[1, 4, 6, 23, 30, 34]),
];
/// What a member misses until it needs a snapshot, and by how many writers. etcd below 3.6 keeps 5,000 entries behind one;
/// ours up to 416 in these plans, but packs what several clients write into one entry, so it gets one writer.
const LAG_ETCD: Spec = Spec::Lag { entries: 6_500, writers: 24 };
const LAG_OURS: Spec = Spec::Lag { entries: 600, writers: 1 };

/// `clients` of a kind, each with a pause.
pub(crate) fn crowd(kind: Kind, clients: u32, pause_ms: u64) -> Crowd {
    Crowd { kind, clients, pause_ms }
}

/// Everybody: registers, transactions, lists, leases, locks, elections, watches, compactions, an API server.
pub(super) fn everybody(setting: &Setting) -> Vec<Crowd> {
    vec![
        crowd(Kind::Register, 6, 25),
        // A known fault of etcd that would hide all others.
        crowd(if setting.ours { Kind::OldTxn } else { Kind::Txn }, 3, 25),
        crowd(Kind::Append, 3, 25),
        crowd(Kind::Kube, 3, 30),
        crowd(Kind::Lease, 4, 50),
        crowd(Kind::Lock, 3, 60),
        crowd(Kind::Election, 2, 60),
        crowd(Kind::Watch, 5, 50),
        crowd(Kind::Compact, 1, 400),
    ]
}

/// Registers, transactions and watches: what most scenarios need.
pub(super) fn some() -> Vec<Crowd> {
    vec![crowd(Kind::Register, 6, 20), crowd(Kind::Txn, 3, 25), crowd(Kind::Append, 2, 25), crowd(Kind::Watch, 4, 40)]
}

/// A plan of three members with `crowds`, to be refined.
pub(crate) fn plan(name: &str, setting: &Setting, crowds: Vec<Crowd>, schedule: Vec<Planned>) -> Plan {
    let end = schedule.iter().map(|planned| planned.at_ms + planned.for_ms).max().unwrap_or(0);
    // A member with a longer election timeout withholds its vote for longer.
    let election_ms = schedule.iter().map(election_ms).fold(ELECTION_MS_DEFAULT, u64::max);
    let segment_mib = 64 + schedule.iter().map(bulk_mib).sum::<u32>();
    Plan {
        scenario: name.to_owned(),
        seed: setting.seed,
        members: 3,
        // What was purged is still there when the log is read at the end.
        flags: if setting.ours { vec![format!("--log-segment-bytes={segment_mib}MiB")] } else { Vec::new() },
        disk_mib: None,
        clocks: false,
        request_ms: REQUEST_MS,
        crowds,
        warm_up_ms: 2_000,
        schedule,
        safety_ms: end + 1_000,
        liveness_ms: 3_000 + 2 * (election_ms - ELECTION_MS_DEFAULT),
        limits: Limits {
            election_ms: 2 * election_ms,
            rate_floor: RATE_FLOOR,
            watch_floor_percent: WATCH_FLOOR_PERCENT,
            about: SUBJECTS.iter().filter(|(of, _)| *of == name).flat_map(|(_, about)| *about).copied().collect(),
            ..Limits::default()
        },
    }
}

/// The election timeout that a fault sets; 0 if it sets none.
fn election_ms(planned: &Planned) -> u64 {
    if let Spec::Flags(flags) = &planned.fault { flags.election_ms } else { 0 }
}

/// The large values that a fault writes to the log, in MiB.
fn bulk_mib(planned: &Planned) -> u32 {
    match &planned.fault {
        Spec::Backup { ballast_mib, .. } => *ballast_mib,
        Spec::ArchiveOutage { flood_mib } => *flood_mib,
        Spec::Flags(flags) => flags.large_put_bytes().div_ceil(1 << 20),
        _ => 0,
    }
}

/// A schedule from (at, for, on, fault), numbered.
pub(crate) fn schedule(rows: impl IntoIterator<Item = (u64, u64, Role, Spec)>) -> Vec<Planned> {
    let planned = |(number, (at_ms, for_ms, on, fault))| Planned { number, at_ms, for_ms, on, fault };
    (1..).zip(rows).map(planned).collect()
}

/// Snapshots after few entries, so that a member that was away needs one.
pub(super) fn snapshots_often(setting: &Setting) -> Vec<String> {
    let mut flags = vec!["--snapshot-count=100".to_owned()];
    if setting.ours {
        flags.push("--snapshot-catchup-entries=10".to_owned());
    }
    flags
}

/// A member misses so much that it needs a snapshot.
pub(super) fn lag(setting: &Setting) -> Spec {
    if setting.ours { LAG_OURS } else { LAG_ETCD }
}

impl Plan {
    /// Adds the flags of [`snapshots_often`].
    pub(super) fn with_frequent_snapshots(mut self, setting: &Setting) -> Plan {
        self.flags.extend(snapshots_often(setting));
        self
    }
}
