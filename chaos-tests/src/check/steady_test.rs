//! The checker of I-15 on hand-written histories.

use super::{Verdict, judge};
use crate::fault::figures;
use crate::history::*;

const MS: u64 = 1_000_000;

/// Ten seconds of a round trip of 100 ms, with one probe a second.
struct Case {
    target: &'static str,
    /// The latency in milliseconds and the term of each probe.
    probe: fn(u64) -> (u64, u64),
    election_ms: u64,
    alone_ms: Option<u64>,
}

const GOOD: Case = Case { target: "fairlead", probe: |_| (250, 1), election_ms: 1_000, alone_ms: None };

fn verdict(case: Case) -> Verdict {
    let fault = |at_ms: u64, step| (at_ms * MS, Event::Fault(Fault { id: 1, step }));
    let planned = figures([("round_trip_ms", 100)]);
    let witnessed = case.alone_ms.map(|ms| figures([("alone_ms", ms)])).unwrap_or_default();
    let mut events = vec![
        fault(0, FaultStep::Planned { kind: "F-37".into(), members: vec![], figures: planned }),
        fault(1, FaultStep::Applied { members: vec![1], figures: figures([("election_ms", case.election_ms)]) }),
        fault(10_000, FaultStep::Witnessed { figures: witnessed }),
    ];
    for op in 1..=8 {
        let (latency_ms, term) = (case.probe)(op);
        let request = Request::Put(Put { key: "probe/1/1".into(), value: op.to_string(), ..Put::default() });
        let response = Answered { revision: op as i64 + 1, term, answer: Answer::Put(PutDone::default()) };
        events.push((op * 1_000 * MS, Event::Invoke(Invoke { op, client: op, member: 1, request })));
        events.push(((op * 1_000 + latency_ms) * MS, Event::Return(Return { op, outcome: Outcome::Ok(response) })));
    }
    let target = case.target.into();
    let version = "0".into();
    let limits = Limits::default();
    let header =
        Header { schema: SCHEMA, seed: 0, target, version, argv: vec![], members: vec![1], limits, plan: None };
    let judged = judge(&History::from_events(header, events).unwrap());
    judged.into_iter().find(|judged| judged.checker == "steady delay").unwrap().verdict
}

#[test]
fn one_term_and_timely_responses_are_valid_despite_an_outlier() {
    assert!(matches!(verdict(GOOD), Verdict::Valid { judged: 9, .. }));
    assert!(verdict(Case { probe: |op| (if op == 3 { 2_000 } else { 250 }, 1), ..GOOD }).is_valid());
}

#[test]
fn slow_responses_are_a_violation() {
    let slow = verdict(Case { probe: |_| (1_500, 1), ..GOOD }).to_string();
    assert!(slow.contains("8 of 8 requests to member 1 failed or took over 1000 ms"), "{slow}");
}

#[test]
fn processes_are_allowed_one_election_and_simulated_members_none() {
    let once: fn(u64) -> (u64, u64) = |op| (250, 1 + op / 5);
    assert!(verdict(Case { probe: once, ..GOOD }).is_valid());
    assert!(verdict(Case { probe: once, target: SIMULATION, ..GOOD }).to_string().contains("terms [1, 2]"));
    assert!(verdict(Case { probe: |op| (250, 1 + op / 3), ..GOOD }).to_string().contains("terms [1, 2, 3]"));
}

#[test]
fn nothing_is_checked_beside_another_fault_or_with_too_short_an_election_timeout() {
    let bad = || Case { probe: |op| (1_500, op), ..GOOD };
    assert!(matches!(verdict(Case { alone_ms: Some(0), ..bad() }), Verdict::Valid { judged: 0, .. }));
    assert!(matches!(verdict(Case { election_ms: 250, ..bad() }), Verdict::Valid { judged: 0, .. }));
    assert!(verdict(Case { alone_ms: Some(9_900), ..bad() }).violation().is_some());
}
