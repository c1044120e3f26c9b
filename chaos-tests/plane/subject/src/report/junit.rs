//! JUnit XML with a test case for each perturbation. An inconclusive one is an error.

use fairlead_plane_check::report::escaped;

use super::{Case, Report, Verdict};

fn case(case: &Case) -> String {
    let message = escaped(case.differences.first().unwrap_or(&case.description));
    let text = format!("{}\n  Replay: {}", case.explanation, case.replay);
    let result = match case.verdict {
        Verdict::Passed => String::new(),
        Verdict::NotTried => "<skipped message=\"the run ended before it\"/>".to_owned(),
        Verdict::Failed => format!("<failure message=\"{message}\">{}</failure>", escaped(&text)),
        Verdict::Inconclusive => format!("<error message=\"{message}\">{}</error>", escaped(&text)),
    };
    let timeline: String =
        case.timeline.iter().map(|entry| format!("{:7} ms  {}\n", entry.at_ms, entry.text)).collect();
    format!(
        "<testcase classname=\"chaos.controller\" name=\"{}\" time=\"{:.3}\">{result}<system-out>{}</system-out></testcase>\n",
        escaped(&case.name),
        case.duration_ms as f64 / 1e3,
        escaped(&timeline),
    )
}

pub(super) fn junit(report: &Report) -> String {
    let [failures, errors, skipped] =
        [Verdict::Failed, Verdict::Inconclusive, Verdict::NotTried].map(|verdict| report.count(verdict));
    let counts =
        format!("tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"{skipped}\"", report.cases.len());
    format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {counts}>\n<testsuite name=\"chaos controller\" {counts}>\n\
         <properties><property name=\"subject\" value=\"{}\"/></properties>\n{}</testsuite>\n</testsuites>\n",
        escaped(&report.subject),
        report.cases.iter().map(case).collect::<String>(),
    )
}
