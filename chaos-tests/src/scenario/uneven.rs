//! Scenarios for clusters whose members differ in flags, distance or version, for late replies, and for backups.

use std::path::PathBuf;

use super::build::{Setting, crowd, lag, plan, schedule, some};
use crate::fault::{MemberFlags, Spec};
use crate::model::random::Random;
use crate::nemesis::Role;
use crate::run::Plan;
use crate::traffic::etcd::Kind;

const DEFAULT: MemberFlags = MemberFlags::timing(100, 1_000);
/// A member that accepts requests which its peers would reject.
const LARGE_REQUESTS: MemberFlags = MemberFlags { request_bytes: 10 << 20, snapshot_count: 150, ..DEFAULT };
/// A member that rejects requests which its peers accept, and is quick to campaign.
const HASTY: MemberFlags = MemberFlags { request_bytes: 128 << 10, snapshot_count: 30, ..MemberFlags::timing(50, 700) };
/// A member that believes in its leadership long after its peers have elected another leader.
const PATIENT: MemberFlags = MemberFlags { snapshot_count: 60, ..MemberFlags::timing(100, 3_000) };
const SLOW_HEARTBEAT: MemberFlags = MemberFlags::timing(200, 2_000);

/// The faults of this module that the random mix draws from, with their weights.
pub(super) fn weighted(setting: &Setting) -> Vec<(u64, Spec)> {
    let mut random = Random::new(setting.seed ^ 0x756e_6576_656e);
    let mut faults = [LARGE_REQUESTS, HASTY, PATIENT, SLOW_HEARTBEAT].map(|flags| (1, Spec::Flags(flags))).to_vec();
    faults.extend([
        (1, Spec::LateLink { inbound: true }),
        (1, Spec::LateLink { inbound: false }),
        (2, Spec::StaleReplies { must_depose: false }),
        (1, Spec::RoundTrip { ms: random.between(50, 300), idle: false }),
        (1, Spec::RoundTrip { ms: random.between(50, 300), idle: true }),
        (2 * u64::from(setting.ours), Spec::Backup { ballast_mib: 4, count: 1 }),
    ]);
    faults
}

pub(super) fn flags(setting: &Setting) -> Plan {
    let rows = [
        (300, 500, Role::Follower(0), Spec::Flags(HASTY)),
        (2_000, 500, Role::Follower(1), Spec::Flags(SLOW_HEARTBEAT)),
        (4_000, 3_000, Role::All, Spec::Transfer { every_ms: 700 }),
        (8_000, 3_000, Role::Leader, Spec::Partition),
        (14_000, 1_000, Role::Leader, Spec::Kill),
        // Last, because a change of leader would discard a large entry that the followers cannot receive.
        (19_000, 1_500, Role::Leader, Spec::Flags(LARGE_REQUESTS)),
    ];
    plan("flags", setting, some(), schedule(rows))
}

pub(super) fn stale_read(setting: &Setting) -> Plan {
    let mut rows = vec![(300, 500, Role::Leader, Spec::Flags(MemberFlags::timing(100, 5_000)))];
    let stale = Spec::StaleReplies { must_depose: true };
    rows.extend((0..3).map(|round| (2_500 + round * 5_500, 0, Role::Leader, stale.clone())));
    rows.push((19_000, 1_500, Role::Leader, Spec::LateLink { inbound: true }));
    rows.push((22_000, 1_500, Role::Leader, Spec::LateLink { inbound: false }));
    plan("stale-read", setting, some(), schedule(rows))
}

pub(super) fn distance(setting: &Setting) -> Plan {
    let drawn = Random::new(setting.seed).between(50, 300);
    let rows = [
        (300, 12_000, Role::All, Spec::RoundTrip { ms: 120, idle: true }),
        (13_000, 8_000, Role::All, Spec::RoundTrip { ms: drawn, idle: false }),
        (21_500, 12_000, Role::All, Spec::RoundTrip { ms: 300, idle: true }),
    ];
    plan("distance", setting, some(), schedule(rows))
}

pub(super) fn backup(setting: &Setting) -> Plan {
    let at_ms = Random::new(setting.seed).between(200, 2_000);
    let rows = [(at_ms, 0, Role::Leader, Spec::Backup { ballast_mib: 96, count: 3 })];
    let mut crowds = some();
    crowds.push(crowd(Kind::Lease, 2, 50));
    plan("backup", setting, crowds, schedule(rows))
}

/// The path is filled in by [`Scenario::plan`](super::Scenario::plan); without it the run is rejected.
pub(super) fn upgrade(setting: &Setting) -> Plan {
    let upgrade = || Spec::Upgrade { from: PathBuf::new() };
    let first = if setting.seed.is_multiple_of(2) { Role::Leader } else { Role::Follower(0) };
    let rows = [
        (300, 0, first, upgrade()),
        (1_500, 2_500, Role::All, Spec::Transfer { every_ms: 600 }),
        (4_500, 0, Role::Follower(0), lag(setting)),
        (9_000, 0, Role::Leader, upgrade()),
        (11_000, 800, Role::Leader, Spec::Kill),
        (13_500, 0, Role::All, upgrade()),
        (15_500, 500, Role::All, Spec::Kill),
    ];
    let mut crowds = some();
    crowds.extend([crowd(Kind::Unique, 2, 20), crowd(Kind::Lease, 3, 50)]);
    plan("upgrade", setting, crowds, schedule(rows)).with_frequent_snapshots(setting)
}

/// Each fault of this module that needs no second binary, once and briefly.
pub(super) fn uneven(setting: &Setting) -> Plan {
    let mut rows = vec![
        (0, 5_000, Role::All, Spec::RoundTrip { ms: 120, idle: true }),
        (5_500, 0, Role::Leader, Spec::Flags(PATIENT)),
        (6_500, 0, Role::Leader, Spec::StaleReplies { must_depose: false }),
        (11_000, 500, Role::Leader, Spec::LateLink { inbound: false }),
    ];
    rows.extend(setting.ours.then_some((11_000, 0, Role::Follower(0), Spec::Backup { ballast_mib: 2, count: 1 })));
    let mut plan = plan("uneven", setting, some(), schedule(rows));
    plan.warm_up_ms = 1_000;
    plan
}
