//! The scenarios.

use std::path::Path;

use super::build::{Setting, crowd, everybody, lag, plan, schedule, snapshots_often, some};
use super::neighbours::{LEASES, LISTS, QUOTA, SORTS, WATCHERS, WRITERS, scenario as neighbour};
use super::{How, Scenario, archive, firewall, incidents, operations, uneven};
use crate::fault::{Damage, Sickness, Spec};
use crate::model::random::Random;
use crate::nemesis::{Menu, Planned, Role, expand};
use crate::run::Plan;
use crate::traffic::etcd::Kind;

/// A disk that ours fits on with its preallocated log, and etcd with its own.
pub(super) const DISK_MIB: u32 = 1_024;

/// Milliseconds that each fdatasync is held where the floor of an acknowledgement is measured.
const HELD_MS: u64 = 300;

const fn planned(name: &'static str, about: &'static str, plan: fn(&Setting) -> Plan) -> Scenario {
    Scenario { name, about, how: How::Plan(plan) }
}

const fn not(name: &'static str, about: &'static str, reason: &'static str) -> Scenario {
    Scenario { name, about, how: How::Not(reason) }
}

/// Every scenario, the catalogue's first.
pub static ALL: &[Scenario] = &[
    planned("S-01", "a single member acknowledges a write before its fsync (etcd#14370)", ack_before_sync),
    planned("S-02", "a crash between saving the applied index and the data (etcd#13766)", crashes),
    not(
        "S-03",
        "a crash during defragmentation rolls the revision back (etcd#14685)",
        "Fairlead defragments by a RocksDB compaction and swaps no file; etcd needs a build with failpoints",
    ),
    planned("S-04", "a crash between the batches of a compaction (etcd#17780)", crash_in_compaction),
    planned("S-05", "a read index is served although the leader has changed (etcd#20418 a)", reads_over_elections),
    planned("S-06", "a retried read index accepts an older response (etcd#20418 b)", reads_over_delay),
    planned("S-07", "a member that receives nothing from its peers serves stale reads (tikv#16069)", reads_of_the_deaf),
    planned("S-08", "a watch goes back in time after a snapshot install (etcd#15271)", watch_over_snapshot),
    planned("S-09", "a progress notification overtakes events (etcd#15220)", progress_flood),
    planned("S-10", "a slow watch loses events to a compaction (etcd#17529)", watches_and_compactions),
    planned("S-11", "the compacted revision's own tombstone is lost (etcd#18089, #19179)", tombstones),
    planned("S-12", "a watch from a future revision gets older events (etcd#20221)", future_watches),
    planned("S-13", "a deposed leader, stuck in a sync, revokes all leases (etcd#15247)", stuck_lessor),
    planned("S-14", "a renewal succeeds after the revoke (etcd 3.6.5)", renewals),
    planned("S-15", "a lock outlives its lease; a paused holder (etcd#11408, Jepsen)", paused_holders),
    planned("S-16", "a write that took effect is sent again (jetcd 2024, etcd#14890)", lost_answers),
    planned(
        "S-17",
        "a read at a compacted revision inside a Txn makes members diverge (etcd#18667)",
        old_reads_in_txns,
    ),
    planned(
        "S-18",
        "a member recovers from a snapshot without the auth state (etcd#14571)",
        operations::auth_over_snapshot,
    ),
    planned("S-19", "two snapshot installs close together, with compactions (etcd#18055, #20650)", two_snapshots),
    planned("S-20", "only one follower is cut off from the leader (Cloudflare 2020)", half_dead_switch),
    planned("S-21", "an uncommitted tail is kept after an election (ZooKeeper-2832)", uncommitted_tail),
    planned("S-22", "an acknowledgement before a follower's log is durable (ZooKeeper-4646)", power_cut_of_a_quorum),
    planned("S-23", "all members lose power at one instant", power_cut_of_all),
    planned("S-24", "a failed fsync is retried and treated as a success (ATC'20)", failed_sync),
    planned("S-25", "the leader's disk is full, then two disks are (etcd#3068)", full_disks),
    planned("S-26", "the logs of a minority are corrupted while those members are down", bit_rot),
    not(
        "S-27",
        "bugs of the raft library: commits without a quorum, purges during replication, lost responses",
        "they need event orders that only the simulation can force; it covers those possible with three voters and a readable log",
    ),
    planned(
        "S-28",
        "a wiped member returns under its old id and is replaced; then the cluster is restored",
        operations::wiped,
    ),
    planned("S-29", "a restarted leader continues to lead with unsynced state", leader_power_cut),
    planned("mixed", "random faults, one to three at a time, under all workloads", mixed),
    planned("mixed-long", "like mixed, for 90 seconds", mixed_long),
    planned("short", "a kill and a partition in ten seconds, as a test of the suite itself", short),
    planned("failover", "each fault of the leader, five seconds each", failover),
    planned("no-space", "the space quota is exceeded, then space is reclaimed", no_space),
    planned("clocks", "wall clocks jump by an hour", clocks),
    planned("flags", "members differ in timeouts, size limits and snapshot counts", uneven::flags),
    planned("stale-read", "a deposed leader gets replies that are older than a linearizable read", uneven::stale_read),
    planned("distance", "steady round trips of 50 to 300 ms: one term, and responses in time", uneven::distance),
    planned("backup", "backups beside compactions are restored and compared with the history", uneven::backup),
    planned(
        "archive",
        "restores to 50 revisions and 10 times of an archive that was written under faults",
        archive::full,
    ),
    planned("archive-short", "a few restores from an archive, after an outage and a kill", archive::short),
    planned("upgrade", "a rolling upgrade under load and faults; needs --upgrade-from", uneven::upgrade),
    planned(
        "uneven",
        "network delay, different flags, late replies and a backup, each once and briefly",
        uneven::uneven,
    ),
    planned("members", "1, 3, 5 and 3 members under load, until none of the first three is left", operations::members),
    planned("auth", "users and permissions change under partitions, kills and pauses", operations::auth),
    planned("restore", "the cluster is restored from a backup, then again with --bump-revision", operations::restore),
    planned(
        "operations",
        "membership changes, auth changes or a restore, drawn from the seed beside other faults",
        operations::drawn,
    ),
    planned(
        "damaged-log",
        "a single member starts on a damaged, cut or missing log segment or IDENTITY",
        incidents::damaged_log,
    ),
    planned(
        "damaged-state",
        "a single member with a purged log starts on a damaged, cut or missing file of its state",
        incidents::damaged_state,
    ),
    planned(
        "damaged-member",
        "one of three members starts on a damaged, cut or missing file",
        incidents::damaged_member,
    ),
    planned("rollback", "a follower restarts on an old copy of its data directory", incidents::rollback),
    planned("hidden-rollback", "the same, while the only member that knows of it is down", incidents::hidden_rollback),
    planned("dialling", "the leader or a follower cannot be dialled, or cannot dial", incidents::dialling),
    planned("slow-syncs", "every sync takes 450 ms to 1 s, across a restart of all members", incidents::slow_syncs),
    planned("slow-snapshot", "a snapshot crosses a slow link while writes go on", incidents::slow_snapshot),
    planned("lone-start", "clients meet a member that starts cut off, or 8 s before the others", incidents::lone_start),
    planned(
        "single-restart",
        "watches that require a leader are opened while a single member restarts",
        incidents::single_restart,
    ),
    planned("hung-disk", "no sync returns: at the leader, a follower, a learner and a majority", |setting| {
        incidents::sick("hung-disk", setting, Sickness::HungDisk)
    }),
    planned("filled-disk", "the disk is full: at the leader, a follower, a learner and a majority", |setting| {
        incidents::sick("filled-disk", setting, Sickness::FullDisk)
    }),
    planned("failing-disk", "every sync fails: at the leader, a follower, a learner and a majority", |setting| {
        incidents::sick("failing-disk", setting, Sickness::FailingDisk)
    }),
    planned("stalled-apply", "apply stalls: at the leader, a follower, a learner and a majority", |setting| {
        incidents::sick("stalled-apply", setting, Sickness::StalledApply)
    }),
    planned(
        "long-outage",
        "no process runs for longer than a TTL: at the leader, a follower, a learner and a majority",
        |setting| incidents::sick("long-outage", setting, Sickness::Down),
    ),
    planned("firewall", "random DROP, REJECT and reset rules on single directions of links", firewall::random),
    planned(
        "rejected-forward",
        "REJECT cuts a follower off after its forwarded put is committed",
        firewall::rejected_forward,
    ),
    planned("preferred-cut-off", "the preferred one of five members reaches only the leader", |setting| {
        firewall::preferred("preferred-cut-off", setting, 5)
    }),
    planned("preferred-link-down", "the link between two followers is down, and one is preferred", |setting| {
        firewall::preferred("preferred-link-down", setting, 3)
    }),
    planned(
        "rolling-renewals",
        "a rolling restart on slow disks, while one client renews 100 leases in turn",
        incidents::rolling_renewals,
    ),
    planned("standby", "a learner is promoted after all voters are lost, and they return", incidents::standby),
    neighbour!("writers", WRITERS, "a quiet client beside 256 writers of 100 kB"),
    neighbour!("writers-kill", WRITERS, "neighbour-writers, and a member is killed"),
    neighbour!("writers-long", WRITERS, "neighbour-writers-kill for 10 minutes"),
    neighbour!(
        "slow-link",
        WRITERS,
        "a quiet client beside 256 writers of 100 kB at one member, with links of 100 Mbit/s"
    ),
    neighbour!("slow-link-kill", WRITERS, "neighbour-slow-link, and a member is killed"),
    neighbour!("slow-link-long", WRITERS, "neighbour-slow-link-kill for 10 minutes"),
    neighbour!("lists", LISTS, "a quiet client beside 6 loops of unpaged lists of 200 MB"),
    neighbour!("lists-kill", LISTS, "neighbour-lists, and a member is killed"),
    neighbour!("lists-long", LISTS, "neighbour-lists-kill for 10 minutes"),
    neighbour!("sorts", SORTS, "a quiet client beside 128 loops that sort 50,000 keys"),
    neighbour!("sorts-kill", SORTS, "neighbour-sorts, and a member is killed"),
    neighbour!("sorts-long", SORTS, "neighbour-sorts-kill for 10 minutes"),
    neighbour!("watchers", WATCHERS, "a quiet client beside 20,000 watchers"),
    neighbour!("watchers-kill", WATCHERS, "neighbour-watchers, and a member is killed"),
    neighbour!("watchers-long", WATCHERS, "neighbour-watchers-kill for 10 minutes"),
    neighbour!("leases", LEASES, "a quiet client beside 20,000 leases that expire together"),
    neighbour!("leases-kill", LEASES, "neighbour-leases, and a member is killed"),
    neighbour!("leases-long", LEASES, "neighbour-leases-kill for 10 minutes"),
    neighbour!("quota", QUOTA, "a quiet client beside a writer that fills the quota"),
    neighbour!("quota-kill", QUOTA, "neighbour-quota, and a member is killed"),
    neighbour!("quota-long", QUOTA, "neighbour-quota-kill for 10 minutes"),
];

fn ack_before_sync(setting: &Setting) -> Plan {
    // The power goes while syncs are held, each time at another moment between two of them: what was acknowledged too early may
    // be durable a moment later.
    let rows = (0..4).flat_map(|round| {
        let at = 500 + round * 5_000;
        let held = (at, 2_500, Role::All, Spec::SlowFsync { delay_ms: HELD_MS });
        [held, (at + 1_600 + round * 170, 200, Role::All, Spec::PowerCut)]
    });
    let mut plan = plan("S-01", setting, vec![crowd(Kind::Unique, 4, 5)], schedule(rows));
    plan.members = 1;
    plan.disk_mib = Some(DISK_MIB);
    plan.request_ms = 4_000;
    plan
}

fn crashes(setting: &Setting) -> Plan {
    let mut random = Random::new(setting.seed);
    let rows = (0..12).map(|round| {
        let on = [Role::Leader, Role::Follower(0), Role::Follower(1)][random.below(3) as usize];
        (500 + round * 1_600, random.between(200, 900), on, Spec::Kill)
    });
    plan("S-02", setting, some(), schedule(rows)).with_frequent_snapshots(setting)
}

fn crash_in_compaction(setting: &Setting) -> Plan {
    let mut rows = vec![(200, 14_000, Role::All, Spec::Compact { every_ms: 100 })];
    rows.extend((0..6).map(|round| (1_500 + round * 2_000, 500, Role::Follower(round as u8), Spec::Kill)));
    plan("S-04", setting, some(), schedule(rows))
}

fn reads_over_elections(setting: &Setting) -> Plan {
    let mut random = Random::new(setting.seed);
    let mut rows = vec![(0, 12_000, Role::All, Spec::Transfer { every_ms: 700 })];
    rows.extend((0..5).map(|round| (500 + round * 2_300, random.between(300, 3_000), Role::Leader, Spec::Pause)));
    plan("S-05", setting, some(), schedule(rows))
}

fn reads_over_delay(setting: &Setting) -> Plan {
    let rows = [
        (500, 6_000, Role::Leader, Spec::Delay { ms: 350, jitter_ms: 0 }),
        (8_000, 5_000, Role::Follower(0), Spec::Delay { ms: 300, jitter_ms: 300 }),
    ];
    let mut plan = plan("S-06", setting, some(), schedule(rows));
    plan.request_ms = 2_500;
    plan
}

fn reads_of_the_deaf(setting: &Setting) -> Plan {
    let rows = [
        (500, 4_000, Role::Leader, Spec::Deaf),
        (7_000, 4_000, Role::Leader, Spec::Mute),
        (13_000, 3_000, Role::Leader, Spec::Pause),
    ];
    plan("S-07", setting, some(), schedule(rows))
}

fn watch_over_snapshot(setting: &Setting) -> Plan {
    plan("S-08", setting, some(), schedule([(500, 0, Role::Follower(0), lag(setting))]))
        .with_frequent_snapshots(setting)
}

fn progress_flood(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Register, 8, 5), crowd(Kind::Watch, 20, 10)];
    let rows = [(500, 4_000, Role::Follower(0), Spec::Delay { ms: 20, jitter_ms: 60 })];
    plan("S-09", setting, crowds, schedule(rows))
}

fn watches_and_compactions(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Register, 8, 5), crowd(Kind::Watch, 12, 20)];
    let rows = [
        (0, 9_000, Role::All, Spec::Compact { every_ms: 200 }),
        (1_000, 3_000, Role::Follower(0), Spec::Bandwidth { bytes_per_second: 40_000 }),
        (5_000, 2_000, Role::Follower(1), Spec::Pause),
    ];
    plan("S-10", setting, crowds, schedule(rows))
}

fn tombstones(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Compact, 4, 50), crowd(Kind::Register, 4, 20), crowd(Kind::Watch, 8, 20)];
    plan("S-11", setting, crowds, schedule([(3_000, 1_500, Role::Leader, Spec::Kill)]))
}

fn future_watches(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Register, 5, 25), crowd(Kind::Watch, 16, 20)];
    plan("S-12", setting, crowds, schedule([(500, 0, Role::Follower(1), lag(setting))]))
        .with_frequent_snapshots(setting)
}

fn stuck_lessor(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Lease, 24, 30), crowd(Kind::Register, 4, 25)];
    let rows =
        [(1_000, 8_000, Role::Leader, Spec::SlowFsync { delay_ms: 4_000 }), (12_000, 4_000, Role::Leader, Spec::Pause)];
    plan("S-13", setting, crowds, schedule(rows))
}

fn renewals(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Lease, 20, 10), crowd(Kind::Register, 3, 25)];
    let rows =
        [(500, 5_000, Role::All, Spec::Transfer { every_ms: 800 }), (6_500, 2_500, Role::Leader, Spec::Partition)];
    plan("S-14", setting, crowds, schedule(rows))
}

fn paused_holders(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::Lock, 8, 20), crowd(Kind::Election, 4, 20), crowd(Kind::Register, 3, 25)];
    let rows = [(1_000, 6_000, Role::Leader, Spec::Pause), (9_000, 6_000, Role::Follower(0), Spec::Pause)];
    plan("S-15", setting, crowds, schedule(rows))
}

fn lost_answers(setting: &Setting) -> Plan {
    let rows = [
        (500, 3_000, Role::Follower(0), Spec::HalfOpen),
        (5_000, 1_500, Role::Leader, Spec::Reset),
        (8_000, 3_000, Role::Leader, Spec::HalfOpen),
    ];
    plan("S-16", setting, some(), schedule(rows))
}

fn old_reads_in_txns(setting: &Setting) -> Plan {
    let crowds = vec![crowd(Kind::OldTxn, 10, 10), crowd(Kind::Compact, 2, 100), crowd(Kind::Watch, 2, 50)];
    plan("S-17", setting, crowds, schedule([(2_000, 1_000, Role::Follower(0), Spec::Pause)]))
}

fn two_snapshots(setting: &Setting) -> Plan {
    let rows = [
        (200, 0, Role::Follower(0), lag(setting)),
        (300, 0, Role::Follower(0), lag(setting)),
        (0, 8_000, Role::All, Spec::Compact { every_ms: 200 }),
    ];
    plan("S-19", setting, some(), schedule(rows)).with_frequent_snapshots(setting)
}

fn half_dead_switch(setting: &Setting) -> Plan {
    let mut plan = plan("S-20", setting, some(), schedule([(1_000, 20_000, Role::Leader, Spec::Ring)]));
    // Elections, and none without end.
    plan.limits.write_gap_ms = 8_000;
    plan
}

fn uncommitted_tail(setting: &Setting) -> Plan {
    let rows = (0..3).flat_map(|round| {
        let at = 500 + round * 8_000;
        [(at, 3_500, Role::Leader, Spec::Partition), (at + 2_000, 400, Role::All, Spec::Kill)]
    });
    plan("S-21", setting, some(), schedule(rows))
}

fn power_cut_of_a_quorum(setting: &Setting) -> Plan {
    let mut crowds = some();
    crowds.push(crowd(Kind::Unique, 4, 10));
    crowds.push(crowd(Kind::Lease, 4, 20));
    let rows = (0..3).flat_map(|round| {
        let at = 500 + round * 6_000;
        [(at, 900, Role::Follower(0), Spec::Kill), (at + 1_100, 300, Role::Majority, Spec::PowerCut)]
    });
    Plan { disk_mib: Some(DISK_MIB), ..plan("S-22", setting, crowds, schedule(rows)) }
}

fn power_cut_of_all(setting: &Setting) -> Plan {
    let mut crowds = some();
    crowds.push(crowd(Kind::Unique, 6, 5));
    let rows = (0..4).map(|round| (1_000 + round * 5_000, 200, Role::All, Spec::PowerCut));
    Plan { disk_mib: Some(DISK_MIB), ..plan("S-23", setting, crowds, schedule(rows)) }
}

fn failed_sync(setting: &Setting) -> Plan {
    let mut crowds = some();
    crowds.push(crowd(Kind::Unique, 4, 10));
    let rows = [
        (500, 1_000, Role::Leader, Spec::FailFsync),
        // No quorum can sync: an acknowledgement now is one of a write that is nowhere.
        (6_000, 1_000, Role::Majority, Spec::FailFsync),
        (12_000, 200, Role::All, Spec::PowerCut),
    ];
    Plan { disk_mib: Some(DISK_MIB), ..plan("S-24", setting, crowds, schedule(rows)) }
}

fn full_disks(setting: &Setting) -> Plan {
    let rows = [(1_000, 5_000, Role::Leader, Spec::DiskFull), (10_000, 4_000, Role::Majority, Spec::DiskFull)];
    let mut plan = plan("S-25", setting, some(), schedule(rows));
    // As long as the longer fault, and an election with all its deadlines.
    plan.limits.write_gap_ms = 12_000;
    plan.disk_mib = Some(DISK_MIB);
    // A log of small files, which soon needs a new one.
    plan.flags = snapshots_often(setting);
    plan
}

fn bit_rot(setting: &Setting) -> Plan {
    let rows = [
        (1_000, 1_000, Role::Follower(0), Spec::Corrupt { damage: Damage::Flip }),
        (6_000, 1_000, Role::Leader, Spec::Corrupt { damage: Damage::Torn }),
    ];
    plan("S-26", setting, some(), schedule(rows))
}

fn leader_power_cut(setting: &Setting) -> Plan {
    let rows = (0..4).map(|round| (1_000 + round * 4_500, 0, Role::Leader, Spec::PowerCut));
    Plan { disk_mib: Some(DISK_MIB), ..plan("S-29", setting, some(), schedule(rows)) }
}

/// Everything that needs no rights beyond tracing.
fn menu(setting: &Setting, length_ms: u64, upgrade_from: Option<&Path>) -> Menu {
    let mut faults = vec![
        (4, Spec::Kill),
        (2, Spec::Terminate),
        (4, Spec::Pause),
        (4, Spec::Partition),
        (2, Spec::Deaf),
        (2, Spec::Mute),
        (2, Spec::Ring),
        (2, Spec::HalfOpen),
        (2, Spec::Delay { ms: 30, jitter_ms: 120 }),
        (2, Spec::Reset),
        (1, Spec::Bandwidth { bytes_per_second: 60_000 }),
        (2, Spec::SlowFsync { delay_ms: 150 }),
        (2, Spec::Transfer { every_ms: 600 }),
        (2, Spec::Compact { every_ms: 200 }),
        (u64::from(setting.ours), lag(setting)),
    ];
    faults.extend(uneven::weighted(setting));
    faults.extend(upgrade_from.map(|from| (3, Spec::Upgrade { from: from.to_owned() })));
    // Election, lease, watch.
    Menu { faults, timeouts_ms: vec![1_000, 2_000, 500], overlap_max: 3, length_ms }
}

/// Keeps one upgrade and puts it first: a cluster is upgraded once, and faults after it test the target, not the older binary.
fn upgrade_first(drawn: Vec<Planned>) -> Vec<Planned> {
    let (upgrades, others): (Vec<_>, Vec<_>) =
        drawn.into_iter().partition(|it| matches!(it.fault, Spec::Upgrade { .. }));
    let shift_ms = if upgrades.is_empty() { 0 } else { 1_000 };
    let first = upgrades.into_iter().take(1).map(|it| (0, it.for_ms, it.on, it.fault));
    schedule(first.chain(others.into_iter().map(|it| (it.at_ms + shift_ms, it.for_ms, it.on, it.fault))))
}

/// The plan of `mixed` or `mixed-long`.
pub(super) fn mix(name: &str, setting: &Setting, upgrade_from: Option<&Path>) -> Plan {
    let length_ms = if name == "mixed-long" { 90_000 } else { 25_000 };
    let drawn = expand(setting.seed, &menu(setting, length_ms, upgrade_from));
    plan(name, setting, everybody(setting), upgrade_first(drawn)).with_frequent_snapshots(setting)
}

fn mixed(setting: &Setting) -> Plan {
    mix("mixed", setting, None)
}

fn mixed_long(setting: &Setting) -> Plan {
    mix("mixed-long", setting, None)
}

fn short(setting: &Setting) -> Plan {
    let rows = [(300, 900, Role::Leader, Spec::Kill), (3_000, 1_200, Role::Follower(0), Spec::Partition)];
    let mut plan = plan("short", setting, everybody(setting), schedule(rows));
    plan.warm_up_ms = 1_500;
    plan.liveness_ms = 2_000;
    plan
}

fn failover(setting: &Setting) -> Plan {
    let faults = [Spec::Kill, Spec::Pause, Spec::Partition, Spec::Deaf, Spec::Mute];
    let rows = (0..).zip(faults).map(|(round, fault)| (500 + round * 9_000, 5_000, Role::Leader, fault));
    plan("failover", setting, some(), schedule(rows))
}

fn no_space(setting: &Setting) -> Plan {
    let rows = [(500, 1_000, Role::All, Spec::NoSpace { bytes: 64 << 20 })];
    let mut plan = plan("no-space", setting, some(), schedule(rows));
    plan.flags.push("--quota-backend-bytes=16777216".to_owned());
    plan
}

fn clocks(setting: &Setting) -> Plan {
    let mut crowds = some();
    crowds.push(crowd(Kind::Lease, 6, 30));
    let rows = [
        (500, 4_000, Role::Leader, Spec::ClockJump { seconds: 3_600 }),
        (6_000, 4_000, Role::Follower(0), Spec::ClockJump { seconds: -3_600 }),
    ];
    let mut plan = plan("clocks", setting, crowds, schedule(rows));
    plan.clocks = true;
    plan
}
