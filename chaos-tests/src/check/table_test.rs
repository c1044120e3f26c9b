//! Small histories by hand: each bad one differs from a good one in one fact.

use super::*;
use crate::history::*;

/// A history under construction: a step of time for each record.
#[derive(Default)]
struct Script {
    events: Vec<(u64, Event)>,
    /// The time of the last event, nanoseconds.
    now: u64,
    ops: u64,
    limits: Limits,
    /// Members beside the first.
    peers: u64,
}

fn script() -> Script {
    Script::default()
}

fn put(key: &str, value: &str) -> Request {
    Request::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
}

fn get(key: &str) -> Request {
    Request::Range(Range { key: key.into(), ..Range::default() })
}

fn delete(key: &str) -> Request {
    Request::Delete(Delete { key: key.into(), ..Delete::default() })
}

fn kv(key: &str, value: &str, create: i64, modified: i64, version: i64) -> KeyValue {
    KeyValue {
        key: key.into(),
        value: value.into(),
        create_revision: create,
        mod_revision: modified,
        version,
        lease: 0,
    }
}

fn done() -> Answer {
    Answer::Put(PutDone::default())
}

fn shows(kvs: &[KeyValue]) -> Answer {
    Answer::Range(Ranged { kvs: kvs.to_vec(), more: false, count: i64::try_from(kvs.len()).unwrap() })
}

impl Script {
    fn push(&mut self, event: Event) {
        self.now += 10;
        self.events.push((self.now, event));
    }

    fn ask(&mut self, request: Request) -> u64 {
        self.ops += 1;
        let op = self.ops;
        self.push(Event::Invoke(Invoke { op, client: op, member: 1, request }));
        op
    }

    fn told(&mut self, op: u64, revision: i64, answer: Answer) {
        self.push(Event::Return(Return { op, outcome: Outcome::Ok(Answered { revision, term: 1, answer }) }));
    }

    /// An operation by itself.
    fn op(mut self, request: Request, revision: i64, answer: Answer) -> Self {
        let op = self.ask(request);
        self.told(op, revision, answer);
        self
    }

    /// An operation nobody is told of.
    fn unknown(mut self, request: Request) -> Self {
        let op = self.ask(request);
        self.push(Event::Return(Return { op, outcome: Outcome::Unknown("deadline".into()) }));
        self
    }

    /// Two operations that overlap.
    fn both(mut self, first: (Request, i64, Answer), second: (Request, i64, Answer)) -> Self {
        let (a, b) = (self.ask(first.0), self.ask(second.0));
        self.told(b, second.1, second.2);
        self.told(a, first.1, first.2);
        self
    }

    /// The committed log of a member.
    fn log(mut self, changes: &[Request]) -> Self {
        for (index, change) in (1..).zip(changes) {
            self.push(Event::Entry(Entry {
                member: 1,
                index,
                term: 1,
                revision: None,
                changes: vec![Change::Apply(change.clone())],
            }));
        }
        self
    }

    /// A fault on the member, seen to have had an effect.
    fn fault(mut self, kind: &str, figures: Figures) -> Self {
        let steps = [
            FaultStep::Planned { kind: kind.into(), members: vec![], figures: figures.clone() },
            FaultStep::Applied { members: vec![1], figures },
            FaultStep::Witnessed { figures: Figures::new() },
        ];
        steps.into_iter().for_each(|step| self.push(Event::Fault(Fault { id: 1, step })));
        self
    }

    fn phase(mut self, phase: Phase) -> Self {
        self.push(Event::Phase(phase));
        self
    }

    /// Nothing happens for so long.
    fn wait(mut self, ms: u64) -> Self {
        self.now += ms * 1_000_000;
        self
    }

    /// The member's process ends.
    fn end(mut self) -> Self {
        let step = MemberStep::Ended { expected: true, status: "signal 9".into() };
        self.push(Event::Member(Member { id: 1, step }));
        self
    }

    fn history(self) -> History {
        let header = Header {
            schema: SCHEMA,
            seed: 0,
            target: "hand".into(),
            version: "0".into(),
            argv: vec![],
            members: (1..=1 + self.peers).collect(),
            limits: self.limits,
            plan: None,
        };
        History::from_events(header, self.events).unwrap()
    }

    fn verdict(self, checker: &str) -> Verdict {
        let judged = judge(&self.history());
        judged.into_iter().find(|judged| judged.checker == checker).expect("there is such a checker").verdict
    }
}

/// (what, history, checker, a part of the explanation; none for valid)
type Case = (&'static str, Script, &'static str, Option<&'static str>);

fn hold(cases: Vec<Case>) {
    for (name, script, checker, wrong) in cases {
        let verdict = script.verdict(checker);
        match wrong {
            None => assert!(verdict.is_valid(), "{name}: {verdict}"),
            Some(part) => assert!(
                verdict.violation().is_some_and(|it| it.explanation.contains(part)),
                "{name}: {verdict}, not {part:?}"
            ),
        }
    }
}

#[test]
fn revision_order_tells_real_time_and_replay() {
    let one = || script().op(put("a", "1"), 2, done());
    hold(vec![
        ("a read after", one().op(get("a"), 2, shows(&[kv("a", "1", 2, 2, 1)])), "revision order", None),
        ("a stale read", one().op(get("a"), 1, shows(&[])), "revision order", Some("2 had been returned before")),
        (
            "a wrong value",
            one().op(get("a"), 2, shows(&[kv("a", "9", 2, 2, 1)])),
            "revision order",
            Some("there is \"a\" = \"1\""),
        ),
        ("a lost key", one().op(get("a"), 2, shows(&[])), "revision order", Some("the response has no \"a\"")),
        (
            "overlapping, either order",
            script().both((put("a", "1"), 3, done()), (put("a", "2"), 2, done())).op(
                get("a"),
                3,
                shows(&[kv("a", "1", 2, 3, 2)]),
            ),
            "revision order",
            None,
        ),
        (
            "the order the revisions give",
            script().both((put("a", "1"), 3, done()), (put("a", "2"), 2, done())).op(
                get("a"),
                3,
                shows(&[kv("a", "2", 2, 3, 2)]),
            ),
            "revision order",
            Some("at revision 2 and at 3"),
        ),
        (
            "a delete of nothing that was something",
            one().op(delete("a"), 2, Answer::Delete(Deleted::default())),
            "revision order",
            Some("but should have"),
        ),
        (
            "one revision for two",
            script().op(put("a", "1"), 2, done()).op(put("a", "2"), 2, done()),
            "revisions",
            Some("at revision 2"),
        ),
    ]);
}

#[test]
fn writes_go_on_under_faults_where_the_plan_says_so() {
    let run = |write_gap_ms, pause| {
        let script = Script { limits: Limits { write_gap_ms, ..Limits::default() }, ..script() };
        let status = MemberStep::Status { applied: 3, revision: 3, term: 1 };
        let mut script = script.phase(Phase::Safety).wait(pause).op(put("a", "1"), 2, done()).wait(pause);
        script = script.phase(Phase::Liveness).op(put("a", "2"), 3, done()).phase(Phase::End);
        script.push(Event::Member(Member { id: 1, step: status }));
        script
    };
    hold(vec![
        ("a short pause", run(3_000, 2_000), "liveness", None),
        ("a long one", run(3_000, 4_000), "liveness", Some("for 4000 ms while faults were active")),
        ("a long one that nobody minds", run(0, 4_000), "liveness", None),
    ]);
}

/// S-13 with seed 7 was unknown for the first of these.
#[test]
fn members_that_were_level_after_the_traffic_have_converged_though_a_lease_expires_then() {
    let look = |mut script: Script, indexes: [u64; 3]| {
        for (id, applied) in (1..).zip(indexes) {
            script.push(Event::Member(Member { id, step: MemberStep::Status { applied, revision: 2, term: 1 } }));
        }
        script
    };
    let verdict = |first, pause, second| {
        let script = Script { peers: 2, ..script() };
        let busy = look(script.phase(Phase::Liveness).op(put("a", "1"), 2, done()), [3, 3, 3]);
        look(look(busy.phase(Phase::End), first).wait(pause), second).verdict("liveness")
    };
    assert!(verdict([4, 4, 4], 80, [4, 5, 5]).is_valid());
    assert!(matches!(verdict([3, 5, 5], 80, [4, 6, 6]), Verdict::Unknown { .. }), "never level");
    let stuck = verdict([4, 4, 4], Limits::default().converge_ms, [4, 5, 5]).to_string();
    assert!(stuck.contains("still at index 4 of 5"), "{stuck}");
}

#[test]
fn a_run_that_is_about_a_guarantee_has_to_have_something_to_judge() {
    let about =
        |about| Script { limits: Limits { about, ..Limits::default() }, ..script() }.op(put("a", "1"), 2, done());
    assert!(about(vec![]).verdict("ack floor").is_valid());
    assert!(matches!(about(vec![5]).verdict("ack floor"), Verdict::Unknown { .. }));
}

#[test]
fn nothing_is_acknowledged_before_a_sync_that_is_held_or_fails() {
    let slow = || script().fault("F-56", Figures::from([("delay_ms".into(), 300)]));
    let failing = || script().fault("F-55", Figures::new());
    let put = |script: Script| script.op(put("a", "1"), 2, done());
    hold(vec![
        ("at once under a slow sync", put(slow()), "ack floor", Some("took 300 ms")),
        ("at once under a failing one", put(failing()), "ack floor", Some("syncs failed")),
        ("by a process that came after the one that was held", put(slow().end()), "ack floor", None),
        ("by a process that came after the one that failed", put(failing().end()), "ack floor", None),
    ]);
}

#[test]
fn the_log_settles_what_nobody_was_told() {
    let gone = Answer::Delete(Deleted { deleted: 1, previous: vec![] });
    let asked = || script().op(put("a", "1"), 2, done()).unknown(put("a", "2"));
    let never = [put("a", "1")];
    let at_three = [put("a", "1"), put("a", "2")];
    let twice = [put("a", "1"), put("a", "2"), put("a", "2")];
    let first = shows(&[kv("a", "1", 2, 2, 1)]);
    let second = shows(&[kv("a", "2", 2, 3, 2)]);
    hold(vec![
        ("it never was", asked().op(get("a"), 2, first.clone()).log(&never), "revision order", None),
        ("it was, and is seen", asked().op(get("a"), 3, second.clone()).log(&at_three), "revision order", None),
        (
            "it is seen, but never was",
            asked().op(get("a"), 3, second.clone()).log(&never),
            "revision order",
            Some("= \"2\""),
        ),
        ("it was, and is not seen", asked().op(get("a"), 3, first).log(&at_three), "revision order", Some("= \"1\"")),
        (
            "it was twice",
            asked().op(get("a"), 3, second.clone()).log(&twice),
            "unknown once",
            Some("once more at revision 4"),
        ),
        (
            "before its invocation it cannot have been",
            script().op(put("a", "1"), 3, done()).unknown(put("b", "2")).log(&[put("b", "2"), put("a", "1")]),
            "revision order",
            Some("matches no client request"),
        ),
        (
            "an unknown delete was",
            script()
                .op(put("a", "1"), 2, done())
                .unknown(delete("a"))
                .op(get("a"), 3, shows(&[]))
                .log(&[put("a", "1"), delete("a")]),
            "revision order",
            None,
        ),
        (
            "a deleted key is deleted",
            script()
                .op(put("a", "1"), 2, done())
                .op(delete("a"), 3, gone)
                .op(get("a"), 3, shows(&[]))
                .log(&[put("a", "1"), delete("a")]),
            "revision order",
            None,
        ),
        (
            "an acknowledged put is not in the log",
            asked().log(&[put("a", "2")]),
            "durable",
            Some("acknowledged at revision 2"),
        ),
        (
            "a change that nobody asked for",
            asked().log(&[put("a", "1"), put("c", "9")]),
            "revision order",
            Some("matches no client request"),
        ),
    ]);
}

#[test]
fn a_final_read_is_judged_at_its_own_revision() {
    let ended = || script().op(put("a", "1"), 2, done()).unknown(delete("a")).unknown(put("a", "2")).phase(Phase::End);
    let log = [put("a", "1"), delete("a"), put("a", "2")];
    hold(vec![
        ("created again after the read", ended().op(get("a"), 3, shows(&[])).log(&log), "durable", None),
        (
            "deleted only after the read",
            ended().op(get("a"), 2, shows(&[])).log(&log[..2]),
            "durable",
            Some("the final read has"),
        ),
    ]);
}

#[test]
fn without_a_log_a_gap_explains_a_delete_but_no_step_back() {
    let asked = || script().op(put("a", "1"), 2, done()).unknown(delete("a")).op(put("b", "2"), 4, done());
    hold(vec![
        ("the delete may have been", asked().op(get("a"), 4, shows(&[])), "key versions", None),
        (
            "a value seen at two revisions",
            script().unknown(put("a", "1")).op(get("a"), 2, shows(&[kv("a", "1", 2, 2, 1)])).op(
                get("a"),
                3,
                shows(&[kv("a", "1", 2, 3, 2)]),
            ),
            "unknown once",
            Some("at revision 2 and at 3"),
        ),
        (
            "a value that nobody put",
            script().op(put("a", "1"), 2, done()).op(get("a"), 3, shows(&[kv("a", "7", 2, 3, 2)])),
            "revision order",
            Some("no client wrote it"),
        ),
    ]);
    let open = asked().op(get("a"), 4, shows(&[])).verdict("revision order");
    assert!(matches!(open, Verdict::Unknown { .. }), "one of three answers hangs on the delete: {open}");
}

#[test]
fn values_alone_tell_a_stale_read_with_a_lying_revision() {
    let swap = |old: &str, new: &str| {
        let to = if old.is_empty() { Target::Create(0) } else { Target::Value(old.into()) };
        Request::Txn(Txn {
            compares: vec![Compare { key: "a".into(), is: Relation::Equal, to }],
            success: vec![put("a", new)],
            failure: vec![],
        })
    };
    let won = Answer::Txn(TxnDone { succeeded: true, answers: vec![done()] });
    let lost = Answer::Txn(TxnDone::default());
    let two = || script().op(put("a", "1"), 2, done()).op(put("a", "2"), 3, done());
    hold(vec![
        ("the last value", two().op(get("a"), 3, shows(&[kv("a", "2", 2, 3, 2)])), "values", None),
        (
            "an older one under the newest revision",
            two().op(get("a"), 3, shows(&[kv("a", "1", 2, 3, 2)])),
            "values",
            Some("no order"),
        ),
        (
            "one of two swaps wins",
            script().op(swap("", "1"), 2, won.clone()).op(swap("", "2"), 2, lost),
            "values",
            None,
        ),
        (
            "both win",
            script().op(swap("", "1"), 2, won.clone()).op(swap("", "2"), 3, won.clone()),
            "values",
            Some("no order"),
        ),
        ("a chain of swaps", script().op(swap("", "1"), 2, won.clone()).op(swap("1", "2"), 3, won), "values", None),
    ]);
}

#[test]
fn lists_name_the_anomaly() {
    let append = |key: &str, before: &str, after: &str| {
        let to = if before.is_empty() { Target::Create(0) } else { Target::Value(before.into()) };
        Request::Txn(Txn {
            compares: vec![Compare { key: key.into(), is: Relation::Equal, to }],
            success: vec![put(key, after)],
            failure: vec![],
        })
    };
    let won = || Answer::Txn(TxnDone { succeeded: true, answers: vec![done()] });
    let lost = || Answer::Txn(TxnDone::default());
    let list = |value: &str| shows(&[kv("list/a", value, 2, 3, 2)]);
    let both = |a: &str, b: &str| {
        shows(
            &[kv("list/a", a, 2, 2, 1), kv("list/b", b, 2, 2, 1)]
                .into_iter()
                .filter(|kv| !kv.value.is_empty())
                .collect::<Vec<_>>(),
        )
    };
    let reads = || Request::Txn(Txn { compares: vec![], success: vec![get("list/a"), get("list/b")], failure: vec![] });
    let read = |a: &str, b: &str| {
        let Answer::Range(all) = both(a, b) else { unreachable!("shows a range") };
        let of = |key: &str| shows(&all.kvs.iter().filter(|kv| kv.key == key).cloned().collect::<Vec<_>>());
        Answer::Txn(TxnDone { succeeded: true, answers: vec![of("list/a"), of("list/b")] })
    };
    let start = || script().op(append("list/a", "", "1"), 2, won());
    hold(vec![
        (
            "appends one after another",
            start().op(append("list/a", "1", "1,2"), 3, won()).op(get("list/a"), 3, list("1,2")),
            "cycles",
            None,
        ),
        (
            "a stale read",
            start().op(append("list/a", "1", "1,2"), 3, won()).op(get("list/a"), 3, list("1")).op(
                get("list/a"),
                3,
                list("1,2"),
            ),
            "cycles",
            Some("G-single-realtime"),
        ),
        (
            "two lists that fork",
            start().op(get("list/a"), 3, list("1,2")).op(get("list/a"), 3, list("1,3")),
            "cycles",
            Some("G1a"),
        ),
        (
            "an element of a lost append",
            start().op(append("list/a", "9", "9,5"), 2, lost()).op(get("list/a"), 3, list("1,5")),
            "cycles",
            Some("G1a"),
        ),
        (
            "a part of one append",
            start().op(append("list/a", "1", "1,2,3"), 3, won()).op(get("list/a"), 3, list("1,2")),
            "cycles",
            Some("G1b"),
        ),
        (
            "two readers that see two writers in two orders",
            script()
                .both((append("list/a", "", "1"), 2, won()), (append("list/b", "", "2"), 3, won()))
                .both((reads(), 3, read("1", "")), (reads(), 3, read("", "2"))),
            "cycles",
            Some("G"),
        ),
    ]);
}
