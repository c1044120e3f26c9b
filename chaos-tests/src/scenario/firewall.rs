//! Scenarios with the kernel's firewall. The members have the default timeouts, and run in network namespaces.

use super::build::{Setting, crowd, everybody, plan, schedule};
use crate::fault::{Firewall, FirewallAction, Spec};
use crate::model::random::Random;
use crate::nemesis::Role;
use crate::run::Plan;
use crate::traffic::etcd::Kind;

/// Below and above an election timeout, and above the 5 s after which a peer connection times out.
const DURATIONS_MS: [u64; 3] = [600, 2_500, 6_000];

fn spec(firewall: Firewall) -> Spec {
    Spec::Firewall(firewall)
}

/// A plan with little traffic, for faults that depend on timing.
fn light(name: &str, setting: &Setting, rows: impl IntoIterator<Item = (u64, u64, Role, Spec)>) -> Plan {
    let crowds = vec![crowd(Kind::Register, 5, 100), crowd(Kind::Unique, 2, 100)];
    let mut plan = plan(name, setting, crowds, schedule(rows));
    (plan.warm_up_ms, plan.limits.rate_floor) = (1_000, 10);
    plan
}

/// Waves of rules on the leader's links. Each action comes once with each duration, in a random order and direction. Half of the
/// waves have a second rule, on the way back or on the other follower's link.
pub(super) fn random(setting: &Setting) -> Plan {
    let mut random = Random::new(setting.seed);
    let mut waves: Vec<_> = FirewallAction::ALL.iter().flat_map(|it| DURATIONS_MS.map(|ms| (*it, ms))).collect();
    let (mut rows, mut at_ms) = (Vec::new(), 300);
    for left in (1..=waves.len() as u64).rev() {
        let (action, for_ms) = waves.swap_remove(random.below(left) as usize);
        let (follower, inbound) = (u8::from(random.chance(500)), random.chance(500));
        rows.push((at_ms, for_ms, Role::Follower(follower), spec(Firewall::Link { action, inbound })));
        if random.chance(500) {
            let action = random.pick(&FirewallAction::ALL).copied().unwrap_or(action);
            let (follower, inbound) = if random.chance(700) { (follower, !inbound) } else { (1 - follower, inbound) };
            rows.push((at_ms, for_ms, Role::Follower(follower), spec(Firewall::Link { action, inbound })));
        }
        at_ms += for_ms + random.between(1_500, 2_500);
    }
    plan("firewall", setting, everybody(setting), schedule(rows))
}

/// Three rounds, because a stall of 300 ms at the wrong moment hides the bug.
pub(super) fn rejected_forward(setting: &Setting) -> Plan {
    let row = |round: u8| {
        let follower = Role::Follower(round + (setting.seed % 2) as u8);
        (300 + u64::from(round) * 10_000, 0, follower, spec(Firewall::RejectedForward))
    };
    light("rejected-forward", setting, (0..3).map(row))
}

/// The fault lasts for three times the delay of a hand-over.
pub(super) fn preferred(name: &str, setting: &Setting, members: usize) -> Plan {
    let follower = Role::Follower((setting.seed % 4) as u8);
    Plan { members, ..light(name, setting, [(300, 15_000, follower, spec(Firewall::PreferredCutOff))]) }
}
