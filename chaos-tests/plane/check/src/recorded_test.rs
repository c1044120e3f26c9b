//! Checks histories of real runs, as they were recorded and with one record changed.

use std::collections::HashMap;
use std::io::BufReader;

use fairlead_plane_history::{
    Event, EventType, History, InformerStep, Record, Request, Response, Restore, Verb, Version, WatchStep,
};
use flate2::read::GzDecoder;

use crate::{Status, Verdict, check, report};

const OURS: &[u8] = include_bytes!("../fixtures/fairlead.jsonl.gz");

fn read(compressed: &[u8]) -> History {
    History::read(BufReader::new(GzDecoder::new(compressed))).unwrap()
}

#[test]
fn fairlead_passes() {
    let report = check(&read(OURS));
    assert_eq!(report.verdict, Verdict::Pass, "{}", report.text());
}

#[test]
fn upstreams_paused_leader_writes_after_its_term() {
    let report = check(&read(include_bytes!("../fixtures/upstream-paused-leader.jsonl.gz")));
    assert_eq!(report.violated(), ["no-deposed-writes", "leader-stops-in-time", "replica-set-bounded"]);
}

#[test]
fn upstreams_apiserver_is_stale_after_a_restore() {
    let report = check(&read(include_bytes!("../fixtures/upstream-restore.jsonl.gz")));
    assert_eq!(
        report.violated(),
        [
            "watch-complete",
            "watch-ends-after-restore",
            "reads-match-store",
            "bookmarks",
            "informer-converges",
            "informer-syncs-fresh"
        ]
    );
}

#[test]
fn one_missing_event_is_found() {
    let mut history = read(OURS);
    let is_modified = |record: &Record| matches!(&record.event, Event::Watch(it) if it.side.is_sent() && matches!(it.step, WatchStep::Event(EventType::Modified, _)));
    let modified: Vec<_> = (0..history.records.len()).filter(|&pos| is_modified(&history.records[pos])).collect();
    history.records.remove(modified[modified.len() / 2]);
    assert_eq!(check(&history).violated(), ["watch-complete"]);
}

#[test]
fn bound_longer_than_the_calm_is_not_exercised() {
    let report = check(&read(OURS));
    let checked = report.results.iter().find(|it| it.guarantee.name == "watch-keeps-up").unwrap();
    assert_eq!(checked.status, Status::NotExercised);
}

/// Edits the successful responses to ConfigMap requests, and returns what is then violated.
fn with_responses(edit: impl Fn(&mut Request, &mut Response)) -> Vec<&'static str> {
    let mut history = read(OURS);
    let mut requests = HashMap::new();
    for record in &mut history.records {
        match &mut record.event {
            Event::Request(it) if it.key.resource == "configmaps" => drop(requests.insert(it.id, it)),
            Event::Response(it) if it.is_success() => {
                requests.get_mut(&it.id).into_iter().for_each(|request| edit(request, it))
            }
            _ => {}
        }
    }
    check(&history).violated()
}

#[test]
fn stored_rejection_lost_delete_and_gap_between_pages_are_found() {
    let rejected = with_responses(|_, response| response.code = if response.code == 201 { 403 } else { response.code });
    assert_eq!(rejected, ["changes-are-requested", "errors-are-true", "requests-succeed"]);
    let lost =
        with_responses(|request, _| request.verb = if request.verb == Verb::Get { Verb::Delete } else { request.verb });
    assert!(lost.contains(&"writes-are-stored"), "{lost:?}");
    let skipped = with_responses(|request, response| {
        if let Some(list) =
            response.list.as_mut().filter(|it| request.version == Version::Continue && !it.items.is_empty())
        {
            list.items.remove(0);
        }
    });
    assert_eq!(skipped, ["reads-match-store"]);
}

#[test]
fn handler_without_updates_is_found() {
    let mut history = read(OURS);
    history
        .records
        .retain(|it| !matches!(&it.event, Event::Informer(it) if matches!(it.step, InformerStep::Update(_))));
    assert_eq!(check(&history).violated(), ["informer-notifies"]);
}

/// Repeats, drops and reorders records and sets extreme times and limits, from fixed seeds.
#[test]
fn scrambled_history_never_panics() {
    let original = read(OURS);
    for seed in 1..=6_u64 {
        let mut history = original.clone();
        let mut state = seed;
        let mut random = |below: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % below
        };
        let count = history.records.len();
        for _ in 0..count / 10 {
            history.records[random(count)].event = original.records[random(count)].event.clone();
        }
        if seed % 2 == 0 {
            history.records[random(count)].event = Restore { revision: random(400) as u64, resumes_at: 0 }.into();
            history.records[count - random(count / 2)..].iter_mut().for_each(|record| record.at = u64::MAX);
        }
        let limits = &mut history.header.limits;
        let extreme = [0, u64::MAX, 100][seed as usize % 3];
        (limits.catch_up_ms, limits.converge_ms, limits.slack_ms, limits.detect_ms) =
            (extreme, extreme, extreme, extreme);
        let checked = check(&history);
        assert_ne!(checked.verdict, Verdict::Pass);
        assert!(report::html(&history, &checked, None).ends_with("</html>\n"));
    }
}
