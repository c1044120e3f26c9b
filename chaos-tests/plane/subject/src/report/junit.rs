//! JUnit XML with a test case for each perturbation. An inconclusive one is an error.

use fairlead_chaos_markup::junit::{self, Outcome, Suite};

use super::{Case, Report, Verdict};

fn case(case: &Case) -> junit::Case {
    let message = case.differences.first().unwrap_or(&case.description).clone();
    let details = format!("{}\n  Replay: {}", case.explanation, case.replay);
    let outcome = match case.verdict {
        Verdict::Passed => Outcome::Passed,
        Verdict::NotTried => Outcome::Skipped("the run ended before it".to_owned()),
        Verdict::Failed => Outcome::Failure(message, details),
        Verdict::Inconclusive => Outcome::Error(message, details),
    };
    let timeline = case.timeline.iter().map(|entry| format!("{:7} ms  {}\n", entry.at_ms, entry.text)).collect();
    junit::Case {
        name: case.name.clone(),
        outcome,
        seconds: Some(case.duration_ms as f64 / 1e3),
        output: Some(timeline),
    }
}

pub(super) fn junit(report: &Report) -> String {
    let cases = report.cases.iter().map(case).collect();
    let properties = &[("subject", report.subject.as_str())];
    Suite { name: "chaos controller", class: "chaos.controller", seconds: None, properties, cases }.xml()
}
