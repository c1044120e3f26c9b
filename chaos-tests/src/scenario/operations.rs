//! Scenarios for an operator's work: membership changes, auth changes and restores.

use super::build::{Setting, crowd, lag, plan, schedule, snapshots_often, some};
use crate::fault::Spec;
use crate::model::random::Random;
use crate::nemesis::{Menu, Role, draw_operations, expand};
use crate::run::Plan;
use crate::traffic::etcd::Kind;

const LEARNER: Spec = Spec::AddLearner { isolate: false, promote: true };
const DRAWN_MS: u64 = 25_000;

type Row = (u64, u64, Role, Spec);

/// Membership changes wait for each other, so several may have the same time.
fn at(at_ms: u64, operation: Spec) -> Row {
    lasting(at_ms, 0, operation)
}

fn lasting(at_ms: u64, for_ms: u64, operation: Spec) -> Row {
    (at_ms, for_ms, Role::All, operation)
}

fn operated(name: &str, setting: &Setting, rows: impl IntoIterator<Item = Row>) -> Plan {
    let mut crowds = some();
    crowds.extend([crowd(Kind::Unique, 2, 40), crowd(Kind::Lease, 2, 50)]);
    let mut plan = plan(name, setting, crowds, schedule(rows));
    plan.flags.extend(snapshots_often(setting));
    if plan.faults().any(|fault| *fault == Spec::Auth) {
        plan.flags.push("--bcrypt-cost=4".to_owned());
    }
    plan
}

/// A follower is away while auth is enabled and changed, and learns of it from a snapshot.
pub(super) fn auth_over_snapshot(setting: &Setting) -> Plan {
    operated("S-18", setting, [(200, 0, Role::Follower(0), lag(setting)), lasting(500, 3_000, Spec::Auth)])
}

pub(super) fn wiped(setting: &Setting) -> Plan {
    let leader = setting.seed.is_multiple_of(2);
    let rows = [
        at(300, Spec::ReplaceMember { leader }),
        (600, 1_200, Role::Follower(0), Spec::Partition),
        lasting(3_000, 1_000, Spec::Restore { bump: false }),
    ];
    operated("S-28", setting, rows)
}

pub(super) fn members(setting: &Setting) -> Plan {
    let changes = [
        LEARNER,
        Spec::AddVoter,
        Spec::AddLearner { isolate: true, promote: true },
        LEARNER,
        Spec::UpdatePeerUrl { leader: true },
        Spec::RemoveMember { leader: false },
        Spec::RemoveMember { leader: false },
        Spec::ReplaceMember { leader: false },
    ];
    let mut plan = operated("members", setting, (1..).zip(changes).map(|(turn, change)| at(turn * 300, change)));
    plan.members = 1;
    plan
}

pub(super) fn auth(setting: &Setting) -> Plan {
    let rows = [
        lasting(200, 14_000, Spec::Auth),
        (2_000, 2_500, Role::Leader, Spec::Partition),
        (5_500, 800, Role::Follower(0), Spec::Kill),
        (8_000, 1_500, Role::Follower(1), Spec::Delay { ms: 100, jitter_ms: 100 }),
        (10_000, 1_500, Role::Leader, Spec::Pause),
        (13_000, 300, Role::All, Spec::Kill),
    ];
    operated("auth", setting, rows)
}

pub(super) fn restore(setting: &Setting) -> Plan {
    let mut random = Random::new(setting.seed);
    let rows = [
        lasting(random.between(200, 1_500), 1_000, Spec::Restore { bump: false }),
        (3_000, 800, Role::Leader, Spec::Kill),
        lasting(random.between(3_000, 5_000), 1_000, Spec::Restore { bump: true }),
        (6_500, 1_500, Role::Leader, Spec::Partition),
    ];
    operated("restore", setting, rows)
}

pub(super) fn drawn(setting: &Setting) -> Plan {
    let faults = vec![(3, Spec::Kill), (2, Spec::Pause), (3, Spec::Partition), (1, Spec::Deaf), (1, Spec::Mute)];
    let menu = Menu { faults, timeouts_ms: vec![1_000, 500], overlap_max: 2, length_ms: DRAWN_MS };
    let mut rows: Vec<Row> =
        expand(setting.seed, &menu).into_iter().map(|it| (it.at_ms, it.for_ms, it.on, it.fault)).collect();
    // The first draw that has any.
    let mut draws = (0..).map(|turn: u64| draw_operations(setting.seed ^ (turn << 40), DRAWN_MS));
    let operations = draws.find(|drawn| !drawn.is_empty()).unwrap_or_default();
    rows.extend(operations.into_iter().map(|(at_ms, for_ms, operation)| lasting(at_ms, for_ms, operation)));
    rows.sort_by_key(|(at_ms, ..)| *at_ms);
    let mut plan = operated("operations", setting, rows);
    // The strict check would hold most changes back until the other faults are over.
    plan.flags.push("--strict-reconfig-check=false".to_owned());
    plan
}
