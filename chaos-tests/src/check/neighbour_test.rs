//! The checkers of a quiet client beside a neighbour, on a hand-written history that passes and on changes of it.

use super::{Verdict, judge, table};
use crate::fault::figures;
use crate::history::admin::{self, ADMIN_FROM, SET};
use crate::history::external::GAPS;
use crate::history::incident::{KEPT_LEASE, KeptLease};
use crate::history::neighbour::{DEAD_LOCKS, LEASE_KEY, NEIGHBOUR, SMALL_KEYS};
use crate::history::*;

const MS: u64 = 1_000_000;
const ELECTION: &str = "lease survives";
const LEASE: &str = "quiet leader";
const EXPIRY: &str = "prompt expiry";

// The operations that the tests change.
const KEEP_ALIVE: u64 = 3;
const RETRIED_RENEWAL: u64 = 7;
const WAITER: u64 = 10;

#[derive(Clone)]
struct Case(Vec<(u64, Event)>);

fn ok(answer: Answer) -> Outcome {
    Outcome::Ok(Answered { revision: 2, term: 1, answer })
}

/// A neighbour at members 1 and 2 for 30 s. A renewal of the Lease takes 9 s and two attempts, and a lock is 1.5 s late.
fn passing() -> Case {
    let fault = |at_ms, step| (at_ms, Event::Fault(Fault { id: 1, step }));
    let mut case = Case(vec![
        fault(0, FaultStep::Planned { kind: NEIGHBOUR.into(), members: vec![], figures: Figures::new() }),
        fault(10, FaultStep::Applied { members: vec![1, 2], figures: Figures::new() }),
        fault(30_000, FaultStep::Witnessed { figures: figures([("succeeded", 5), ("median_us", 7_000)]) }),
    ]);
    let kept = KeptLease { lease: 1, ttl_ms: 5_000, key: "e/1".into(), when: "here".into() };
    case.note(1, format!("{KEPT_LEASE}1"), &serde_json::to_string(&kept).unwrap());
    let alive = || ok(Answer::KeptAlive(KeptAlive { ttl: 5 }));
    let owner = Ranged { kvs: vec![KeyValue { key: "e/1".into(), ..KeyValue::default() }], ..Ranged::default() };
    let renewal = || Request::guarded(LEASE_KEY.into(), Target::Mod(0), vec![put(LEASE_KEY)], Vec::new());
    let renewed = || ok(Answer::Txn(TxnDone { succeeded: true, answers: vec![Answer::Put(PutDone::default())] }));
    let lock = |lease| Request::Lock(Lock { name: format!("{DEAD_LOCKS}0"), lease });
    let held = || ok(Answer::Held(Held { key: format!("{DEAD_LOCKS}0/1"), token: 2 }));
    let calls = [
        (1_000, 1_010, Request::KeepAlive(KeepAlive { lease: 1 }), alive()),
        (2_000, 2_010, Request::KeepAlive(KeepAlive { lease: 1 }), alive()),
        (3_000, 3_010, Request::get("e/1".into()), ok(Answer::Range(owner))),
        (1_000, 1_020, renewal(), renewed()),
        (3_000, 8_000, renewal(), Outcome::Unknown(String::new())),
        (8_001, 12_000, renewal(), renewed()),
        (900, 1_000, Request::Grant(Grant { lease: 2, ttl: 2 }), ok(Answer::Granted(Granted { ttl: 2 }))),
        (1_010, 1_020, lock(2), held()),
        (1_030, 4_500, lock(3), held()),
        (500, 540, put(&format!("{SMALL_KEYS}1")), ok(Answer::Put(PutDone::default()))),
    ];
    for (op, (from_ms, to_ms, request, outcome)) in (2..).zip(calls) {
        case.call(op, 1, (from_ms, to_ms), request, outcome);
    }
    case
}

fn put(key: &str) -> Request {
    Request::put(key.into(), "v".into())
}

impl Case {
    fn call(&mut self, op: u64, member: u64, (from_ms, to_ms): (u64, u64), request: Request, outcome: Outcome) {
        self.0.push((from_ms, Event::Invoke(Invoke { op, client: op, member, request })));
        self.0.push((to_ms, Event::Return(Return { op, outcome })));
    }

    fn note(&mut self, op: u64, register: String, value: &str) {
        self.call(op, ADMIN_FROM, (1, 2), admin::change([(register, Some(value))]), ok(Answer::Done));
    }

    /// Changes the time or the outcome of one response.
    fn with(mut self, op: u64, change: impl FnOnce(&mut u64, &mut Outcome)) -> Case {
        let response = self.0.iter_mut().find_map(|(at_ms, event)| match event {
            Event::Return(it) if it.op == op => Some((at_ms, &mut it.outcome)),
            _ => None,
        });
        let (at_ms, outcome) = response.unwrap();
        change(at_ms, outcome);
        self
    }

    fn returning(self, op: u64, at_ms: u64) -> Case {
        self.with(op, |at, _| *at = at_ms)
    }

    fn stalled(mut self, from_ms: u64, to_ms: u64) -> Case {
        self.note(100, format!("{GAPS}{}-{}", from_ms * MS, to_ms * MS), SET);
        self
    }

    fn killed(mut self, member: u64, at_ms: u64) -> Case {
        let step = MemberStep::Ended { expected: true, status: String::new() };
        let applied = FaultStep::Applied { members: vec![member], figures: Figures::new() };
        self.0.push((at_ms, Event::Member(Member { id: member, step })));
        self.0.push((at_ms, Event::Fault(Fault { id: 1 + member, step: applied })));
        self
    }

    fn history(self) -> History {
        let (target, version, members) = ("fairlead".into(), "0".into(), vec![1, 2, 3]);
        let limits = Limits { about: vec![41, 94, 95], ..Limits::default() };
        let header = Header { schema: SCHEMA, seed: 0, target, version, argv: vec![], members, limits, plan: None };
        History::from_events(header, self.0.into_iter().map(|(at_ms, event)| (at_ms * MS, event)).collect()).unwrap()
    }

    #[track_caller]
    fn gives(self, checker: &str, start: &str, part: &str) {
        let judged = judge(&self.history()).into_iter().find(|judged| judged.checker == checker);
        let verdict: Verdict = judged.unwrap().verdict;
        assert!(verdict.to_string().starts_with(start) && verdict.to_string().contains(part), "{verdict}");
    }
}

#[test]
fn the_election_is_lost_with_its_lease_even_while_a_member_is_down() {
    let expired = || passing().with(KEEP_ALIVE, |_, outcome| *outcome = ok(Answer::KeptAlive(KeptAlive { ttl: 0 })));
    passing().gives(ELECTION, "valid", "1 checked");
    expired().gives(ELECTION, "invalid", "lease 1 expired");
    expired().killed(1, 1_500).gives(ELECTION, "invalid", "lease 1 expired");
    expired().killed(1, 1_500).killed(2, 1_600).gives(ELECTION, "unknown", "nothing to check");
}

#[test]
fn the_lease_is_lost_ten_seconds_after_the_first_attempt() {
    let late = || passing().returning(RETRIED_RENEWAL, 13_500);
    let failed = |case: Case| case.with(RETRIED_RENEWAL, |_, outcome| *outcome = Outcome::Unknown(String::new()));
    passing().gives(LEASE, "valid", "2 checked");
    late().gives(LEASE, "invalid", "not renewed within 10.5 s");
    failed(late()).gives(LEASE, "invalid", "not renewed within 10.5 s");
    failed(passing()).gives(LEASE, "unknown", "no result");
    late().killed(1, 4_000).gives(LEASE, "invalid", "10.5 s");
    late().killed(1, 4_000).killed(2, 5_000).gives(LEASE, "unknown", "nothing to check");
    late().stalled(4_000, 4_400).gives(LEASE, "invalid", "10.5 s");
    late().stalled(4_000, 5_000).gives(LEASE, "unknown", "stalled");
}

#[test]
fn a_lock_may_be_two_seconds_late() {
    let late = || passing().returning(WAITER, 5_500);
    passing().gives(EXPIRY, "valid", "1 checked");
    late().gives(EXPIRY, "invalid", "acquired only 2.5 s after its TTL");
    late().stalled(3_000, 4_000).gives(EXPIRY, "unknown", "stalled");

    let mut waiting = passing();
    waiting.0.retain(|(_, event)| !matches!(event, Event::Return(it) if it.op == WAITER));
    waiting.gives(EXPIRY, "invalid", "still held 27.0 s");
}

#[test]
fn a_dead_member_or_a_new_leader_excuses_only_what_it_can_explain() {
    passing().returning(WAITER, 20_000).killed(3, 4_000).gives(EXPIRY, "unknown", "nothing to check");
    passing().returning(WAITER, 20_000).killed(3, 6_000).gives(EXPIRY, "invalid", "still held 3.0 s");
    let in_term_2 = |at_ms| {
        let mut case = passing().returning(WAITER, at_ms);
        let response = Answered { revision: 2, term: 2, answer: Answer::Done };
        case.call(50, 1, (at_ms - 2, at_ms - 1), Request::Revoke(Revoke { lease: 9 }), Outcome::Ok(response));
        case
    };
    in_term_2(10_000).gives(EXPIRY, "unknown", "the leader changed");
    in_term_2(12_500).gives(EXPIRY, "invalid", "9.5 s");
}

#[test]
fn the_table_has_the_delays_of_both_clients() {
    let mut case = passing();
    let kv = KeyValue { key: format!("{SMALL_KEYS}1"), value: "v".into(), mod_revision: 2, ..KeyValue::default() };
    let events = Batch { revision: 2, fragment: false, events: vec![WatchEvent::Put { kv, previous: None }] };
    for (at_ms, step) in [(5, WatchStep::Open(Open { member: 1, ..Open::default() })), (560, WatchStep::Events(events))]
    {
        case.0.push((at_ms, Event::Watch(Watch { watch: 1, step })));
    }
    let rows = table(&case.history()).unwrap().rows;
    let medians = rows.iter().map(|row| (row.kind.as_str(), row.succeeded, row.delays.map(|it| it[0].as_millis())));
    let expected = [
        ("put", 1, Some(40)),
        ("list of ten keys", 0, None),
        ("Lease Txn", 2, Some(20)),
        ("keep-alive", 2, Some(10)),
        ("put to event", 1, Some(60)),
        ("dead holder's lock, after its TTL", 1, Some(1_500)),
        ("the neighbour's requests", 5, Some(7)),
    ];
    assert_eq!(Vec::from_iter(medians), expected);
}
