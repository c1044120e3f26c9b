//! Traces of scripted entries. Times in the scripts are milliseconds.

use fairlead_journal::{Cause, Effect, Entry, Gap, GapReason, Page, Step};

use super::{Link, Trace, origin};

const EPOCH: u64 = 1 << 50;

/// A creation that arrives at `at`, spends 8 ms in a webhook and 2 ms in the store.
fn write(revision: u64, object: &str, at: u64) -> Entry {
    let (mut entry, at, (resource, name)) = (Entry::default(), EPOCH + at * 1_000, object.split_once('/').unwrap());
    (entry.resource, entry.kind, entry.name, entry.uid) = (resource.into(), resource.into(), name.into(), name.into());
    (entry.revision, entry.effect, entry.received, entry.time) = (revision, Effect::Created, at, at + 10_000);
    entry.steps = vec![
        Step::new("webhook", "slow", at, at + 8_000),
        Step::new("mutating admission", "MutatingAdmissionWebhook", at, at + 8_000),
        Step::new("Raft commit", "", at + 8_000, at + 10_000),
    ];
    entry
}

/// The client saw `revision` at `seen`, and has been in `step` since. Its clock is `ahead`.
fn caused(mut entry: Entry, revision: u64, seen: u64, step: &str, ahead: i64) -> Entry {
    let (age, sent) = (entry.received - EPOCH - seen * 1_000, entry.received.saturating_add_signed(ahead * 1_000));
    let mut cause = Cause::parse(&format!("c;{sent};{revision}:{age};{age}:{age}:{step}:"), entry.revision).unwrap();
    cause.trusted = true;
    entry.cause = Some(cause);
    entry
}

fn ready(mut entry: Entry) -> Entry {
    (entry.effect, entry.subresource, entry.conditions) = (Effect::Updated, "status".into(), vec!["Ready=True".into()]);
    entry
}

fn trace(entries: Vec<Entry>) -> Trace {
    let (mut page, root) = (Page::default(), entries[0].clone());
    page.entries = entries;
    page.gaps = vec![Gap::new("a", GapReason::Expired, 0, 5), Gap::new("b", GapReason::Unreachable, 0, u64::MAX)];
    Trace::new(&[root], page)
}

fn rollout(ahead: i64) -> Vec<Entry> {
    let mut entries = vec![write(1, "sets/web", 0), write(20, "pods/unrelated", 900)];
    for n in 0..4 {
        entries.push(caused(write(2 + n, &format!("pods/{n}"), 15 + n * 11), 1, 14, "pass", ahead));
        entries.extend(
            (n > 0).then(|| caused(ready(write(9 + n, &format!("pods/{n}"), 557 + n)), 2 + n, 60, "image pull", ahead)),
        );
    }
    entries
}

#[test]
fn time_goes_to_the_innermost_hop_whatever_the_clients_clock() {
    for ahead in [0, 3_600_000, -3_600_000] {
        let trace = trace(rollout(ahead));
        let expected = [
            ("c: image pull", 500),
            ("apiserver: webhook (slow)", 48),
            ("store: Raft commit", 12),
            ("c: watch delivery", 6),
            ("c: pass", 4),
        ];
        assert_eq!(trace.slowest(), expected.map(|(label, ms)| (label.to_owned(), ms * 1_000)));
        assert_eq!((trace.duration, trace.notes.len()), (570_000, if ahead == 0 { 1 } else { 2 }), "{:?}", trace.notes);
    }
}

#[test]
fn like_pods_fold_and_a_stuck_one_does_not() {
    let trace = trace(rollout(0));
    let text = trace.text(false);
    for part in
        ["2 pods like the next, Ready", "○ pods/0 created", "● pods/3 created", "gap: apiserver b cannot be reached"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("pods/1") && trace.text(true).contains("pods/1") && !text.contains("unrelated"));
    assert_eq!(trace.unfinished().iter().map(|(entry, _)| &*entry.name).collect::<Vec<_>>(), ["0"]);
}

#[test]
fn foreign_writes_are_gaps_and_claims_are_not_critical() {
    let (mut root, mut foreign) = (write(1, "sets/a", 0), write(2, "sets/b", 50));
    (root.owner, foreign.owner, foreign.client) = ("b".into(), "a".into(), "op\x1b[2J/1".into());
    let mut orphan = caused(write(4, "sets/c", 70), 3, 65, "pass", 0);
    orphan.owner = "a".into();
    let mut claim = caused(write(5, "pods/d", 9_000), 1, 20, "pass", 0);
    claim.cause.as_mut().unwrap().trusted = false;
    let trace = trace(vec![root, foreign, orphan, claim, caused(write(6, "sets/e", 9_100), 5, 9_050, "pass", 0)]);
    let links: Vec<_> = trace.writes.iter().map(|write| write.link).collect();
    assert_eq!(links, [Link::Root, Link::Gap, Link::Gap, Link::Claim, Link::Cause]);
    assert_eq!((trace.duration, trace.unfinished().len()), (80_000, 0));
    let text = trace.text(true);
    assert!(["sends no causes", "is missing", "the client claims"].iter().all(|part| text.contains(part)), "{text}");
    assert!(!text.contains('\x1b'));
}

#[test]
fn a_long_chain_stays_narrow() {
    let chain = (2..5_000).map(|n| caused(write(n, "sets/a", n * 20), n - 1, n * 20 - 5, "pass", 0));
    let lines = trace([write(1, "sets/a", 0)].into_iter().chain(chain).collect()).lines(false);
    assert_eq!(lines.iter().filter(|line| line.depth == 0).count(), 4_999);
}

#[test]
fn the_origin_is_the_latest_request_and_not_a_reaction() {
    let mut annotated = caused(write(3, "sets/a", 30), 2, 25, "pass", 0);
    annotated.effect = Effect::Updated;
    let entries = [ready(write(4, "sets/a", 40)), annotated, write(2, "sets/a", 10), write(1, "sets/a", 0)];
    assert_eq!(origin(&entries).unwrap().revision, 2);
}

#[test]
fn the_echo_of_an_own_write_does_not_hide_the_real_cause() {
    let mut last = caused(write(3, "sets/c", 40), 2, 35, "pass", 0);
    last.cause.as_mut().unwrap().triggers.extend(Cause::parse("c;9;1:1;", 3).unwrap().triggers);
    let trace = trace(vec![write(1, "pods/a", 0), caused(write(2, "sets/b", 20), 1, 15, "pass", 0), last]);
    assert_eq!(trace.writes[2].parent, Some(0));
}

#[test]
fn an_event_that_overtakes_the_response_ends_the_commit() {
    let trace = trace(vec![write(1, "sets/a", 0), caused(write(2, "sets/b", 10), 1, 9, "decision", 0)]);
    assert_eq!(trace.slowest()[1..], [("store: Raft commit".to_owned(), 3_000), ("c: decision".to_owned(), 1_000)]);
}

#[test]
fn an_awaited_write_ends_the_wait_although_its_causes_lead_elsewhere() {
    let last = caused(ready(write(3, "pods/a", 40)), 2, 35, "pass", 0);
    let trace = trace(vec![write(1, "pods/a", 0), write(2, "nodes/n", 20), last]);
    assert_eq!((trace.writes[1].link, trace.unfinished().len()), (Link::Gap, 0));
}

#[test]
fn a_service_accounts_change_of_data_or_deletion_is_an_origin() {
    let change = |revision, effect, path: &str| {
        let mut entry = write(revision, "configmaps/a", revision * 20);
        (entry.effect, entry.user, entry.paths) = (effect, "system:serviceaccount:ci:deploy".into(), vec![path.into()]);
        entry
    };
    let (edited, deleted) = (change(2, Effect::Updated, "data.a"), change(3, Effect::Deleted, ""));
    assert_eq!(origin(&[edited.clone(), write(1, "configmaps/a", 0)]).unwrap().revision, 2);
    assert_eq!(origin(&[deleted.clone(), edited]).unwrap().revision, 3);
    assert_eq!(origin(&[deleted, change(2, Effect::Updated, "metadata.deletionTimestamp")]).unwrap().revision, 2);
}

#[test]
fn an_empty_trace_shows_its_gaps() {
    let text = Trace { notes: vec!["gap: a".into()], ..Trace::default() }.text(false);
    assert!(text.starts_with("No change") && text.ends_with("\ngap: a\n"), "{text}");
}
