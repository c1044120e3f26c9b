//! Simulated runs that aim at one fault each: distance, stale replies, backups. Each asserts that its fault took effect.

use fairlead_chaos_tests::check::Verdict;
use fairlead_chaos_tests::fault::{MemberFlags, Spec};
use fairlead_chaos_tests::history::{Event, FaultStep};
use fairlead_chaos_tests::run::{Ran, judge_history};
use fairlead_chaos_tests::simulation::{Blow, Plan, Strike, Whom, run};

use super::{Folder, complaint};

/// Steps of a run that are not part of its safety phase.
const OTHER_STEPS: u64 = 3_500;

/// A plan from (at, for, on, blow).
pub(super) fn plan(seed: u64, rows: &[(u64, u64, Whom, Blow)]) -> Plan {
    let end = rows.iter().map(|(at_ms, for_ms, ..)| at_ms + for_ms).max().unwrap_or(0);
    let strike = |(number, (at_ms, for_ms, on, blow))| Strike { number, at_ms, for_ms, on, blow };
    Plan { schedule: (1..).zip(rows.iter().cloned()).map(strike).collect(), ..Plan::of(seed, end + 100 + OTHER_STEPS) }
}

/// A member with a long election timeout is made leader and deposed, twice.
pub(super) fn stale_replies(seed: u64) -> Plan {
    let patient = Blow::Flags(MemberFlags::timing(50, 2_500));
    let stale = |at_ms| (at_ms, 3_000, Whom::Leader, Blow::StaleReplies);
    plan(seed, &[(100, 100, Whom::Follower(0), patient), stale(800), stale(4_300)])
}

/// A backup of each member.
pub(super) fn backups(seed: u64) -> Plan {
    let backup = |at_ms, on| (at_ms, 1_000, on, Blow::Operation(Spec::Backup { ballast_mib: 0, count: 1 }));
    plan(seed, &[backup(100, Whom::Leader), backup(1_200, Whom::Follower(0)), backup(2_300, Whom::Follower(1))])
}

pub(super) fn passes(plan: &Plan, folder: &Folder, name: &str) -> Ran {
    let ran = run(plan, &folder.file(name)).expect("it runs");
    assert_eq!(complaint(&ran), None, "{name}");
    ran
}

/// How many facts a checker has checked.
pub(super) fn checked(ran: &Ran, checker: &str) -> u64 {
    match ran.judged.iter().find(|judged| judged.checker == checker).map(|judged| &judged.verdict) {
        Some(Verdict::Valid { judged, .. }) => *judged,
        other => panic!("{checker}: {other:?}"),
    }
}

/// The sum of a witnessed figure over all faults.
pub(super) fn witnessed(ran: &Ran, figure: &str) -> i64 {
    let (history, _) = judge_history(&ran.history).expect("it was written");
    let figures = history.records().iter().filter_map(|record| match &record.event {
        Event::Fault(fault) => match &fault.step {
            FaultStep::Witnessed { figures } => figures.get(figure),
            _ => None,
        },
        _ => None,
    });
    figures.sum()
}

#[test]
fn cluster_keeps_its_term_under_a_round_trip_of_three_heartbeats() {
    let round_trip = |at_ms, idle| (at_ms, 4_000, Whom::Leader, Blow::RoundTrip { ms: 150, idle });
    let distant = plan(1, &[round_trip(100, true), round_trip(4_200, false)]);
    assert!(checked(&passes(&distant, &Folder::new(), "distance"), "steady delay") > 20);
}

#[test]
fn deposed_leader_serves_no_read_on_stale_replies() {
    let folder = Folder::new();
    let ran = passes(&stale_replies(1), &folder, "stale-replies");
    assert_eq!(witnessed(&ran, "deposed"), 2);
    assert!(witnessed(&ran, "released") > 0);
}

#[test]
fn backups_beside_compactions_restore_to_the_history_and_are_deterministic() {
    let folder = Folder::new();
    let ran = super::operations::passes_twice_alike(&backups(1), &folder, "backups");
    assert_eq!(witnessed(&ran, "saved"), 3);
    assert!(checked(&ran, "backup") > 15);
}
