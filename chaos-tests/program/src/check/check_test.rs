//! A passing run, and changes of one record that each rule has to find.

use std::time::Duration;

use super::*;
use crate::history::{Change, Event, Process};
use crate::line::Line;

fn put(revision: i64, key: &str, value: &str) -> Event {
    Event::Change(Change::put(revision, key.as_bytes(), value.as_bytes(), 1, 0))
}

fn campaign(revision: i64, key: &str) -> Event {
    Event::Change(Change::put(revision, key.as_bytes(), b"", revision, 7))
}

fn delete(revision: i64, key: &str) -> Event {
    Event::Change(Change { revision, key: key.into(), put: None })
}

fn act(replica: usize, token: i64) -> Event {
    Event::Line(Process { replica, start: 1 }, Line::Act { election: "/e".into(), token })
}

/// `keys` has a letter for each key, whose value is that letter too.
fn cache(start: u32, revision: i64, keys: &str) -> Event {
    let keys: Vec<(String, String)> = keys.chars().map(|it| (format!("/chaos/data/{it}"), it.to_string())).collect();
    let digest = cache::digest(&keys.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes())).collect());
    Event::Line(Process { replica: 0, start }, Line::Cache { revision, digest })
}

fn due(demand: Demand) -> Event {
    Event::Due { demand, after: "the fault".into(), idle: Duration::from_secs(30) }
}

fn nothing() -> Event {
    Event::Fault(String::new())
}

/// The records that a test changes have a name.
fn passing() -> Vec<(&'static str, Event)> {
    vec![
        ("", campaign(2, "/elsewhere")),
        ("", campaign(3, "/e/1")),
        ("", campaign(4, "/e/2")),
        ("", campaign(5, "/e/3")),
        ("", put(6, "/state", "3:x")),
        ("first act", act(0, 3)),
        ("", put(7, "/chaos/data/a", "a")),
        ("", put(8, "/chaos/data/b", "b")),
        ("first cache", cache(1, 8, "ab")),
        ("waiter expires", delete(9, "/e/2")),
        ("leader expires", delete(10, "/e/1")),
        ("", put(11, "/state", "5:x")),
        ("successor", act(2, 5)),
        ("", due(Demand::Successor { election: "/e".into(), token: 3 })),
        // The deposed leader reports its last write late.
        ("late act", act(0, 3)),
        ("write", put(12, "/state", "5:y")),
        ("", act(2, 5)),
        ("second act", act(2, 5)),
        ("", due(Demand::Acts { since: 14 })),
        ("", due(Demand::Writes { after: 10 })),
        ("", delete(13, "/chaos/data/a")),
        ("", put(14, "/chaos/data/c", "c")),
        ("", put(15, "/chaos/data/d", "d")),
        ("", put(15, "/chaos/data/e", "e")),
        ("cache", cache(1, 15, "bcde")),
        // A new process may begin at an older revision.
        ("restarted cache", cache(2, 14, "bc")),
        ("last cache", cache(2, 15, "bcde")),
        ("", due(Demand::Cache { replica: 0, revision: 15 })),
        ("", put(16, "/time", "12:30")),
        ("stopped", put(17, "/time", "1:30")),
        ("", due(Demand::Stops { election: "/e".into(), token: 3, quiet: Duration::from_secs(2) })),
    ]
}

fn history(name: &str, replacement: &Event) -> History {
    let mut history = History::default();
    for (second, (own, event)) in (0..).zip(passing()) {
        history.push(Duration::from_secs(second), if own == name { replacement.clone() } else { event });
    }
    history
}

#[test]
fn the_passing_run_exercises_every_rule() {
    let (violations, checked) = check(&history("none", &nothing()), true);
    assert!(violations.is_empty(), "{violations:?}");
    assert_eq!(checked, Checked { writes_with_token: 3, acts: 5, cache_lines: 4, recoveries: 5 });
}

#[test]
fn one_changed_record_is_a_violation_with_its_explanation() {
    let cases = [
        (
            "write",
            put(12, "/state", "3:y"),
            Rule::Fencing,
            "replica-1 put /state with token 3 at revision 12, after replica-3",
        ),
        ("write", put(12, "/other", "3:y"), Rule::Fencing, "put /other with token 3"),
        ("write", put(12, "/state", "4:y"), Rule::Fencing, "a replica put /state with token 4"),
        ("late act", act(1, 4), Rule::Election, "/e/2 was deleted at revision 9, while token 3 led"),
        ("late act", act(1, 3), Rule::Election, "so did replica-1"),
        ("stopped", act(0, 3), Rule::Election, "replica-1 never stopped acting as the leader of /e with token 3"),
        ("first act", act(0, 2), Rule::Election, "no key of that election"),
        ("waiter expires", nothing(), Rule::Election, "/e/3 was never the oldest"),
        ("leader expires", nothing(), Rule::Election, "/e/3 was never the oldest"),
        ("successor", nothing(), Rule::Progress, "no replica took over /e from token 3"),
        ("second act", nothing(), Rule::Progress, "no replica went on acting"),
        ("write", campaign(12, "/e/4"), Rule::Progress, "no replica went on writing"),
        ("write", put(12, "/chaos-suite", ""), Rule::Progress, "no replica went on writing"),
        (
            "cache",
            cache(1, 15, "abcde"),
            Rule::Cache,
            "puts up to then, but lacks the deletion of /chaos/data/a at revision 13.",
        ),
        (
            "cache",
            cache(1, 15, "bde"),
            Rule::Cache,
            "later changes, but lacks the put of /chaos/data/c at revision 14.",
        ),
        ("cache", cache(1, 15, "bcd"), Rule::Cache, "only a part of revision 15"),
        ("cache", cache(1, 15, "bc"), Rule::Cache, "the keys of revision 14"),
        ("cache", cache(1, 15, "z"), Rule::Cache, "correct at revision 8"),
        ("cache", cache(1, 18, "bcde"), Rule::Cache, "the store ended at 17"),
        ("first cache", cache(1, 8, "z"), Rule::Cache, "at revision 8."),
        ("restarted cache", cache(1, 14, "bc"), Rule::Cache, "went back from revision 15 to 14"),
        ("last cache", nothing(), Rule::Cache, "stayed at revision 14"),
    ];
    for (name, replacement, rule, words) in cases {
        let (violations, _) = check(&history(name, &replacement), true);
        assert!(
            matches!(&violations[..], [it] if it.rule == rule && it.what.contains(words)),
            "{words}: {violations:?}"
        );
    }
}

#[test]
fn keys_that_go_in_one_revision_do_not_elect_each_other() {
    let mut history = History::default();
    for event in [campaign(2, "/e/1"), campaign(3, "/e/2"), delete(4, "/e/1"), delete(4, "/e/2"), act(1, 3)] {
        history.push(Duration::ZERO, event);
    }
    assert_eq!(check(&history, true).0[0].rule, Rule::Election);
}

#[test]
fn lines_are_not_checked_against_an_incomplete_history() {
    let (violations, checked) = check(&history("cache", &cache(1, 18, "z")), false);
    assert_eq!((violations.len(), checked.cache_lines), (0, 0));
}

#[test]
fn the_digest_is_the_documented_one() {
    // printf 'a\n1\nb\n2\n' | sha256sum
    let keys = [(&b"b"[..], &b"2"[..]), (&b"a"[..], &b"1"[..])].into();
    assert_eq!(cache::digest(&keys), "16f3afa1c05350e327e79c057d4c6946e9e29d1734603350a0d7f6fd927c6538");
}
