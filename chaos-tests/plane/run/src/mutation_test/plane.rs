//! Mutants of a recorded run of the control plane.

use std::collections::{HashMap, HashSet};

use fairlead_plane_check::{Verdict, check_recording, guarantees};
use fairlead_plane_history::{History, Recording};
use serde_json::Value;

use super::{Outcome, Place, parse, test, unpack, variant};

fn places(records: &[Value]) -> Vec<Place> {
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
    let stored = events().filter(|(name, _)| *name == "store").map(|(_, it)| &it["object"]);
    let finalizing: HashSet<_> =
        stored.filter(|it| it["deleted_at"].is_number() && it["finalizers"].is_array()).map(|it| &it["uid"]).collect();
    let snapshots_after = |index, id: &Value| {
        events().skip(index).filter(|(_, it)| it["id"] == *id && it["step"]["snapshot"].is_array()).count()
    };
    let place = |(index, (name, it)): (usize, (&str, &Value))| {
        let (id, step) = (&it["id"], variant(&it["step"]).0);
        let is_metadata = records[index]["content"]["objects"][0][0] == "meta.k8s.io/v1";
        let detail = match name {
            "response" | "watch" if it["side"] == "client" => "proxy".to_owned(),
            "informer" if matches!(step, "add" | "update" | "delete") && snapshots_after(index, id) <= 3 => {
                "tail".to_owned()
            }
            "response" if finalizing.contains(&it["object"]["uid"]) && verbs[id] != "get" => "finalizing".to_owned(),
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
        Place { kind: format!("{name}:{detail}"), sequence }
    };
    events().enumerate().map(place).collect()
}

#[test]
fn no_mutant_of_the_plane_escapes() {
    let text = unpack("../../mutation/plane.jsonl.gz");
    let ((header, records), whole) = (parse(&text), Recording::read(text.as_bytes()).unwrap());
    let names: Vec<_> = guarantees().iter().map(|it| it.name).collect();
    test("plane", &records, &places(&records), &names, &|mutant| {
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
                let Ok(one) = Recording::read(format!("{header}\n{record}\n").as_bytes()) else {
                    return Outcome::Unreadable;
                };
                append(&one, 0);
            }
        }
        let report = check_recording(&changed);
        match report.verdict {
            Verdict::Pass => Outcome::Passed,
            Verdict::Inconclusive => Outcome::Inconclusive,
            Verdict::Fail => Outcome::Violated(report.violated()),
        }
    });
}
