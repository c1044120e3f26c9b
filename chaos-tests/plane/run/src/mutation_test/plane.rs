//! Mutants of a recorded run of the control plane.

use std::collections::HashMap;

use fairlead_plane_check::{Verdict, check_recording, guarantees};
use fairlead_plane_history::{History, Recording};
use serde_json::{Value, json};

use super::plane_model::Model;
use super::{Mutant, Outcome, Place, Truth, parse, test, unpack, variant};

/// Failures in place of a response or an event.
fn denials(record: &Value) -> Vec<(&'static str, Value)> {
    let (name, it) = variant(&record["event"]);
    let error = |code, reason| json!({ "code": code, "reason": reason });
    let errors = [("fail-500", error(500, "InternalError")), ("fail-410", error(410, "Expired"))].into_iter();
    let all: Vec<_> = match name {
        "response" if it["side"].is_null() => errors.chain([("fail-409", error(409, "Conflict"))]).collect(),
        "watch" if it["side"].is_null() && it["step"] != "end" => {
            let steps = errors.map(|(label, error)| (label, json!({ "step": { "error": error } })));
            steps.chain([("garble", json!({ "step": "undecodable" }))]).collect()
        }
        _ => Vec::new(),
    };
    let whole = |(label, mut new): (_, Value)| {
        new["id"] = it["id"].clone();
        (label, json!({ "at": record["at"], "event": { name: new } }))
    };
    all.into_iter().map(whole).collect()
}

pub(super) fn places(records: &[Value]) -> Vec<Place> {
    let events = || records.iter().map(|record| variant(&record["event"]));
    let (mut verbs, mut outcomes, mut last_changes) = (HashMap::new(), HashMap::new(), HashMap::new());
    for (index, (name, it)) in events().enumerate().filter(|(_, (_, it))| it["side"] != "client") {
        match name {
            "request" if it["subresource"] == "binding" => drop(verbs.insert(&it["id"], "bind")),
            "request" => drop(verbs.insert(&it["id"], variant(&it["verb"]).0)),
            "response" if it["code"] == 200 || it["code"] == 201 => drop(outcomes.insert(&it["id"], "ok")),
            "watch" if it["step"]["event"][0] == "modified" || it["step"]["bookmark"].is_object() => {
                last_changes.insert(&it["id"], index);
            }
            _ => {}
        }
    }
    let place = |(index, (name, it)): (usize, (&str, &Value))| {
        let (id, step) = (&it["id"], variant(&it["step"]).0);
        let is_metadata = records[index]["content"]["objects"][0][0] == "meta.k8s.io/v1";
        let detail = match name {
            "response" | "watch" if it["side"] == "client" => "proxy".to_owned(),
            "response" if is_metadata => format!("{}-metadata", verbs[id]),
            "request" | "response" => outcomes.get(id).map_or("failed", |_| verbs[id]).to_owned(),
            "watch" if step == "event" => {
                let is_followed = last_changes.get(id).is_some_and(|&last| index < last);
                let kind = if is_followed { variant(&it["step"]["event"][0]).0 } else { "tail" };
                format!("{kind}{}", if is_metadata { "-metadata" } else { "" })
            }
            // The workloads write, read and watch all of these.
            "store" if it["object"]["key"]["namespace"] != "chaos" => "other".to_owned(),
            "store" => if it["deleted"] == true { "delete" } else { "put" }.to_owned(),
            _ => step.to_owned(),
        };
        let sequence = if id.is_null() { format!("{name}{}{}", it["name"], it["uid"]) } else { id.to_string() };
        Place { kind: format!("{name}:{detail}"), sequence, replacements: denials(&records[index]) }
    };
    events().enumerate().map(place).collect()
}

#[test]
fn no_mutant_of_the_plane_escapes() {
    let text = unpack("../../mutation/plane.jsonl.gz");
    let ((header, records), whole) = (parse(&text), Recording::read(text.as_bytes()).unwrap());
    let names: Vec<_> = guarantees().iter().map(|it| it.name).collect();
    let apply = |mutant: &Mutant| {
        let mut changed = Recording::from(History { header: whole.history.header.clone(), records: Vec::new() });
        let mut append = |from: &Recording, index: usize| {
            changed.contents.extend(from.contents.get(&index).map(|it| (changed.history.records.len(), it.clone())));
            changed.history.records.push(from.history.records[index].clone());
        };
        for index in 0..records.len() {
            let Some(replacements) = mutant.edits.get(&index) else {
                append(&whole, index);
                continue;
            };
            for record in replacements {
                append(&Recording::read(format!("{header}\n{record}\n").as_bytes()).ok()?, 0);
            }
        }
        Some(changed)
    };
    let model = |mutant: &Mutant| {
        let (&index, replacements) = mutant.edits.first_key_value().unwrap();
        apply(mutant).map_or(Truth::Wrong, |changed| Model::new(&changed).judge(&whole, index, replacements.is_empty()))
    };
    test("plane", (&records, &places(&records)), &names, &model, &|mutant| {
        let Some(changed) = apply(mutant) else { return Outcome::Unreadable };
        let report = check_recording(&changed);
        match report.verdict {
            Verdict::Pass => Outcome::Passed,
            Verdict::Inconclusive => Outcome::Inconclusive,
            Verdict::Fail => Outcome::Violated(report.violated()),
        }
    });
}
