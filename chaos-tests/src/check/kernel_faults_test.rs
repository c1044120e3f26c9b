//! The checkers of I-43 and I-45 on hand-written histories.

use super::{Verdict, judge};
use crate::fault::figures;
use crate::history::*;

/// The verdict on events, at times in milliseconds, under one fault that lasts for a minute.
fn verdict(checker: &str, kind: &str, figures: Figures, mut events: Vec<(u64, Event)>) -> Verdict {
    let fault = |at_ms, step| (at_ms, Event::Fault(Fault { id: 1, step }));
    events.extend([
        fault(0, FaultStep::Planned { kind: kind.into(), members: vec![], figures }),
        fault(1, FaultStep::Applied { members: vec![], figures: Figures::new() }),
        fault(60_000, FaultStep::Witnessed { figures: Figures::new() }),
    ]);
    let target = "fairlead".into();
    let version = "0".into();
    let limits = Limits::default();
    let header =
        Header { schema: SCHEMA, seed: 0, target, version, argv: vec![], members: vec![1], limits, plan: None };
    let events = events.into_iter().map(|(at_ms, event)| (at_ms * 1_000_000, event)).collect();
    let judged = judge(&History::from_events(header, events).unwrap());
    judged.into_iter().find(|judged| judged.checker == checker).unwrap().verdict
}

#[test]
fn a_later_term_is_a_violation_only_while_the_preferred_member_is_cut_off() {
    let raised_at = |at_ms| {
        let status = |term| Event::Member(Member { id: 1, step: MemberStep::Status { applied: 1, revision: 1, term } });
        verdict("leader stays", "F-47", figures([("term", 3)]), vec![(1_000, status(3)), (at_ms, status(4))])
    };
    assert!(matches!(raised_at(61_000), Verdict::Valid { judged: 1, .. }));
    assert!(raised_at(6_000).to_string().contains("from 3 to 4"));
}

/// Two rounds of renewals of 15 leases, `pause_ms` apart, with syncs of 100 ms. The first `kept` leases keep their keys.
fn renewals(renewal_ms: u64, pause_ms: u64, kept: i64) -> Verdict {
    let key = |lease| format!("{}{lease}", incident::RENEWED_KEYS);
    let mut events = Vec::new();
    let mut now = 10;
    let mut call = |wait_ms: u64, takes_ms: u64, request, answer| {
        let op = events.len() as u64;
        let response = Answered { revision: 16, term: 1, answer };
        events.push((now + wait_ms, Event::Invoke(Invoke { op, client: 1, member: 1, request })));
        now += wait_ms + takes_ms;
        events.push((now, Event::Return(Return { op, outcome: Outcome::Ok(response) })));
    };
    for lease in 1..=15 {
        call(1, 1, Request::Put(Put { key: key(lease), lease, ..Put::default() }), Answer::Put(PutDone::default()));
    }
    for lease in (1..=15).chain(1..=15) {
        let wait_ms = if lease == 1 { pause_ms } else { 1 };
        call(wait_ms, renewal_ms, Request::KeepAlive(KeepAlive { lease }), Answer::KeptAlive(KeptAlive { ttl: 10 }));
    }
    let kvs = (1..=kept).map(|lease| KeyValue { key: key(lease), lease, ..KeyValue::default() }).collect();
    let read = Request::Range(Range { key: incident::RENEWED_KEYS.into(), ..Range::default() });
    call(1, 1, read, Answer::Range(Ranged { kvs, ..Ranged::default() }));
    verdict("serial renewals", "F-48", figures([("delay_ms", 100)]), events)
}

#[test]
fn a_lost_key_is_a_violation_unless_the_renewing_client_paused() {
    assert!(matches!(renewals(5, 3_000, 15), Verdict::Valid { judged: 15, .. }));
    assert!(renewals(5, 3_000, 13).to_string().contains("2 of 15 leases lost their keys"));
    assert!(matches!(renewals(5, 6_000, 13), Verdict::Unknown { .. }));
}

#[test]
fn renewals_that_each_take_a_sync_are_a_violation() {
    assert!(renewals(99, 3_000, 15).is_valid());
    assert!(renewals(100, 3_000, 15).to_string().contains("30 renewals in a row"));
}
