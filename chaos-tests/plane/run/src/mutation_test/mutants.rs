//! Generates mutants of a history from its JSON, so that no record and no field can be forgotten.

use std::collections::BTreeMap;

use fairlead_client::chance::Chance;
use serde_json::{Value, json};

/// What a record is to a mutation.
pub(super) struct Place {
    /// Such as `watch:event:sent`.
    pub(super) kind: String,
    /// A record is swapped with the next one of its sequence: its call, its watch, the store.
    pub(super) sequence: String,
    /// Records to put in its place, each with a name.
    pub(super) replacements: Vec<(&'static str, Value)>,
}

pub(super) struct Mutant {
    /// The kind of the record, and what was done to it.
    pub(super) label: String,
    /// What replaces the records at these indexes.
    pub(super) edits: BTreeMap<usize, Vec<Value>>,
}

enum Change {
    Drop,
    Repeat,
    Swap(usize),
    Replace(Value),
    /// The JSON pointer of a field, and its path without indexes.
    Field(String, String),
}

/// Lists the pointer and path of each scalar and of each list.
fn fields(value: &Value, pointer: &str, path: &str, found: &mut Vec<(String, String)>) {
    match value {
        Value::Object(map) => {
            for (name, value) in map {
                let escaped = name.replace('~', "~0").replace('/', "~1");
                let path = if path.ends_with(".labels") { path.to_owned() } else { format!("{path}.{name}") };
                fields(value, &format!("{pointer}/{escaped}"), &path, found);
            }
        }
        Value::Array(items) => {
            let is_tuple = items.windows(2).any(|pair| pair[0].is_string() != pair[1].is_string());
            found.extend((!is_tuple && !items.is_empty()).then(|| (pointer.to_owned(), format!("{path}[]"))));
            for (index, item) in items.iter().enumerate() {
                let path = if is_tuple { format!("{path}.{index}") } else { path.to_owned() };
                fields(item, &format!("{pointer}/{index}"), &path, found);
            }
        }
        _ => found.push((pointer.to_owned(), path.to_owned())),
    }
}

/// Up to `each` mutants of every label.
pub(super) fn generate(records: &[Value], places: &[Place], seed: u64, each: usize) -> Vec<Mutant> {
    let (mut changes, mut values) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for (index, (record, place)) in records.iter().zip(places).enumerate() {
        let mut add =
            |what: &str, change| changes.entry(format!("{} {what}", place.kind)).or_default().push((index, change));
        add("drop", Change::Drop);
        add("repeat", Change::Repeat);
        place.replacements.iter().for_each(|(name, new)| add(name, Change::Replace(new.clone())));
        if let Some(next) = (index + 1..places.len()).find(|&next| places[next].sequence == place.sequence) {
            add(&format!("swap {}", places[next].kind), Change::Swap(next));
        }
        let mut found = Vec::new();
        fields(record, "", "", &mut found);
        // Times only order the records, and a swap changes that order.
        for (pointer, path) in found.into_iter().filter(|(_, path)| path != ".at") {
            let value = record.pointer(&pointer).filter(|value| !value.is_array());
            values.entry(path.clone()).or_default().extend(value.map(|value| (value.to_string(), value)));
            add(path.clone().trim_start_matches(".event"), Change::Field(pointer, path));
        }
    }
    let chance = Chance::seeded(seed);
    let below = |count: usize| (chance.fraction() * count as f64) as usize;
    let mut mutants = Vec::new();
    for (label, mut changes) in changes {
        for _ in 0..each.min(changes.len()) {
            let (index, change) = changes.swap_remove(below(changes.len()));
            let mut record = records[index].clone();
            let edits = match change {
                Change::Drop => [(index, Vec::new())].into(),
                Change::Repeat => [(index, vec![record; 2])].into(),
                Change::Replace(new) => [(index, vec![new])].into(),
                Change::Swap(next) => {
                    let mut other = records[next].clone();
                    std::mem::swap(&mut record["at"], &mut other["at"]);
                    [(index, vec![other]), (next, vec![record])].into()
                }
                Change::Field(pointer, path) => {
                    let value = record.pointer_mut(&pointer).unwrap();
                    let others: Vec<&Value> = values[&path].values().copied().filter(|other| *other != value).collect();
                    if let Value::Array(items) = value {
                        let lost = below(items.len());
                        // An object takes its digest with it.
                        if items.remove(lost)["rv"].is_number() {
                            record["content"]["objects"].as_array_mut().unwrap().remove(lost);
                        }
                    } else {
                        alter(value, &others, &below);
                    }
                    [(index, vec![record])].into()
                }
            };
            mutants.push(Mutant { label: label.clone(), edits });
        }
    }
    mutants
}

/// Gives a field a value that it has in another record, or one close to its own.
fn alter(value: &mut Value, others: &[&Value], below: &dyn Fn(usize) -> usize) {
    match value {
        Value::Bool(it) => *it = !*it,
        _ if !others.is_empty() && (!value.is_number() || below(2) == 0) => {
            *value = others[below(others.len())].clone()
        }
        Value::Number(it) => *value = json!(it.as_u64().map_or(0, |it| it ^ 1)),
        Value::String(it) => it.push('x'),
        _ => *value = json!(1),
    }
}
