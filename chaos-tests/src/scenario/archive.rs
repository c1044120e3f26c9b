//! Scenarios for the continuous archive and for restores to a point in it.

use super::build::{Setting, crowd, plan, schedule, snapshots_often};
use crate::fault::Spec;
use crate::fault::archive::UNARCHIVED_MIB_MAX;
use crate::model::random::Random;
use crate::nemesis::Role;
use crate::run::Plan;
use crate::traffic::etcd::Kind;

const OUTAGE: Spec = Spec::ArchiveOutage { flood_mib: 0 };
const OVERFLOW: Spec = Spec::ArchiveOutage { flood_mib: UNARCHIVED_MIB_MAX + 16 };

fn archived(name: &str, setting: &Setting, rows: Vec<(u64, u64, Role, Spec)>) -> Plan {
    let crowds = vec![
        crowd(Kind::Register, 8, 30),
        crowd(Kind::Txn, 4, 30),
        // Keys that are never overwritten keep a lost write visible.
        crowd(Kind::Unique, 1, 100),
        crowd(Kind::Lease, 4, 50),
        crowd(Kind::Watch, 2, 80),
        crowd(Kind::Compact, 1, 400),
    ];
    let mut plan = plan(name, setting, crowds, schedule(rows));
    plan.flags.extend(["--archive-interval=300ms", "--backup-interval=20s", "--archive-retention=100"].map(Into::into));
    plan
}

pub(super) fn full(setting: &Setting) -> Plan {
    let mut random = Random::new(setting.seed);
    let mut around = |at_ms: u64| at_ms + random.below(600);
    let rows = vec![
        (0, 0, Role::All, Spec::Archive { revisions: 50, times: 10 }),
        (around(1_500), 800, Role::Leader, Spec::Kill),
        (around(6_000), 3_000, Role::Leader, Spec::Partition),
        // The leader changes during this outage, so followers have to keep the unarchived log too.
        (around(13_000), 7_000, Role::All, OUTAGE),
        (around(14_000), 3_000, Role::All, Spec::Compact { every_ms: 200 }),
        (around(17_000), 800, Role::Leader, Spec::Kill),
        (around(23_000), 300, Role::All, Spec::Kill),
        (around(27_000), 2_000, Role::All, Spec::Transfer { every_ms: 600 }),
        (around(31_000), 5_000, Role::All, OUTAGE),
        (around(33_000), 300, Role::All, Spec::Kill),
        // Last, because a restart would reset the count of gaps. After the kill of all, a new leader first waits 12 s for the old one.
        (around(56_000), 2_000, Role::All, OVERFLOW),
    ];
    let mut plan = archived("archive", setting, rows);
    // Members would purge the log during each outage, if the archive did not hold it.
    plan.flags.extend(snapshots_often(setting));
    plan.liveness_ms = 8_000;
    plan
}

pub(super) fn short(setting: &Setting) -> Plan {
    let rows = vec![
        (0, 0, Role::All, Spec::Archive { revisions: 3, times: 2 }),
        (1_000, 1_500, Role::All, OUTAGE),
        (1_500, 300, Role::Leader, Spec::Kill),
    ];
    Plan { warm_up_ms: 1_000, ..archived("archive-short", setting, rows) }
}
