//! A self-contained page: the explanation and timeline of each case that has one, and a table of all, worst first.

use std::path::Path;

use fairlead_plane_check::report::escaped;

use super::{Case, Entry, Lane, PAGE, Report, Verdict, directory_name};

const STYLE: &str = concat!(
    include_str!("../../../../../tools/dashboard/assets/base.css"),
    include_str!("../../../../report.css"),
    ":root{--key:7rem}pre{white-space:pre-wrap}.name{white-space:nowrap}",
    ".strip{background:var(--card);margin:1.5px 0}.strip i{position:absolute;inset-block:0;width:3px}"
);
/// Each lane with its name and colour.
const LANES: [(Lane, &str, &str); 6] = [
    (Lane::Workload, "workload", "lead"),
    (Lane::Fault, "perturbation", "bad"),
    (Lane::Process, "subject's starts", "unk"),
    (Lane::Subject, "subject's writes", "ok"),
    (Lane::Rejected, "failed requests", "warn"),
    (Lane::Cluster, "cluster", "soft"),
];

fn seconds(milliseconds: u64) -> String {
    format!("{:.2} s", milliseconds as f64 / 1e3)
}

fn pill(verdict: Verdict) -> String {
    let (class, word) = match verdict {
        Verdict::Passed => ("ok", "passed"),
        Verdict::Failed => ("bad", "failed"),
        Verdict::Inconclusive => ("unk", "inconclusive"),
        Verdict::NotTried => ("soft", "not tried"),
    };
    format!("<span class=\"pill {class}\">{word}</span>")
}

fn timeline(entries: &[Entry], is_open: bool) -> String {
    let end = entries.last().map_or(0, |entry| entry.at_ms).max(1);
    let strip = |(lane, name, colour): (Lane, &str, &str)| {
        let mark = |entry: &Entry| {
            let left = entry.at_ms as f64 / end as f64 * 99.5;
            format!("<i class=\"f-{colour}\" style=\"left:{left:.2}%\" title=\"{}\"></i>", escaped(&entry.text))
        };
        let marks: String = entries.iter().filter(|entry| entry.lane == lane).map(mark).collect();
        format!("<div class=\"row\"><div class=\"key\">{name}</div><div class=\"strip\">{marks}</div></div>\n")
    };
    let row = |entry: &Entry| {
        let ((_, name, colour), at, text) = (LANES[entry.lane as usize], seconds(entry.at_ms), escaped(&entry.text));
        format!("<tr><td class=\"n\">{at}<td class=\"name\" style=\"color:var(--{colour})\">{name}<td>{text}\n")
    };
    format!(
        "{}<div class=\"axis\"><span></span><div>{}</div></div>\n<details{}><summary>Timeline</summary><table>{}</table></details>\n",
        LANES.map(strip).concat(),
        (0..=4).map(|tick| format!("<span>{}</span>", seconds(end / 4 * tick))).collect::<String>(),
        if is_open { " open" } else { "" },
        entries.iter().map(row).collect::<String>(),
    )
}

fn details(case: &Case, is_open: bool) -> String {
    let texts = [&case.explanation, &case.replay].into_iter().filter(|text| !text.is_empty());
    let texts: String = texts.map(|text| format!("<pre>{}</pre>\n", escaped(text))).collect();
    format!("<h2>{} {}</h2>\n{texts}{}", escaped(&case.name), pill(case.verdict), timeline(&case.timeline, is_open))
}

fn row(case: &Case, directory: &Path) -> String {
    let (own, mut name) = (directory_name(&case.name), escaped(&case.name).to_string());
    if case.verdict != Verdict::NotTried && Report::is_in(&directory.join(&own)) {
        name = format!("<a href=\"./{}/{PAGE}\">{name}</a>", escaped(&own));
    }
    let (verdict, time, description) = (pill(case.verdict), seconds(case.duration_ms), escaped(&case.description));
    format!("<tr><td class=\"name\">{name}<td>{verdict}<td class=\"n\">{time}<td>{description}\n")
}

/// The page for `directory`. It links to the pages of the cases below that.
pub(super) fn page(report: &Report, directory: &Path) -> String {
    let mut cases: Vec<&Case> = report.cases.iter().collect();
    cases.sort_by_key(|case| case.verdict);
    let title = format!("{} of {} runs passed", report.count(Verdict::Passed), cases.len());
    let detailed = cases.iter().filter(|case| !case.timeline.is_empty() || !case.explanation.is_empty());
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>{STYLE}</style>\n<h1>{title}</h1><p class=\"soft\">Subject: <code>{}</code></p>\n{}\
         <h2>All runs</h2><div class=\"wide\"><table><tr><th>name<th>verdict<th class=\"n\">time<th>what happens\n{}</table></div>\n",
        escaped(&report.subject),
        detailed.map(|case| details(case, cases.len() == 1)).collect::<String>(),
        cases.iter().map(|case| row(case, directory)).collect::<String>(),
    )
}
