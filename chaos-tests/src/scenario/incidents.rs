//! Scenarios of incidents: damaged files, a rollback, one-way dialling, slow syncs, a slow snapshot, starts without a quorum,
//! and sick members.
//!
//! The members have the default timeouts. The traffic is light, because the scripts send the requests that matter.

use super::build::{Setting, crowd, plan, schedule};
use super::table::DISK_MIB;
use crate::fault::{DataFile, FileDamage, Sickness, Spec, Victims};
use crate::nemesis::Role;
use crate::run::Plan;
use crate::traffic::etcd::Kind;

/// A plan from (for, incident). Incidents wait for each other.
fn incidents(name: &str, setting: &Setting, rows: impl IntoIterator<Item = (u64, Spec)>) -> Plan {
    let row = |(turn, (for_ms, it)): (u64, _)| (turn * 100, for_ms, Role::All, it);
    let crowds = vec![crowd(Kind::Register, 3, 100), crowd(Kind::Unique, 2, 100), crowd(Kind::Watch, 1, 200)];
    let mut plan = plan(name, setting, crowds, schedule((1..).zip(rows).map(row)));
    if setting.ours {
        // Holds all that a run writes, and is quick to copy.
        plan.flags = vec!["--log-segment-bytes=4MiB".to_owned()];
    }
    (plan.warm_up_ms, plan.liveness_ms) = (1_000, 2_000);
    // Most watches are attempts at members that are down.
    (plan.limits.rate_floor, plan.limits.watch_floor_percent) = (10, 0);
    plan
}

/// Damage to each file in turn. Four consecutive seeds give each file every kind of damage.
fn damage_each(setting: &Setting, files: &[DataFile]) -> Vec<(u64, Spec)> {
    let damages = FileDamage::ALL.into_iter().cycle().skip(setting.seed as usize % FileDamage::ALL.len());
    files.iter().zip(damages).map(|(&file, damage)| (0, Spec::DamagedFile { file, damage })).collect()
}

pub(super) fn damaged_log(setting: &Setting) -> Plan {
    let mut rows = vec![(0, Spec::DamagedFile { file: DataFile::FlushedSegment, damage: FileDamage::ChangedByte })];
    rows.extend(damage_each(setting, &[DataFile::NewestSegment, DataFile::FlushedSegment, DataFile::Identity]));
    let flags = vec!["--log-segment-bytes=128KiB".to_owned()];
    Plan { members: 1, flags, ..incidents("damaged-log", setting, rows) }
}

pub(super) fn damaged_state(setting: &Setting) -> Plan {
    let mut rows = vec![(0, Spec::DamagedFile { file: DataFile::EngineCurrent, damage: FileDamage::Missing })];
    let files = [DataFile::Manifest, DataFile::Table, DataFile::Generation, DataFile::EngineCurrent];
    rows.extend(damage_each(setting, &files));
    Plan { members: 1, ..incidents("damaged-state", setting, rows) }.with_frequent_snapshots(setting)
}

pub(super) fn damaged_member(setting: &Setting) -> Plan {
    let files = [DataFile::Identity, DataFile::NewestSegment, DataFile::Manifest, DataFile::Table];
    incidents("damaged-member", setting, damage_each(setting, &files)).with_frequent_snapshots(setting)
}

pub(super) fn rollback(setting: &Setting) -> Plan {
    incidents("rollback", setting, vec![(0, Spec::Rollback); 2])
}

pub(super) fn hidden_rollback(setting: &Setting) -> Plan {
    incidents("hidden-rollback", setting, [(6_000, Spec::HiddenRollback)])
}

pub(super) fn dialling(setting: &Setting) -> Plan {
    let cases = [(true, true), (true, false), (false, true), (false, false)];
    incidents("dialling", setting, cases.map(|(leader, inbound)| (4_000, Spec::Dialling { leader, inbound })))
}

pub(super) fn slow_syncs(setting: &Setting) -> Plan {
    let delay_ms = [900, 450, 1_000, 600, 750][setting.seed as usize % 5];
    let rows = [true, false].map(|restart| (2_000, Spec::SlowSyncs { delay_ms, restart }));
    Plan { request_ms: 5 * delay_ms, ..incidents("slow-syncs", setting, rows) }
}

/// A round of renewals that each wait for a sync would take twice the TTL.
pub(super) fn rolling_renewals(setting: &Setting) -> Plan {
    incidents("rolling-renewals", setting, [(0, Spec::RollingRenewals { leases: 100, delay_ms: 200 })])
}

/// Both sites run for longer than the old leader needs to call the standby again and again.
pub(super) fn standby(setting: &Setting) -> Plan {
    incidents("standby", setting, [(4_000, Spec::Standby)])
}

pub(super) fn slow_snapshot(setting: &Setting) -> Plan {
    incidents("slow-snapshot", setting, [(10_000, Spec::SlowSnapshot)]).with_frequent_snapshots(setting)
}

pub(super) fn lone_start(setting: &Setting) -> Plan {
    incidents("lone-start", setting, [(4_000, Spec::IsolatedStart), (8_000, Spec::StaggeredStart)])
}

pub(super) fn single_restart(setting: &Setting) -> Plan {
    Plan { members: 1, ..incidents("single-restart", setting, vec![(0, Spec::StaggeredStart); 3]) }
}

/// One column of the matrix, at the default flags. The seed decides which victims come first.
pub(super) fn sick(name: &str, setting: &Setting, sickness: Sickness) -> Plan {
    let mut rows = Victims::ALL.map(|victims| (0, Spec::Sick { victims, sickness }));
    rows.rotate_left(setting.seed as usize % Victims::ALL.len());
    let disk_mib = (sickness == Sickness::FullDisk).then_some(DISK_MIB);
    let mut plan = Plan { flags: Vec::new(), disk_mib, ..incidents(name, setting, rows) };
    plan.limits.about = vec![40, 41];
    plan
}
