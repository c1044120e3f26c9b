//! Breaks each kind of request in turn in the history of a passing run on an external cluster.

use std::collections::HashSet;
use std::io::BufReader;

use fairlead_plane_history::{Event, EventType, History, Response, Side, WatchStep};
use flate2::read::GzDecoder;

use crate::guarantees::by_kind;
use crate::run::Run;
use crate::{Status, Verdict, check, report, tallies};

/// Of `chaos run listwatch --kubeconfig --for=2s --rate=30`, which is far shorter than its catch-up time.
fn passing() -> History {
    History::read(BufReader::new(GzDecoder::new(&include_bytes!("../fixtures/external.jsonl.gz")[..]))).unwrap()
}

#[test]
fn kind_that_only_gets_errors_or_silence_does_not_pass() {
    let passing = passing();
    assert_eq!(check(&passing).verdict, Verdict::Pass);
    let run = Run::new(&passing);
    let kinds = by_kind(&run);
    assert_eq!(kinds.len(), 22);
    for (kind, calls) in kinds {
        let ids: HashSet<_> = calls.iter().map(|(call, _)| call.request.id).collect();
        for (code, side) in [(500, Side::Both), (409, Side::Both), (0, Side::Client)] {
            let mut history = passing.clone();
            let name = kind.name();
            history.records.retain_mut(|record| match &mut record.event {
                Event::Response(it) if ids.contains(&it.id) => {
                    **it = Response { id: it.id, code, side, ..Response::default() };
                    true
                }
                Event::Watch(it) => !ids.contains(&it.id),
                _ => true,
            });
            let report = check(&history);
            let result = report.results.iter().find(|it| it.guarantee.name == "requests-succeed").unwrap();
            let mut findings = result.violations.iter().map(|it| &it.summary).chain(&result.notes);
            assert!(findings.any(|it| it.contains(&format!("to {name} succeeded"))), "{name}, {code}: {result:?}");
            assert!(result.status != Status::Held && report.verdict != Verdict::Pass, "{name}, {code}");
        }
    }
}

#[test]
fn event_that_all_watches_lack_is_one_lost_event() {
    let mut history = passing();
    let modified = |event: &Event| match event {
        Event::Watch(it) => match &it.step {
            WatchStep::Event(EventType::Modified, item) if item.name.starts_with("final-check-") => Some(item.rv),
            _ => None,
        },
        _ => None,
    };
    let revision = history.records.iter().find_map(|it| modified(&it.event)).unwrap();
    history.records.retain(|it| modified(&it.event).is_none());
    let report = check(&history);
    let violated = report.results.iter().filter(|it| it.status == Status::Violated);
    assert_eq!(violated.map(|it| (it.guarantee.name, it.violation_count)).collect::<Vec<_>>(), [("watch-complete", 1)]);
    let cause = report.likeliest_cause().unwrap();
    assert!(cause.starts_with("an event was lost") && cause.contains(&format!("revision {revision},")), "{cause}");
    assert!(report::html(&history, &report, None).contains("Likeliest cause:</b> an event was lost"));
    assert!(tallies(&history).iter().any(|it| it.kind == "watch events" && it.failed > 1));
}

#[test]
fn expected_rejections_are_no_failures() {
    let tallies = tallies(&passing());
    assert!(tallies.iter().all(|it| it.failed == 0 && !it.delays.is_empty()), "{tallies:?}");
    assert!(tallies.iter().any(|it| it.kind == "get configmaps" && it.rejected > 0));
}
