//! Scenarios of a quiet client beside a neighbour.
//!
//! A name has the neighbour and a suffix. With `-kill`, a member is killed halfway. With `-long`, the same takes ten minutes.

use super::build::{Setting, crowd, plan, schedule};
use crate::fault::Spec;
use crate::nemesis::Role;
use crate::run::Plan;
use crate::traffic::etcd::{Kind, Neighbour};

pub(super) const WRITERS: Neighbour = Neighbour::Writers { clients: 256 };
pub(super) const LISTS: Neighbour = Neighbour::Lists { clients: 6, keys: 2_000 };
pub(super) const SORTS: Neighbour = Neighbour::Sorts { clients: 128, keys: 50_000 };
pub(super) const WATCHERS: Neighbour = Neighbour::Watchers { watchers: 20_000 };
pub(super) const LEASES: Neighbour = Neighbour::Leases { leases: 20_000, seconds: 20 };
pub(super) const QUOTA: Neighbour = Neighbour::Quota;

const LONG_MS: u64 = 600_000;
const DOWN_MS: u64 = 5_000;
/// 100 Mbit/s.
const SLOW_LINK: Spec = Spec::Bandwidth { bytes_per_second: 12_500_000 };

/// A row of the table of scenarios.
macro_rules! scenario {
    ($name:literal, $neighbour:expr, $about:literal) => {{
        const NAME: &str = concat!("neighbour-", $name);
        planned(NAME, $about, |setting| super::neighbours::beside($neighbour, NAME, setting))
    }};
}
pub(super) use scenario;

/// The plan of the scenario `name`. A `slow-link` has both clients on one follower.
pub(super) fn beside(neighbour: Neighbour, name: &str, setting: &Setting) -> Plan {
    let (is_long, has_slow_links) = (name.ends_with("-long"), name.contains("slow-link"));
    let for_ms = match neighbour {
        _ if is_long => LONG_MS,
        Neighbour::Leases { .. } => 50_000,
        _ => 20_000,
    };
    let mut rows =
        vec![(0, for_ms, if has_slow_links { Role::Follower(0) } else { Role::All }, Spec::Neighbour(neighbour))];
    if has_slow_links {
        // The links of two members are all three.
        rows.extend([Role::Leader, Role::Follower(0)].map(|on| (0, for_ms, on, SLOW_LINK)));
    }
    if matches!(neighbour, Neighbour::Writers { .. } | Neighbour::Leases { .. } | Neighbour::Quota) {
        rows.push((0, for_ms, Role::All, Spec::Compact { every_ms: 5_000 }));
    }
    if is_long || name.ends_with("-kill") {
        let victim = if setting.seed.is_multiple_of(2) { Role::Follower(1) } else { Role::Leader };
        // No member can catch up while writers take all that the log and the links can carry.
        let (at_ms, down_ms) = match neighbour {
            Neighbour::Writers { .. } => (for_ms - 2 * DOWN_MS, 2 * DOWN_MS),
            _ => (for_ms / 2, DOWN_MS),
        };
        rows.push((at_ms, down_ms, victim, Spec::Kill));
    }
    let mut plan = plan(name, setting, vec![crowd(Kind::Register, 2, 200)], schedule(rows));
    let quota_mib: u64 = if neighbour == QUOTA { 64 } else { 8 << 10 };
    plan.flags = vec![format!("--quota-backend-bytes={}", quota_mib << 20)];
    if !setting.ours {
        // etcd keeps that many entries in memory, whatever their size.
        plan.flags.push("--snapshot-count=1000".to_owned());
    }
    (plan.request_ms, plan.warm_up_ms, plan.limits.rate_floor) = (5_000, 1_000, 2);
    plan.limits.about = if neighbour == LEASES { vec![41, 94, 95] } else { vec![41, 94] };
    plan
}
