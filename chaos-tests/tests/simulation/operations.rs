//! Simulated runs that aim at membership changes, auth and restores. Each asserts that its faults took effect.

use std::collections::BTreeSet;

use fairlead_chaos_tests::fault::Spec;
use fairlead_chaos_tests::simulation::{Blow, Plan, STEPS, Whom};

use super::uneven::{checked, passes, plan, witnessed};
use super::{Folder, SEEDS_TEST};

fn at(at_ms: u64, for_ms: u64, operation: Spec) -> (u64, u64, Whom, Blow) {
    (at_ms, for_ms, Whom::Leader, Blow::Operation(operation))
}

/// A learner is cut off together with the leader.
pub(super) fn isolated_learner(seed: u64) -> Plan {
    plan(seed, &[at(100, 0, Spec::AddLearner { isolate: true, promote: false })])
}

/// S-18: a follower learns from a snapshot that auth was enabled and changed.
pub(super) fn auth_over_snapshot(seed: u64) -> Plan {
    plan(seed, &[(100, 2_600, Whom::Follower(0), Blow::Lag), at(200, 1_200, Spec::Auth)])
}

/// Runs a plan twice, or once for `make test`, and returns the first run.
pub(super) fn passes_twice_alike(plan: &Plan, folder: &Folder, name: &str) -> fairlead_chaos_tests::run::Ran {
    let ran = passes(plan, folder, name);
    if super::is_quick() {
        return ran;
    }
    let again = passes(plan, folder, &format!("{name}-again"));
    let read = |path| std::fs::read(path).expect("it was written");
    assert!(read(&ran.history) == read(&again.history), "two runs of one plan differ");
    ran
}

#[test]
fn one_three_five_three_members_lose_nothing_and_none_of_the_first_three_is_left() {
    let learner = Spec::AddLearner { isolate: false, promote: true };
    let (remove, replace) = (Spec::RemoveMember { leader: false }, Spec::ReplaceMember { leader: false });
    let update = Spec::UpdatePeerUrl { leader: true };
    let changes = [Spec::AddVoter, learner.clone(), learner, Spec::AddVoter, update, remove.clone(), remove, replace];
    let rows: Vec<_> = (1..).zip(changes).map(|(turn, change)| at(turn * 10, 0, change)).collect();
    let folder = Folder::new();
    let ran = passes(&Plan { members: 1, ..plan(1, &rows) }, &folder, "members");
    assert_eq!(witnessed(&ran, "voters"), 2 + 3 + 4 + 5 + 5 + 4 + 3 + 3);
    assert!(witnessed(&ran, "exits") >= 4, "each removed member exits, and again after its restart");
    assert!(checked(&ran, "removed") > 20 && checked(&ran, "member lists") > 16);
}

#[test]
fn auth_and_a_replacement_under_a_power_cut_are_deterministic() {
    let rows = [
        at(100, 1_500, Spec::Auth),
        at(200, 0, Spec::ReplaceMember { leader: true }),
        (1_200, 200, Whom::Leader, Blow::PowerCutOfAll),
    ];
    let folder = Folder::new();
    let ran = passes_twice_alike(&plan(1, &rows), &folder, "auth");
    assert!(checked(&ran, "permissions") > 50 && checked(&ran, "auth state") >= 3);
}

#[test]
fn cluster_goes_on_after_restores_with_and_without_a_bump_and_is_deterministic() {
    let restore = |at_ms, bump| at(at_ms, 400, Spec::Restore { bump });
    let rows = [restore(100, true), (500, 100, Whom::Leader, Blow::PowerCutOfAll), restore(600, false)];
    let folder = Folder::new();
    let ran = passes_twice_alike(&plan(1, &rows), &folder, "restore");
    assert_eq!(checked(&ran, "restore"), 3 * 2 + 3);
}

#[test]
fn seeds_of_every_run_draw_every_kind_of_operation() {
    let strikes = SEEDS_TEST.flat_map(|seed| Plan::of(seed, STEPS).schedule);
    let kinds: BTreeSet<&str> = strikes.map(|strike| strike.blow.kind()).collect();
    assert!(["F-71", "F-77", "F-78", "F-79"].iter().all(|kind| kinds.contains(kind)), "{kinds:?}");
    let plan = Plan::of(1, STEPS);
    assert_eq!(serde_json::from_value::<Plan>(serde_json::to_value(&plan).expect("it serializes")).ok(), Some(plan));
}
