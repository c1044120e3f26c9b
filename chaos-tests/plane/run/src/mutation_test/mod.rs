//! Tests the checkers of both suites: each change of one thing in a passing history is noticed, or is of a class that is legal.
//!
//! Where that depends on the rest of the history, a simple model says whether the mutant
//! is right. The two must agree: no mutant of a legal class may be a violation.
//!
//! The classes and their reasons are in `chaos-tests/mutation`. `FAIRLEAD_PROOF=1` tries more mutants, `MUTATION_SEED` others.

mod external;
mod mutants;
mod plane;
mod plane_model;
mod scripted;
mod store;
mod store_model;

use std::collections::BTreeMap;
use std::fs::{self, File};

use serde_json::Value;

use mutants::{Mutant, Place};

/// Mutants of each label in a proof.
const PROOF_MUTANTS: usize = 5;

/// Begins the reason of a class whose mutants are not known to be right or wrong.
const UNTRIED: &str = "Not tried:";

/// What a model says of a mutant. The worst of several counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    Right,
    /// It depends on a race that the history does not decide, or on something that the model lacks.
    Open,
    Wrong,
}

impl Truth {
    fn of(is_right: bool) -> Truth {
        if is_right { Truth::Right } else { Truth::Wrong }
    }

    /// Of a claim about an instant that may be any of several.
    fn of_each(instants: impl IntoIterator<Item = bool>) -> Truth {
        instants.into_iter().map(Truth::of).reduce(|a, b| if a == b { a } else { Truth::Open }).unwrap_or(Truth::Open)
    }
}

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
            None => classes.push(Class { reason: line.to_owned(), patterns: Vec::new(), mutants: 0 }),
        }
    }
    classes
}

/// Checks the mutants of a history, and prints the score of each guarantee and the size of each class.
fn test(
    suite: &str,
    (records, places): (&[Value], &[Place]),
    guarantees: &[&str],
    model: &dyn Fn(&Mutant) -> Truth,
    check: &dyn Fn(&Mutant) -> Outcome,
) {
    assert!(matches!(check(&Mutant { label: String::new(), edits: BTreeMap::new() }), Outcome::Passed));
    let is_proof = std::env::var_os("FAIRLEAD_PROOF").is_some();
    let seed = std::env::var("MUTATION_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut classes, mut scores, mut misjudged) = (classes(suite), BTreeMap::<_, [usize; 2]>::new(), Vec::new());
    let (mut violations, mut doubts, mut legal, mut open) = (0, 0, 0, 0);
    for mutant in mutants::generate(records, places, seed, if is_proof { PROOF_MUTANTS } else { 1 }) {
        let class = classes.iter_mut().find(|class| class.patterns.iter().any(|it| matches(it, &mutant.label)));
        let truth = match &class {
            Some(class) if class.reason.starts_with(UNTRIED) => continue,
            Some(_) => model(&mutant),
            None => Truth::Wrong,
        };
        open += usize::from(truth == Truth::Open);
        if truth == Truth::Open || truth == Truth::Right && !is_proof {
            continue;
        }
        let problem = match (check(&mutant), class.filter(|_| truth == Truth::Right)) {
            (Outcome::Unreadable, _) => continue,
            (Outcome::Violated(names), None) => {
                violations += 1;
                for name in &names {
                    let [found, alone] = scores.entry(*name).or_default();
                    (*found, *alone) = (*found + 1, *alone + usize::from(names.len() == 1));
                }
                continue;
            }
            (Outcome::Inconclusive, _) => {
                doubts += 1;
                continue;
            }
            (Outcome::Passed, Some(class)) => {
                (class.mutants, legal) = (class.mutants + 1, legal + 1);
                continue;
            }
            (Outcome::Passed, None) => "is wrong and passes".to_owned(),
            (Outcome::Violated(names), Some(_)) => format!("is of a legal class and violates {names:?}"),
        };
        let (index, new) = mutant.edits.first_key_value().unwrap();
        misjudged.push(format!("{} {problem} | line {} | {}", mutant.label, index + 2, Value::from(new.clone())));
    }
    let counts = format!("{violations} violations, {doubts} inconclusive, {legal} legal, {open} undecided");
    println!("mutation {suite}: {counts}, {} misjudged", misjudged.len());
    for name in guarantees {
        let [found, alone] = scores.get(name).unwrap_or(&[0, 0]);
        println!("mutation {suite}: {name:28} finds {found:4}, alone {alone:4}");
    }
    for Class { reason, mutants, .. } in classes.iter().filter(|it| is_proof && !it.reason.starts_with(UNTRIED)) {
        println!("mutation {suite}: {mutants:4} pass: {reason}");
    }
    assert!(misjudged.is_empty(), "seed {seed}:\n{}", misjudged.join("\n"));
    assert!(violations > 100, "the classes leave too little to test");
}
