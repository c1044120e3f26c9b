//! Logs across restarts, damage and limits; merged pages; changed paths; the cause header.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::body::{self, Form};
use fairlead_api::json::Unknown;
use fairlead_api::object::Object;
use fairlead_api::user::User;
use fairlead_apiserver_base::call::Call;
use fairlead_apiserver_base::recorder::{Summary, Written};
use fairlead_apiserver_base::timeline::Timeline;
use fairlead_cause as cause;
use fairlead_journal::{Cause, Gap, GapReason, Page, Query};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::files::Files;
use crate::log::{Limits, Log};
use crate::segment::Draft;
use crate::summary::summarize;

const SMALL: Limits = Limits { disk_bytes: 16_000, memory_bytes: 4_000, age_micros: 1 << 40 };

fn object(mut fields: Value) -> Object {
    (fields["apiVersion"], fields["kind"]) = ("example.com/v1".into(), "Thing".into());
    body::decode(fields.to_string().as_bytes(), Form::Json, None, Unknown::Ignore).unwrap().object
}

/// Revision N is written at the time 100 N.
fn write(log: &Log, revisions: impl IntoIterator<Item = u64>) {
    let (kind, call) = (object(json!({})).kind, Call::new("id".into(), Arc::default()));
    for revision in revisions {
        let written = Written {
            revision,
            previous: 0,
            is_deleted: false,
            end: Instant::now(),
            kind: &kind,
            resource: "things",
            subresource: "",
            namespace: "default",
            name: &format!("thing-{revision}"),
            user: &User::default(),
            call: &call,
            summary: &Summary::default(),
        };
        let time = revision * 100;
        log.append(&Draft {
            written: &written,
            resource: "things",
            timeline: &Timeline::default(),
            is_trusted: false,
            time,
        });
    }
}

fn write_and_flush(log: &Log, revisions: impl IntoIterator<Item = u64>) {
    for revision in revisions {
        write(log, [revision]);
        log.flush(revision * 100 + 10, false).unwrap();
    }
}

fn open(directory: &Path, now: u64) -> Log {
    Log::open(Files(directory.to_owned()), SMALL, now).unwrap()
}

/// Asserts that each revision up to `last` is either there once or in a gap. Returns how many are there.
#[track_caller]
fn accounted(log: &Log, last: u64) -> u64 {
    let page = log.read(&Query::default(), "a");
    for revision in 1..=last {
        let entries = page.entries.iter().filter(|entry| entry.name == format!("thing-{revision}")).count();
        let gaps = page.gaps.iter().filter(|gap| (gap.since..=gap.until).contains(&(revision * 100))).count();
        assert_eq!(entries + gaps, 1, "revision {revision}: {:?}", page.gaps);
    }
    page.entries.len() as u64
}

#[test]
fn a_crash_leaves_a_gap_and_a_clean_stop_none() {
    let directory = tempfile::tempdir().unwrap();
    let log = open(directory.path(), 1);
    write(&log, 1..=20);
    log.flush(2_050, true).unwrap();
    let log = open(directory.path(), 2_090);
    assert_eq!(log.read(&Query::default(), "a").gaps, [Gap::new("a", GapReason::Expired, 0, 1)]);
    write(&log, 21..=22);
    let log = open(directory.path(), 2_250);
    write_and_flush(&log, 23..=24);
    write(&log, [25]);
    assert_eq!(accounted(&open(directory.path(), 2_550), 25), 22);
}

#[test]
fn damage_to_any_file_becomes_a_gap() {
    let directory = tempfile::tempdir().unwrap();
    write_and_flush(&open(directory.path(), 1), 1..=20);
    for file in fs::read_dir(directory.path()).unwrap().collect::<Vec<_>>() {
        let path = file.unwrap().path();
        let whole = fs::read(&path).unwrap();
        let elsewhere = 20 - whole.windows(6).filter(|bytes| bytes == b"thing-").count() as u64;
        for at in (0..whole.len()).step_by(7) {
            let mut flipped = whole.clone();
            flipped[at] ^= 4;
            for damaged in [&flipped, &whole[..at]] {
                crate::fuzz(damaged.get(8..).unwrap_or_default());
                fs::write(&path, damaged).unwrap();
                assert!(accounted(&open(directory.path(), 9_000), 20) >= elsewhere);
            }
        }
        fs::remove_file(&path).unwrap();
        assert_eq!(accounted(&open(directory.path(), 9_000), 20), elsewhere);
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn a_failing_disk_loses_only_what_exceeds_the_memory() {
    let directory = tempfile::tempdir().unwrap();
    let (path, aside) = (directory.path().join("log"), directory.path().join("aside"));
    let log = open(&path, 1);
    write_and_flush(&log, 1..=10);
    fs::rename(&path, &aside).and_then(|()| fs::write(&path, "")).unwrap();
    write(&log, 11..=300);
    assert!(log.flush(30_010, false).is_err());
    fs::remove_file(&path).and_then(|()| fs::rename(&aside, &path)).unwrap();
    log.flush(30_020, true).unwrap();
    assert!((60..120).contains(&accounted(&open(&path, 40_000), 300)));
}

#[test]
fn limits_of_bytes_and_age_remove_the_oldest() {
    let directory = tempfile::tempdir().unwrap();
    for (log, kept) in [(open(directory.path(), 1), 150..320), (Log::in_memory(SMALL, 1), 50..100)] {
        write_and_flush(&log, 1..=600);
        assert!(kept.contains(&accounted(&log, 600)));
        let bytes = fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        assert!(bytes.sum::<u64>() < SMALL.disk_bytes + 200);
        log.flush(SMALL.age_micros / 8, false).unwrap();
        assert!(accounted(&log, 600) > 0);
        log.flush(SMALL.age_micros * 5 / 4, false).unwrap();
        assert_eq!(accounted(&log, 600), 0);
    }
}

#[test]
fn merged_pages_return_each_entry_once() {
    let logs = [1, 3].map(|step| {
        let log = Log::in_memory(Limits { memory_bytes: 1 << 18, ..SMALL }, 1);
        write(&log, (1..=1_800).step_by(step));
        log
    });
    for limit in [0, 333] {
        let (mut query, mut seen) = (Query::default(), Vec::new());
        while seen.is_empty() || query.before != 0 {
            let mut page = Page::default();
            logs.iter().zip(["a", "b"]).for_each(|(log, name)| page.merge(log.read(&query, name)));
            page.truncate(limit);
            seen.extend(page.entries.into_iter().map(|entry| (entry.revision, entry.apiserver)));
            query.before = page.next;
        }
        assert_eq!((seen.len(), seen.iter().collect::<std::collections::BTreeSet<_>>().len()), (2_400, 2_400));
    }
}

#[test]
fn summaries_name_paths_without_values() {
    let named = |name, value| json!({"name": name, "value": value});
    for (old, new, paths) in [
        (json!({"data": {"a": "x", "b": "x"}}), json!({"data": {"a": "y", "c.d": "y"}}), "data.a data[c.d] data.b"),
        (json!({"metadata": {"generation": 1}}), json!({"metadata": {"labels": {"a": "b"}}}), "metadata.labels.a"),
        (json!({"e": [named("a", 1), named("b", 1)]}), json!({"e": [named("b", 2)]}), "e[b].value e[a]"),
        (json!({"e": [named("a", 1), named("b", 1)]}), json!({"e": [named("b", 1), named("a", 1)]}), "e"),
        (json!({"a": [1, 2], "b": [1]}), json!({"a": [1, 3], "b": [1, 2]}), "a[1] b"),
    ] {
        assert_eq!(summarize(Some(&object(old)), &object(new)).paths.trim_end().replace('\n', " "), paths);
    }
    let many: Value = (0..1_000).map(|number| (format!("key{number}"), 1)).collect();
    let new = object(json!({"data": many, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
    let summary = summarize(Some(&object(json!({}))), &new);
    assert!(summary.paths.len() < 1_200 && summary.paths.ends_with("\n...\n"));
    assert_eq!(summary.conditions, "Ready=True\n");
}

#[test]
fn only_leases_and_events_get_no_steps() {
    for (path, has_steps) in [
        ("/apis/coordination.k8s.io/v1/namespaces/a/leases/b", false),
        ("/apis/events.k8s.io/v1/namespaces/a/events", false),
        ("/api/v1/namespaces/a/events/b", false),
        ("/api/v1/namespaces/events/pods/events", true),
        ("/api/v1/namespaces/events", true),
    ] {
        assert_eq!(crate::timeline(&http::Method::PUT, path, &http::HeaderMap::new()).has_steps, has_steps, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cause_header_round_trips_and_forgeries_are_rejected() {
    let (sent, start) = (cause::Cause::new("a;b", cause::Trigger::new("7").into()), Instant::now());
    sent.step("image pull", "nginx:1,\n", start, Some(start + Duration::from_millis(2)));
    tokio::time::advance(Duration::from_millis(5)).await;
    let read = Cause::parse(&sent.header(), 8).unwrap();
    assert_eq!((&*read.component, read.triggers[0].revision, read.sent - read.triggers[0].seen), ("a_b", 7, 5_000));
    assert_eq!(
        read.steps,
        [fairlead_journal::Step::new("image pull", "nginx:1__", read.sent - 5_000, read.sent - 3_000)]
    );
    (0..100).for_each(|_| sent.step("client rate limit", &"é".repeat(500), start, None));
    assert!(sent.header().len() <= cause::HEADER_BYTES_MAX);
    for forged in ["x", "x;5;8:0;", "x;5;1:6;", "x;-1;;", "x;5;;1:1"] {
        assert!(Cause::parse(forged, 8).is_err(), "{forged}");
    }
}

#[test]
fn a_small_log_keeps_a_burst_that_fits_on_its_disk() {
    let directory = tempfile::tempdir().unwrap();
    let log = Log::open(Files(directory.path().to_owned()), Limits::new(64_000, 1 << 40), 1).unwrap();
    write(&log, 1..=400);
    log.flush(50_000, false).unwrap();
    assert_eq!(accounted(&log, 400), 400);
}
