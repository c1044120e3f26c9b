//! The bounds on an external store, and its report, on short histories that are written by hand. Times are milliseconds.

use super::*;
use crate::check::judge;
use crate::history::admin::{self, ADMIN_FROM, SET};
use crate::history::external::GAPS;
use crate::history::{
    Answer, Answered, Batch, Campaign, CloseCause, Closed, Code, Created, Event, Failure, Fault, FaultStep, Figures,
    Grant, Granted, Header, Held, Invoke, KeepAlive, KeptAlive, KeyValue, Limits, Open, Outcome, Put, PutDone, Range,
    Ranged, Request, Return, SCHEMA, Txn, TxnDone, Watch, WatchEvent, WatchStep,
};
use crate::report::Report;

const MS: u64 = 1_000_000;
const URL: &str = "http://db1:2379";
const PREFIX: &str = "/chaos/2a/load/";

#[derive(Clone)]
struct Script {
    events: Vec<(u64, Event)>,
    version: &'static str,
    term: u64,
    bound_ms: Option<u64>,
}

impl Script {
    fn new() -> Script {
        Script { events: Vec::new(), version: "3.5.30", term: 2, bound_ms: Some(10_000) }
    }

    fn at(&mut self, at: u64, event: Event) -> &mut Script {
        self.events.push((at * MS, event));
        self
    }

    fn send_to(&mut self, member: u64, at: u64, request: Request, outcome: Outcome) -> &mut Script {
        let op = self.events.len() as u64;
        self.at(at, Event::Invoke(Invoke { op, client: op, member, request }));
        self.at(at + 5, Event::Return(Return { op, outcome }))
    }

    fn send(&mut self, at: u64, request: Request, outcome: Outcome) -> &mut Script {
        self.send_to(1, at, request, outcome)
    }

    fn serve(&mut self, at: u64, request: Request, revision: i64, answer: Answer) -> &mut Script {
        self.send(at, request, Outcome::Ok(Answered { revision, term: self.term, answer }))
    }

    fn put(&mut self, at: u64, kv: &KeyValue) -> &mut Script {
        let put = Put { key: kv.key.clone(), value: kv.value.clone(), lease: kv.lease, previous: false };
        self.serve(at, Request::Put(put), kv.mod_revision, Answer::Put(PutDone::default()))
    }

    fn read(&mut self, at: u64, key: &str, revision: i64, kvs: Vec<KeyValue>) -> &mut Script {
        let found = Ranged { count: kvs.len() as i64, kvs, more: false };
        self.serve(
            at,
            Request::Range(Range { key: key.to_owned(), ..Range::default() }),
            revision,
            Answer::Range(found),
        )
    }

    /// Grants a lease with a TTL of 2 s, and returns its key.
    fn lease(&mut self, at: u64, lease: i64, granted: i64, revision: i64) -> KeyValue {
        self.serve(
            at,
            Request::Grant(Grant { lease, ttl: 2 }),
            revision - 1,
            Answer::Granted(Granted { ttl: granted }),
        );
        let kv = KeyValue { lease, ..created(&format!("l/{lease}/a"), revision) };
        self.put(at + 10, &kv);
        kv
    }

    fn step(&mut self, at: u64, watch: u64, step: WatchStep) -> &mut Script {
        self.at(at, Event::Watch(Watch { watch, step }))
    }

    fn watch(&mut self, at: u64, watch: u64, resumes: Option<u64>) -> &mut Script {
        let key = "\0".to_owned();
        let end = Some("\0".to_owned());
        self.step(at, watch, WatchStep::Open(Open { member: 1, key, end, from: 2, resumes, ..Open::default() }));
        self.step(at + 1, watch, WatchStep::Created(Created { revision: 1 }))
    }

    fn deliver(&mut self, at: u64, event: WatchEvent) -> &mut Script {
        self.step(at, 1, WatchStep::Events(Batch { revision: event.revision(), fragment: false, events: vec![event] }))
    }

    fn fault(&mut self, from: u64, to: u64) -> &mut Script {
        let planned =
            FaultStep::Planned { kind: "pause the leader".to_owned(), members: Vec::new(), figures: Figures::new() };
        let applied = FaultStep::Applied { members: vec![1], figures: Figures::new() };
        for (at, step) in [(from, planned), (from, applied), (to, FaultStep::Healed { figures: Figures::new() })] {
            self.at(at, Event::Fault(Fault { id: 1, step }));
        }
        self
    }

    fn gap(&mut self, from: u64, to: u64) -> &mut Script {
        let change = admin::change([(format!("{GAPS}{}-{}", from * MS, to * MS), Some(SET))]);
        self.send_to(ADMIN_FROM, to, change, Outcome::Ok(Answered { revision: 0, term: 0, answer: Answer::Done }))
    }

    fn history(&self) -> History {
        let external = External {
            endpoints: vec![URL.to_owned()],
            prefix: PREFIX.to_owned(),
            start_revision: 1,
            progress: false,
            lease_base: Some(0x2a00_0000_0000_0000),
            bound_ms: self.bound_ms,
        };
        let header = Header {
            schema: SCHEMA,
            seed: 1,
            target: "store".to_owned(),
            version: self.version.to_owned(),
            argv: Vec::new(),
            members: vec![1],
            limits: Limits { watch_ms: 30_000, election_ms: 100_000, ..Limits::default() },
            plan: Some(external.plan()),
        };
        History::from_events(header, self.events.clone()).unwrap()
    }

    #[track_caller]
    fn expect(&self, checker: &str, text: &str) {
        let judged = judge(&self.history());
        let verdict = judged.iter().find(|it| it.checker == checker).unwrap().verdict.to_string();
        assert!(verdict.contains(text), "no {text:?} in {verdict}");
    }

    fn report(&self) -> Report {
        let history = self.history();
        Report::of(&history, &judge(&history), "history.jsonl").unwrap()
    }
}

fn created(key: &str, revision: i64) -> KeyValue {
    let key = key.to_owned();
    let value = format!("v{revision}");
    KeyValue { key, value, create_revision: revision, mod_revision: revision, version: 1, lease: 0 }
}

fn put_event(kv: &KeyValue) -> WatchEvent {
    WatchEvent::Put { kv: kv.clone(), previous: None }
}

fn delete_event(kv: &KeyValue, mod_revision: i64) -> WatchEvent {
    WatchEvent::Delete { key: kv.key.clone(), mod_revision, previous: None }
}

/// A Txn every half second for half a minute. `fails` takes the time.
fn txns(fails: fn(u64) -> bool) -> Script {
    let mut script = Script::new();
    for at in (0..30_000).step_by(500) {
        let txn = Request::Txn(Txn::default());
        match fails(at) {
            true => script.send(at, txn, Outcome::Unknown("disk on fire".to_owned())),
            false => script.serve(at, txn, 1, Answer::Txn(TxnDone { succeeded: true, answers: Vec::new() })),
        };
    }
    script
}

#[test]
fn failing_kind_is_excused_only_while_a_fault_lasts() {
    let failing = txns(|at| (5_000..20_000).contains(&at));
    failing.expect("liveness", "30 Txn requests in a row failed at http://db1:2379, for 14.5 s without a fault: disk");
    failing.clone().gap(4_000, 4_900).gap(9_000, 9_900).gap(14_000, 14_900).expect("liveness", "in a row failed");
    failing.clone().fault(5_000, 19_000).expect("liveness", "unknown: no Put succeeded");
    failing.clone().gap(5_000, 19_000).expect("liveness", "unknown: no Put succeeded");
}

#[test]
fn kind_that_never_succeeds_is_the_likeliest_cause_even_during_a_fault() {
    let mut script = txns(|_| true);
    script.gap(0, 30_000).at(30_000, Event::Doubt("the keys remain".to_owned()));
    let cause = script.report().summary.likeliest_cause().unwrap();
    assert_eq!(cause, "Txn never succeeded at http://db1:2379, and failed 60 times: disk on fire (I-12)");
    script.expect("cycles", "0 checked; no Txn appended to a list");
}

#[test]
fn frequent_failures_are_inconclusive_and_a_burst_is_not() {
    txns(|at| at % 2_000 == 0).expect("liveness", "unknown: 15 of 60 Txn requests failed");
    txns(|at| (5_000..9_000).contains(&at)).expect("liveness", "unknown: no Put succeeded");
}

#[test]
fn history_of_an_older_release_is_checked_without_the_bounds() {
    let script = Script { bound_ms: None, ..txns(|_| true) };
    script.expect("liveness", "unknown: the run has no phase `end`");
}

#[test]
fn expected_rejections_are_no_failures() {
    let mut script = Script::new();
    let failure = |code, message: &str| Outcome::Failed(Failure { code, message: message.to_owned() });
    let old = || Request::Range(Range { revision: 1, ..Range::default() });
    let campaign = |name: &str, lease| Request::Campaign(Campaign { name: name.to_owned(), lease, value: "".into() });
    let late = || Outcome::Unknown("no answer in time".to_owned());
    script.serve(0, Request::Txn(Txn::default()), 1, Answer::Txn(TxnDone::default()));
    script.serve(10, Request::KeepAlive(KeepAlive { lease: 1 }), 1, Answer::KeptAlive(KeptAlive { ttl: 0 }));
    script.send(20, old(), failure(Code::Compacted, "")).send(30, old(), failure(Code::Other, "no leader"));
    script.serve(40, campaign("held", 1), 1, Answer::Held(Held::default()));
    script.send(50, campaign("held", 2), late()).send(60, campaign("free", 3), late());
    let rows = table(&script.history()).unwrap().rows;
    let counts = |kind: &str| {
        let row = rows.iter().find(|row| row.kind == kind).unwrap();
        [row.succeeded, row.rejected, row.failed, row.unanswered]
    };
    let kinds = ["Txn", "LeaseKeepAlive", "Range (at a revision)", "Campaign"];
    assert_eq!(kinds.map(counts), [[0, 1, 0, 0], [0, 1, 0, 0], [0, 1, 1, 0], [1, 1, 0, 1]]);
    assert_eq!(rejected_unknowns(&script.history()), 1);
}

#[test]
fn expired_locks_and_requests_in_flight_at_the_end_are_not_reported_as_unanswered() {
    let mut script = Script::new();
    let campaign = |lease| Request::Campaign(Campaign { name: "e".to_owned(), lease, value: "".into() });
    let unknown = |error: &str| Outcome::Unknown(error.to_owned());
    script.send(0, campaign(1), unknown("mutex: session is expired"));
    script.send(10, campaign(2), unknown("it was lost before its token could be read"));
    script.send(20, campaign(3), unknown("connection reset"));
    script.at(30, Event::Invoke(Invoke { op: 99, client: 99, member: 1, request: campaign(4) }));
    assert_eq!(rejected_unknowns(&script.history()), 2);
    let ends = script.report().summary.operations;
    assert_eq!([ends.answered, ends.refused, ends.unknown], [2, 0, 1]);
}

#[test]
fn event_has_to_arrive_within_the_bound() {
    let delayed = |delay: u64| {
        let mut script = Script::new();
        let kv = created("r/0", 2);
        script.watch(0, 1, None).put(1_000, &kv).deliver(1_005 + delay, put_event(&kv));
        script.at(20_000, Event::Phase(Phase::End));
        script
    };
    delayed(9_000).expect("completion", "valid (2 checked)");
    delayed(12_000).expect("completion", "received the event of revision 2 after 12.0 s without a fault");
    delayed(12_000).fault(3_000, 4_000).expect("completion", "after 11.0 s without a fault");
    delayed(12_000).fault(3_000, 6_000).expect("completion", "valid (2 checked)");
    let rows = table(&delayed(9_000).history()).unwrap().rows;
    assert_eq!(rows.iter().find(|row| row.kind == "watch event").unwrap().delays.unwrap()[2].as_millis(), 9_000);
}

#[test]
fn resuming_a_watch_does_not_restart_its_clock() {
    let mut script = Script::new();
    script.put(0, &created("r/0", 2));
    for watch in 1..=4 {
        let closed = Closed { by: CloseCause::Server, reason: "unavailable".to_owned() };
        script.watch(watch * 3_000, watch, Some(watch - 1)).step(
            watch * 3_000 + 2_900,
            watch,
            WatchStep::Closed(closed),
        );
    }
    script.expect("completion", "watch 4 at http://db1:2379 still lacked the event of revision 2 after 11.9 s");
}

#[test]
fn watch_that_was_being_opened_when_the_load_stopped_waits_for_nothing() {
    let mut script = Script::new();
    let open = Open { member: 1, key: "r/0".to_owned(), from: 2, ..Open::default() };
    script.put(0, &created("r/0", 2)).step(100, 1, WatchStep::Open(open)).at(20_000, Event::Phase(Phase::End));
    script.expect("completion", "valid (0 checked)");
}

/// A lease of 2 s that exists until `expiry`. Its deletion reaches the watch at 40 s.
fn abandoned(expiry: u64, term_from_9_s: u64) -> Script {
    let mut script = Script::new();
    let kv = script.watch(0, 1, None).lease(10, 7, 2, 2);
    for at in (1_000..40_000).step_by(1_000) {
        script.term = if at < 9_000 { 2 } else { term_from_9_s };
        script.read(at, "other", if at < expiry { 2 } else { 3 }, Vec::new());
    }
    script.deliver(100, put_event(&kv)).deliver(40_000, delete_event(&kv, 3));
    script
}

#[test]
fn abandoned_lease_has_to_expire_within_the_bound_whatever_the_watch_does() {
    abandoned(3_000, 2).expect("lease kept", "valid (2 checked)");
    abandoned(15_000, 2).expect("lease kept", "lease 2a00000000000007 still existed 14.0 s after its last renewal");
    abandoned(15_000, 2).gap(1_000, 1_900).expect("lease kept", "still existed");
    abandoned(15_000, 2).gap(1_000, 5_000).expect("lease kept", "valid (2 checked)");
    abandoned(22_000, 3).expect("lease kept", "valid (2 checked)");
    abandoned(26_000, 3).expect("lease kept", "still existed");
}

#[test]
fn granting_a_longer_ttl_does_not_pass() {
    let ends_with = |mut script: Script, revision: i64| {
        let kv = script.lease(10_000, 8, 3_600, revision);
        script.at(45_000, Event::Phase(Phase::End)).read(45_001, &kv.key.clone(), revision, vec![kv]);
        script
    };
    ends_with(Script::new(), 2)
        .expect("lease kept", "unknown: not checked: lease 2a00000000000008, with a TTL of 3600");
    ends_with(abandoned(3_000, 2), 4).expect("lease kept", "lease 2a00000000000008 still existed 35.0 s");
    Script::new().expect("lease kept", "unknown: not checked: no abandoned lease");
}

/// A lease expires just after its renewal, at the end of a fault in which the term rose to `term`.
fn expired_early(term: u64) -> Script {
    let mut script = Script::new();
    let kv = script.watch(0, 1, None).lease(10, 7, 2, 2);
    script.deliver(100, put_event(&kv)).fault(1_000, 6_000).term = term;
    script.serve(5_800, Request::KeepAlive(KeepAlive { lease: 7 }), 2, Answer::KeptAlive(KeptAlive { ttl: 2 }));
    script.deliver(6_010, delete_event(&kv, 3));
    script
}

#[test]
fn report_has_the_stores_names_the_fault_and_the_known_bug() {
    let report = expired_early(3).report();
    let cause = report.summary.likeliest_cause().unwrap();
    assert!(cause.starts_with("lease 2a00000000000007 expired 210 ms") && cause.contains("etcd#15247"), "{cause}");
    let excerpt: Vec<_> = report.summary.broken()[0].example.iter().map(|it| it.words.as_str()).collect();
    for expected in [
        r#"fault "pause the leader" starts on http://db1:2379"#,
        r#"fault "pause the leader" has ended"#,
        r#"sends to http://db1:2379 (operation 10): renew lease 2a00000000000007"#,
        r#"put "/chaos/2a/load/l/7/a" = "v2" with lease 2a00000000000007"#,
        r#"delivers delete "/chaos/2a/load/l/7/a""#,
    ] {
        assert!(excerpt.iter().any(|words| words.contains(expected)), "no {expected} in {excerpt:#?}");
    }
    let places = ["Likeliest cause:", ">Violations<", "Successes and delays"].map(|it| report.html.find(it).unwrap());
    assert!(places.is_sorted() && report.junit.contains("<failure message=\"lease 2a"));
}

#[test]
fn known_bug_needs_its_version_and_its_trigger() {
    for script in [expired_early(2), Script { version: "3.7.1", ..expired_early(3) }] {
        let cause = script.report().summary.likeliest_cause().unwrap();
        assert!(cause.ends_with("its TTL is 2 s (I-30)"), "{cause}");
    }
}

#[test]
fn only_the_historys_own_names_are_rewritten() {
    let names = Names::of(&expired_early(2).history()).unwrap();
    assert_eq!(names.rewrite(r#"get all keys from "\0""#), r#"get all keys below "/chaos/2a/load/""#);
    let foreign = r#"revision 7 ≠ lease 8, member 2, "v2", "lease 7 \" l/7/a" and "l/7/a"#;
    assert_eq!(names.rewrite(foreign), foreign);
}
