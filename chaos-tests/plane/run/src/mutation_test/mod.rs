//! Tests the checkers of both suites: each change of one thing in a passing history is noticed, or is of a class that is legal.
//!
//! The classes and their reasons are in `chaos-tests/mutation`. `FAIRLEAD_PROOF=1` tries more mutants, `MUTATION_SEED` others.

mod mutants;
mod plane;
mod store;

use std::collections::BTreeMap;
use std::fs::{self, File};

use serde_json::Value;

use mutants::{Mutant, Place};

/// Mutants of each label in a proof.
const PROOF_MUTANTS: usize = 5;

enum Outcome {
    /// The reader rejects it.
    Unreadable,
    Violated(Vec<&'static str>),
    Inconclusive,
    Passed,
}

struct Class {
    reason: String,
    /// Of labels, in which `*` is any text.
    patterns: Vec<String>,
    mutants: usize,
    survivors: usize,
}

pub(crate) fn unpack(path: &str) -> String {
    std::io::read_to_string(flate2::read::GzDecoder::new(File::open(path).unwrap())).unwrap()
}

/// The first line of a history, and its records.
fn parse(text: &str) -> (&str, Vec<Value>) {
    let (header, records) = text.split_once('\n').unwrap();
    (header, records.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
}

/// The name and the value of an enum's variant in JSON.
fn variant(value: &Value) -> (&str, &Value) {
    let field = value.as_object().and_then(|map| map.iter().find(|(name, _)| *name != "at"));
    field.map_or((value.as_str().unwrap_or_default(), &Value::Null), |(name, value)| (name, value))
}

/// A pattern may also have alternatives in braces.
fn matches(pattern: &str, label: &str) -> bool {
    let Some(special) = pattern.find(['*', '{']) else { return pattern == label };
    let (Some(label), rest) = (label.strip_prefix(&pattern[..special]), &pattern[special + 1..]) else { return false };
    match rest.split_once('}').filter(|_| pattern[special..].starts_with('{')) {
        Some((choices, rest)) => choices.split(',').any(|choice| matches(&format!("{choice}{rest}"), label)),
        None => (0..=label.len()).any(|skipped| matches(rest, &label[skipped..])),
    }
}

/// A class is a line with its reason, and indented patterns.
fn classes(suite: &str) -> Vec<Class> {
    let mut classes = Vec::<Class>::new();
    for line in fs::read_to_string(format!("../../mutation/{suite}.txt")).unwrap().lines().filter(|it| !it.is_empty()) {
        match line.strip_prefix("    ") {
            Some(pattern) => classes.last_mut().unwrap().patterns.push(pattern.to_owned()),
            None => classes.push(Class { reason: line.to_owned(), patterns: Vec::new(), mutants: 0, survivors: 0 }),
        }
    }
    classes
}

/// Checks the mutants of a history, and prints the score of each guarantee and the survivors of each class.
fn test(suite: &str, records: &[Value], places: &[Place], guarantees: &[&str], check: &dyn Fn(&Mutant) -> Outcome) {
    assert!(matches!(check(&Mutant { label: String::new(), edits: BTreeMap::new() }), Outcome::Passed));
    let is_proof = std::env::var_os("FAIRLEAD_PROOF").is_some();
    let seed = std::env::var("MUTATION_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut classes, mut scores, mut escaped) = (classes(suite), BTreeMap::<_, [usize; 2]>::new(), Vec::new());
    let (mut violations, mut doubts) = (0, 0);
    for mutant in mutants::generate(records, places, seed, if is_proof { PROOF_MUTANTS } else { 1 }) {
        let mut class = classes.iter_mut().find(|class| class.patterns.iter().any(|it| matches(it, &mutant.label)));
        // Those of a class count only for the scores.
        if class.is_some() && !is_proof {
            continue;
        }
        match (check(&mutant), &mut class) {
            (Outcome::Unreadable, _) => continue,
            (Outcome::Violated(names), _) => {
                violations += 1;
                for name in &names {
                    let [found, alone] = scores.entry(*name).or_default();
                    (*found, *alone) = (*found + 1, *alone + usize::from(names.len() == 1));
                }
            }
            (Outcome::Inconclusive, _) => doubts += 1,
            (Outcome::Passed, Some(class)) => class.survivors += 1,
            (Outcome::Passed, None) => {
                let (index, new) = mutant.edits.first_key_value().unwrap();
                escaped.push(format!("{} | line {} | {}", mutant.label, index + 2, Value::from(new.clone())));
            }
        }
        class.into_iter().for_each(|class| class.mutants += 1);
    }
    let legal: usize = classes.iter().map(|class| class.survivors).sum();
    println!(
        "mutation {suite}: {violations} violations, {doubts} inconclusive, {legal} legal, {} escaped",
        escaped.len()
    );
    for name in guarantees {
        let [found, alone] = scores.get(name).unwrap_or(&[0, 0]);
        println!("mutation {suite}: {name:28} finds {found:4}, alone {alone:4}");
    }
    for Class { reason, mutants, survivors, .. } in classes.iter().filter(|_| is_proof) {
        println!("mutation {suite}: {survivors:4} of {mutants:4} pass: {reason}");
    }
    assert!(escaped.is_empty(), "seed {seed}: these mutants pass\n{}", escaped.join("\n"));
    assert!(violations > 100, "the classes leave too little to test");
}
