//! The checker of I-14 on hand-written histories: each bad one differs from the good one in one fact.

use super::{Verdict, judge};
use crate::fault::figures;
use crate::history::*;

const RESTORED: u64 = RESTORED_FROM;

/// Key `a` as the put at a revision leaves it.
fn version(revision: i64) -> KeyValue {
    let key = "a".into();
    let value = format!("v{revision}");
    KeyValue { key, value, create_revision: 2, mod_revision: revision, version: revision - 1, lease: 0 }
}

fn event(revision: i64) -> WatchEvent {
    WatchEvent::Put { kv: version(revision), previous: (revision > 2).then(|| version(revision - 1)) }
}

/// What a member shows that was restored from a backup at revision 4, of a cluster that went on to revision 5.
struct Case {
    watch_from: i64,
    events: Vec<WatchEvent>,
    read_at_3: Outcome,
    survives: bool,
    saved: u64,
}

fn shows(kv: KeyValue) -> Outcome {
    Outcome::Ok(Answered {
        revision: 4,
        term: 1,
        answer: Answer::Range(Ranged { kvs: vec![kv], more: false, count: 1 }),
    })
}

fn good() -> Case {
    Case { watch_from: 1, events: (2..=4).map(event).collect(), read_at_3: shows(version(3)), survives: true, saved: 1 }
}

fn history(case: Case) -> History {
    let member = |step| Event::Member(Member { id: RESTORED, step });
    let watch = |step| Event::Watch(Watch { watch: 1, step });
    let mut events = vec![
        Event::Fault(Fault {
            id: 1,
            step: FaultStep::Planned { kind: "F-77".into(), members: vec![], figures: Figures::new() },
        }),
        Event::Fault(Fault { id: 1, step: FaultStep::Witnessed { figures: figures([("saved", case.saved)]) } }),
    ];
    for op in 1..=4 {
        let revision = op as i64 + 1;
        let request = Request::Put(Put { key: "a".into(), value: version(revision).value, ..Put::default() });
        let outcome = Outcome::Ok(Answered { revision, term: 1, answer: Answer::Put(PutDone::default()) });
        let changes = vec![Change::Apply(request.clone())];
        events.push(Event::Invoke(Invoke { op, client: 1, member: 1, request }));
        events.push(Event::Return(Return { op, outcome }));
        events.push(Event::Entry(Entry { member: 1, index: op, term: 1, revision: None, changes }));
    }
    let request = Request::Range(Range { key: "a".into(), revision: 3, ..Range::default() });
    let key = "\0".into();
    let end = Some("\0".into());
    events.extend([
        member(MemberStep::Status { applied: 0, revision: 4, term: 0 }),
        Event::Invoke(Invoke { op: 9, client: 2, member: RESTORED, request }),
        Event::Return(Return { op: 9, outcome: case.read_at_3 }),
        watch(WatchStep::Open(Open {
            client: 3,
            member: RESTORED,
            key,
            end,
            from: case.watch_from,
            ..Open::default()
        })),
        watch(WatchStep::Events(Batch { revision: 4, fragment: false, events: case.events })),
        member(MemberStep::Ended { expected: case.survives, status: "exit status 1".into() }),
    ]);
    let target = "hand".into();
    let version = "0".into();
    let limits = Limits::default();
    let header =
        Header { schema: SCHEMA, seed: 0, target, version, argv: vec![], members: vec![1], limits, plan: None };
    History::from_events(header, (1..).zip(events).collect()).unwrap()
}

/// The verdict of I-14; no other checker may object to a restored member.
fn verdict(case: Case) -> Verdict {
    let (own, others): (Vec<_>, Vec<_>) = judge(&history(case)).into_iter().partition(|it| it.checker == "backup");
    assert!(others.iter().all(|other| other.verdict.violation().is_none()), "{others:?}");
    own[0].verdict.clone()
}

#[test]
fn whole_backup_is_valid_and_later_revisions_of_the_restored_member_are_ignored() {
    assert!(matches!(verdict(good()), Verdict::Valid { judged: 4, .. }));
    let mut expired = good();
    expired.events.push(WatchEvent::Delete { key: "a".into(), mod_revision: 5, previous: None });
    assert!(verdict(expired).is_valid());
}

#[test]
fn each_kind_of_damage_is_a_violation() {
    let with_events = |events: &[WatchEvent]| Case { events: events.to_vec(), ..good() };
    let invented = WatchEvent::Delete { key: "b".into(), mod_revision: 3, previous: None };
    let no_previous = WatchEvent::Put { kv: version(3), previous: None };
    let damaged = Outcome::Failed(Failure { code: Code::Other, message: "the state is damaged".into() });
    for (case, words) in [
        (with_events(&[event(2), event(4)]), "lacks the event of \"a\" at revision 3"),
        (with_events(&[event(2), event(3)]), "lacks the event of \"a\" at revision 4"),
        (with_events(&[event(2), event(3), event(3), event(4)]), "repeats"),
        (with_events(&[event(2), event(3), invented, event(4)]), "never happened"),
        (with_events(&[event(2), no_previous, event(4)]), "has no \"a\" in the event of revision 3"),
        (Case { watch_from: 4, ..with_events(&[event(4)]) }, "no client requested"),
        (Case { read_at_3: shows(version(2)), ..good() }, "differs from the history"),
        (Case { read_at_3: damaged, ..good() }, "the state is damaged"),
        (Case { survives: false, ..good() }, "failed: exit status 1"),
    ] {
        let verdict = verdict(case);
        assert!(verdict.violation().is_some_and(|it| it.explanation.contains(words)), "{words}: {verdict}");
    }
}

#[test]
fn backup_that_was_saved_but_not_restored_is_inconclusive() {
    assert!(matches!(verdict(Case { saved: 2, ..good() }), Verdict::Unknown { .. }));
}
