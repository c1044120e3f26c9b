//! Mutants of a history of the store.

use std::collections::HashMap;

use fairlead_chaos_tests::check::{Verdict, guarantees, judge};
use fairlead_chaos_tests::history::History;
use serde_json::Value;

use super::store_model::Model;
use super::{Outcome, Place, parse, test, variant};

pub(super) fn places(records: &[Value]) -> Vec<Place> {
    let (mut requests, mut outcomes) = (HashMap::new(), HashMap::new());
    for (name, it) in records.iter().map(variant) {
        match name {
            "invoke" => drop(requests.insert(&it["op"], variant(&it["request"]).0)),
            "return" => {
                let txn = &it["outcome"]["ok"]["answer"]["txn"];
                let is_false = txn.is_object() && txn["succeeded"] != true;
                outcomes.insert(&it["op"], if is_false { "txn-false" } else { variant(&it["outcome"]).0 });
            }
            _ => {}
        }
    }
    let place = |(name, it): (&str, &Value)| match outcomes.get(&it["op"]) {
        Some(&outcome) => Place {
            kind: format!("{name}:{}", if outcome == "ok" { requests[&it["op"]] } else { outcome }),
            sequence: it["op"].to_string(),
            replacements: Vec::new(),
        },
        None => Place {
            kind: format!("{name}:{}", variant(&it["step"]).0),
            sequence: format!("{name}{}{}{}", it["watch"], it["id"], it["member"]),
            replacements: Vec::new(),
        },
    };
    records.iter().map(variant).map(place).collect()
}

#[test]
fn no_mutant_of_the_store_escapes() {
    let text = std::fs::read_to_string("../../histories/mixed.jsonl").unwrap();
    let (header, records) = parse(&text);
    let model = Model::new(&records);
    let names: Vec<_> = guarantees().map(|(_, name, _)| name).collect();
    test("store", (&records, &places(&records)), &names, &|mutant| model.judge(mutant), &|mutant| {
        let mut changed = format!("{header}\n");
        for (index, line) in text.lines().skip(1).enumerate() {
            match mutant.edits.get(&index) {
                Some(replacements) => changed.extend(replacements.iter().map(|record| format!("{record}\n"))),
                None => changed.extend([line, "\n"]),
            }
        }
        let Ok(history) = History::read(changed.as_bytes()) else { return Outcome::Unreadable };
        let judged = judge(&history);
        let violated: Vec<_> =
            judged.iter().filter(|it| it.verdict.violation().is_some()).map(|it| it.checker).collect();
        match () {
            () if !violated.is_empty() => Outcome::Violated(violated),
            () if judged.iter().any(|it| matches!(it.verdict, Verdict::Unknown { .. })) => Outcome::Inconclusive,
            () => Outcome::Passed,
        }
    });
}
