//! The verdicts as JUnit's XML: a suite for the run, a case for each checker.
//!
//! What cannot be said is an error and never a pass; a violation that is known of this version is skipped with the reason.

use std::fmt::Write;

use fairlead_chaos_markup::junit::{Case, Outcome, Suite};

use super::summary::{Guarantee, Summary, Word};
use crate::check::Verdict;
use crate::history::external::SCENARIO;

/// On a user's store a known bug is a failure like any other.
fn outcome(guarantee: &Guarantee, is_external: bool) -> Outcome {
    match (guarantee.word, &guarantee.verdict) {
        (Word::Broken, Verdict::Invalid(violation)) => match &guarantee.known {
            Some(why) if is_external => Outcome::Failure(format!("{}; {why}", violation.explanation), told(guarantee)),
            Some(why) => Outcome::Skipped(format!("known bug of this version: {why}")),
            None => Outcome::Failure(violation.explanation.clone(), told(guarantee)),
        },
        (Word::Silent, _) => Outcome::Skipped("the run did not exercise this guarantee".to_owned()),
        (Word::Unknown, Verdict::Unknown { why }) => Outcome::Error(why.clone(), String::new()),
        (Word::Excused, Verdict::Unknown { why }) => Outcome::Skipped(why.clone()),
        _ => Outcome::Passed,
    }
}

/// The document.
pub(super) fn junit(summary: &Summary) -> String {
    let case = |it: &Guarantee| {
        Case::new(format!("{} {}: {}", it.id, it.checker, it.promise), outcome(it, summary.scenario == SCENARIO))
    };
    let suite = Suite {
        name: &format!("chaos {} on {} seed {}", summary.scenario, summary.target, summary.seed),
        class: &format!("chaos.{}.{}", summary.target.replace('.', "_"), summary.scenario),
        seconds: Some(summary.duration_ms as f64 / 1e3),
        properties: &[("version", &summary.version), ("seed", &summary.seed.to_string())],
        cases: summary.guarantees.iter().map(case).collect(),
    };
    suite.xml()
}

/// The counter-example, a record a line.
fn told(guarantee: &Guarantee) -> String {
    let mut text = String::new();
    for shown in &guarantee.example {
        let mark = if Some(shown.line) == guarantee.first() { '>' } else { ' ' };
        writeln!(text, "{mark} line {:<6} {:>10.3} ms  {}", shown.line, shown.at as f64 / 1e6, shown.words)
            .expect("a string grows");
    }
    text
}
