//! Each guarantee that a run on an external store or cluster calls held is violated by some change of one of that run's records,
//! or by a scripted fault.

use std::collections::{BTreeMap, BTreeSet};

use fairlead_chaos_tests::check::{Verdict, judge};
use fairlead_chaos_tests::history::History;
use fairlead_plane_check::{Status, check_recording};
use fairlead_plane_history::Recording;
use serde_json::Value;

use super::mutants::{self, Mutant, Place};
use super::scripted::{self, Scripted};
use super::{parse, plane, store, unpack};

/// The guarantees that a history holds, and those that it violates. `None` if it cannot be read.
type Check = fn(&str) -> Option<[BTreeSet<&'static str>; 2]>;

fn check_store(text: &str) -> Option<[BTreeSet<&'static str>; 2]> {
    let judged = judge(&History::read(text.as_bytes()).ok()?);
    let names = |is: fn(&Verdict) -> bool| judged.iter().filter(|it| is(&it.verdict)).map(|it| it.checker).collect();
    Some([names(|it| matches!(it, Verdict::Valid { judged: 1.., .. })), names(|it| it.violation().is_some())])
}

fn check_plane(text: &str) -> Option<[BTreeSet<&'static str>; 2]> {
    let report = check_recording(&Recording::read(text.as_bytes()).ok()?);
    let names = |status| report.results.iter().filter(|it| it.status == status).map(|it| it.guarantee.name).collect();
    // Coverage is about the run itself, and its failure is no violation.
    let mut failed: BTreeSet<_> = names(Status::Violated);
    failed.extend(names(Status::Inconclusive).take("coverage"));
    Some([names(Status::Held), failed])
}

fn changed(text: &str, edits: &BTreeMap<usize, Vec<Value>>) -> String {
    let (header, records) = text.split_once('\n').unwrap();
    let mut changed = format!("{header}\n");
    for (index, line) in records.lines().enumerate() {
        match edits.get(&index) {
            Some(replacements) => changed.extend(replacements.iter().map(|record| format!("{record}\n"))),
            None => changed.extend([line, "\n"]),
        }
    }
    changed
}

fn test(path: &str, places: fn(&[Value]) -> Vec<Place>, check: Check, scripted: &[Scripted]) {
    let text = unpack(path);
    let (records, [mut unbroken, violated]) = (parse(&text).1, check(&text).unwrap());
    assert!(violated.is_empty() && unbroken.len() > 15, "{unbroken:?} {violated:?}");
    for (expected, fault) in scripted {
        let mut faulty = records.clone();
        fault(&mut faulty);
        let lines = Vec::from_iter(faulty.iter().map(Value::to_string)).join("\n");
        let [_, violated] = check(&format!("{}\n{lines}\n", text.lines().next().unwrap())).unwrap();
        assert_eq!(Vec::from_iter(violated), *expected);
        unbroken.retain(|name| !expected.contains(name));
    }
    let places = places(&records);
    for Mutant { label, edits } in (1..=3).flat_map(|seed| mutants::generate(&records, &places, seed, 1)) {
        let Some([_, violated]) = check(&changed(&text, &edits)) else { continue };
        for name in violated.iter().filter(|name| unbroken.remove(*name)) {
            println!("{name} is broken by {label}, with {} others", violated.len() - 1);
        }
        if unbroken.is_empty() {
            return;
        }
    }
    panic!("no mutant violates {unbroken:?}");
}

#[test]
fn one_changed_record_breaks_what_an_external_store_holds() {
    test("../../mutation/endpoints.jsonl.gz", store::places, check_store, scripted::STORE);
}

#[test]
fn one_changed_record_breaks_what_an_external_cluster_holds() {
    test("../check/fixtures/external.jsonl.gz", plane::places, check_plane, scripted::PLANE);
}
