//! The checker of I-42 on hand-written histories: each bad one differs from the good one in one fact.

use serde_json::{Value, json};

use crate::check::{Verdict, judge};
use crate::fault::figures;
use crate::history::admin::{ADMIN_FROM, change, register};
use crate::history::archive::*;
use crate::history::*;

const MINUTE: u64 = 60_000_000_000;

/// Revisions 2 to 9 are puts of one key, each in the minute of its number. Revisions 3 and 4 share a log entry, and lease 7
/// exists from revision 2 to 5. The destination is down from minute 6 to 8.
struct Case {
    ranges: Vec<(&'static str, i64, i64)>,
    flood_mib: u64,
    gaps_reported: u64,
    /// The point, and the revision and the leases that the member shows.
    restores: Vec<(Point, i64, Value)>,
    bumped_to: i64,
    starts: bool,
    /// The index at which a second member's log begins.
    log_from: u64,
}

fn good() -> Case {
    let at = 8 * MINUTE + MINUTE / 2;
    let time = Point::Time { time: "then".into(), earliest: at, latest: at };
    Case {
        ranges: vec![("one", 2, 5), ("one", 8, 9)],
        flood_mib: 300,
        gaps_reported: 1,
        restores: vec![(Point::Revision(3), 3, json!({"7": 60})), (time, 8, json!({}))],
        bumped_to: 100,
        starts: true,
        log_from: 1,
    }
}

fn put(revision: i64) -> Request {
    Request::Put(Put { key: "a".into(), value: format!("v{revision}"), ..Put::default() })
}

#[derive(Default)]
struct Script(Vec<(u64, Event)>);

impl Script {
    fn add(&mut self, minute: u64, event: Event) {
        self.0.push((minute * MINUTE + self.0.len() as u64, event));
    }

    fn call(&mut self, minute: u64, member: u64, request: Request, revision: i64, answer: Answer) {
        let op = self.0.len() as u64;
        let outcome = Outcome::Ok(Answered { revision, term: 1, answer });
        self.add(minute, Event::Invoke(Invoke { op, client: op, member, request }));
        self.add(minute, Event::Return(Return { op, outcome }));
    }

    fn note(&mut self, register: &str, value: &Value) {
        self.call(10, ADMIN_FROM, change([(register.to_owned(), Some(&*value.to_string()))]), 0, Answer::Done);
    }

    fn fault(&mut self, id: u64, kind: &str, figures: Figures) {
        let step = FaultStep::Planned { kind: kind.into(), members: vec![], figures };
        self.add(0, Event::Fault(Fault { id, step }));
        self.add(8, Event::Fault(Fault { id, step: FaultStep::Healed { figures: Figures::new() } }));
    }

    fn traffic(&mut self, case: &Case) {
        (2..=9).for_each(|at| self.call(at as u64, 1, put(at), at, Answer::Put(PutDone::default())));
        let grant = Request::Grant(Grant { lease: 7, ttl: 60 });
        let revoke = Request::Revoke(Revoke { lease: 7 });
        let entries = [vec![put(2), grant], vec![put(3), put(4)], vec![put(5), revoke]];
        for (index, requests) in (1..).zip(entries.into_iter().chain((6..=9).map(|at| vec![put(at)]))) {
            let changes = requests.into_iter().map(Change::Apply).collect();
            let entry = Entry { member: 1, index, term: 1, revision: None, changes };
            if index >= case.log_from {
                self.add(10, Event::Entry(Entry { member: 2, ..entry.clone() }));
            }
            self.add(10, Event::Entry(entry));
        }
    }

    fn restores(&mut self, case: &Case) {
        for (id, (point, shown, leases)) in (BUMPED_FROM..).zip(&case.restores) {
            self.note(&register(POINT, id), &json!(point));
            self.add(10, Event::Member(Member { id, step: MemberStep::Started }));
            self.note(&register(LEASES, id), leases);
            let key = "a".into();
            let value = format!("v{shown}");
            let kv = KeyValue { key, value, create_revision: 2, mod_revision: *shown, version: shown - 1, lease: 0 };
            let read = Request::Range(Range { key: "a".into(), revision: case.bumped_to, ..Range::default() });
            self.call(10, id, read, case.bumped_to, Answer::Range(Ranged { kvs: vec![kv], more: false, count: 1 }));
            let step = MemberStep::Ended { expected: case.starts, status: "exit status 1".into() };
            self.add(10, Event::Member(Member { id, step }));
        }
    }
}

type Mutation = fn(&mut Case);

fn verdict(spoil: Mutation) -> Verdict {
    let mut case = good();
    let mut script = Script::default();
    spoil(&mut case);
    script.fault(1, "F-99", figures([("revisions", 1), ("times", 1), ("restorable_revision", 2)]));
    script.fault(2, "F-39", figures([("flood_mib", case.flood_mib), ("began_ms", 6 * 60_000)]));
    script.traffic(&case);
    let range = |it: &(&str, i64, i64)| json!({"timeline": it.0, "firstRevision": it.1, "lastRevision": it.2});
    script.note(LISTING, &json!({"Ok": {"ranges": case.ranges.iter().map(range).collect::<Vec<_>>()}}));
    script.note(GAPS_REPORTED, &json!(case.gaps_reported));
    script.restores(&case);
    let target = "hand".into();
    let version = "0".into();
    let limits = Limits::default();
    let header =
        Header { schema: SCHEMA, seed: 0, target, version, argv: vec![], members: vec![1], limits, plan: None };
    let judged = judge(&History::from_events(header, script.0).unwrap());
    let (own, others): (Vec<_>, Vec<_>) = judged.into_iter().partition(|it| it.checker == "archive");
    assert!(others.iter().all(|other| other.verdict.violation().is_none()), "{others:?}");
    own[0].verdict.clone()
}

#[test]
fn exact_restores_and_a_gap_after_an_overflow_are_valid() {
    let verdict = verdict(|_| {});
    assert!(matches!(verdict, Verdict::Valid { judged: 2, .. }), "{verdict}");
}

#[test]
fn each_wrong_fact_is_a_violation() {
    let cases: &[(Mutation, &str)] = &[
        (|it| it.ranges.clear(), "nothing to restore"),
        (|it| it.ranges[0].1 = 3, "begins at revision 3"),
        (|it| it.ranges[1].2 = 8, "ends at revision 8"),
        (|it| it.ranges[1].0 = "two", "several timelines"),
        (|it| it.flood_mib = 0, "no fault explains"),
        (|it| it.ranges[0].2 = 4, "no fault explains"),
        (|it| it.ranges = vec![("one", 2, 8), ("one", 9, 9)], "no fault explains"),
        (|it| it.ranges.insert(1, ("one", 7, 7)), "no fault explains"),
        (|it| it.gaps_reported = 0, "metrics count 0"),
        (|it| it.restores[0].1 = 2, "at revision 3"),
        (|it| it.restores[0].1 = 4, "at revision 3"),
        (|it| it.restores[1].1 = 7, "--to-time=then, differs"),
        (|it| it.restores[1].1 = 9, "--to-time=then, differs"),
        (|it| it.restores[0].2 = json!({}), "lacks lease 7"),
        (|it| it.restores[0].2 = json!({"7": 5}), "TTL of 5 s"),
        (|it| it.restores[1].2 = json!({"7": 60}), "did not exist then"),
        (|it| it.bumped_to = 9, "the old cluster has used"),
        (|it| it.starts = false, "failed: exit status 1"),
    ];
    for (spoil, words) in cases {
        let verdict = verdict(*spoil);
        assert!(verdict.violation().is_some_and(|it| it.explanation.contains(words)), "{words}: {verdict}");
    }
}

#[test]
fn a_run_that_exercised_too_little_is_inconclusive() {
    let cases: &[(Mutation, &str)] = &[
        (|it| _ = it.restores.remove(0), "0 revisions"),
        (|it| _ = it.restores.remove(1), "0 times"),
        (|it| (it.restores[0].0, it.restores[0].1) = (Point::Revision(4), 4), "0 of them inside"),
        (|it| it.ranges = vec![("one", 2, 9)], "caused no gap"),
        (|it| (it.flood_mib, it.log_from) = (0, 5), "a snapshot install may explain"),
    ];
    for (spoil, words) in cases {
        let verdict = verdict(*spoil);
        assert!(matches!(&verdict, Verdict::Unknown { why } if why.contains(words)), "{words}: {verdict}");
    }
}
