//! Tests of the three report formats, and of the catalogue's page in the manual.

use fairlead_plane_history::{Event, EventType, History, Impact, ReplicaStatus, Side, WatchStep};

use super::{html, json, junit};
use crate::script::{Edit, history, pod, replica_set};
use crate::{check, guarantees};

/// A controller that is not given the event for its first pod creates a second.
fn doubled(name: &str) -> History {
    history(|h| {
        h.history.header.scenario = name.to_owned();
        h.history.header.argv = vec!["fairlead".into(), name.into()];
        h.write("user", replica_set(name, 1, ReplicaStatus::default()));
        let watch = h.watch(|request| request.key.resource = "pods".into());
        let fault = h.fault(name, Impact::Targets);
        let first = h.write("ctl", pod("a").owned_by(name));
        h.step(watch, Side::Server, WatchStep::Event(EventType::Added, first));
        h.write("ctl", pod("b").owned_by(name));
        h.heal(fault);
        h.record(Event::Doubt(name.to_owned()));
    })
}

#[test]
fn chain_leads_from_the_revision_to_the_wrong_action() {
    let report = check(&doubled("web"));
    assert_eq!(report.violated(), ["replica-set-bounded"]);
    let violation = report.results.iter().find_map(|it| it.violations.first()).unwrap();
    assert_eq!(violation.summary, "replicasets/ns/web got 2 active pods, but asks for 1");
    assert_eq!(
        violation.chain.iter().map(|link| link.text.as_str()).collect::<Vec<_>>(),
        [
            "Revision 2: replicasets/ns/web is created by user (UID web-uid, 1 replicas wanted, 0 ready).",
            "The fault test begins on web.",
            "Revision 3: pods/ns/a is created by ctl (UID a-uid, Pending, no node).",
            "api sends the event ADDED ns/a at revision 3, which the proxy withholds from ctl.",
            "ctl asks api to create pods/ns/b.",
            "Revision 4: pods/ns/b is created by ctl (UID b-uid, Pending, no node).",
        ]
    );
}

#[test]
fn formats_agree_on_the_verdict() {
    let history = doubled("web");
    let report = check(&history);
    let summary: serde_json::Value = serde_json::from_str(&json(&history, &report)).unwrap();
    assert_eq!(summary["verdict"], "fail");
    assert_eq!(summary["guarantees"].as_array().unwrap().iter().filter(|it| it["status"] == "violated").count(), 1);
    let xml = junit(&history, &report);
    assert!(xml.contains("failures=\"1\" errors=\"1\"") && xml.matches("<failure ").count() == 1, "{xml}");
    let page = html(&history, &report, None);
    for part in [
        "✗ violated",
        "href=\"#replica-set-bounded\"",
        "id=\"replica-set-bounded\"",
        ">Controllers<",
        "test on web: seen",
    ] {
        assert!(page.contains(part), "{part}");
    }
    assert!(report.text().starts_with("violated replica-set-bounded (I-72): "));
}

#[test]
fn text_from_the_history_stays_text() {
    let history = doubled("<script x=\"1\">\u{1b}'");
    let report = check(&history);
    for document in [html(&history, &report, None), junit(&history, &report)] {
        assert!(document.contains("&lt;script x=&quot;1&quot;&gt;"));
        assert!(!document.contains("<script") && !document.contains('\u{1b}'));
    }
    assert!(!report.text().contains('\u{1b}'));
}

#[test]
fn manual_lists_every_guarantee() {
    let manual = include_str!("../../../../../docs/chaos/control-plane-guarantees.md");
    let rows: Vec<_> =
        guarantees().iter().map(|it| format!("| {} | `{}` | {} |", it.id, it.name, it.statement)).collect();
    assert_eq!(manual.lines().filter(|line| line.contains(" | `")).collect::<Vec<_>>(), rows);
}
