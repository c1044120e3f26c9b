//! A self-contained page: the explanation and timeline of each case that has one, and a table of all, worst first.

use std::path::Path;

use fairlead_chaos_markup::document;
use maud::{Html, html};

use super::{Case, Entry, Lane, PAGE, Report, Verdict, directory_name};

const STYLE: &str = concat!(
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

fn pill(verdict: Verdict) -> Html {
    let (class, word) = match verdict {
        Verdict::Passed => ("ok", "passed"),
        Verdict::Failed => ("bad", "failed"),
        Verdict::Inconclusive => ("unk", "inconclusive"),
        Verdict::NotTried => ("soft", "not tried"),
    };
    html! { span.pill.(class) { (word) } }
}

fn timeline(entries: &[Entry], is_open: bool) -> Html {
    let end = entries.last().map_or(0, |entry| entry.at_ms).max(1);
    let position = |entry: &Entry| format!("left:{:.2}%", entry.at_ms as f64 / end as f64 * 99.5);
    html! {
        @for (lane, name, colour) in LANES { div.row {
            div.key { (name) }
            div.strip { @for entry in entries.iter().filter(|entry| entry.lane == lane) {
                i class={ "f-" (colour) } style=(position(entry)) title=(entry.text) {}
            } }
        } }
        div.axis { span {} div { @for tick in 0..=4 { span { (seconds(end / 4 * tick)) } } } }
        details open[is_open] {
            summary { "Timeline" }
            table { @for entry in entries { tr {
                @let (_, name, colour) = LANES[entry.lane as usize];
                td.n { (seconds(entry.at_ms)) } td.name style={ "color:var(--" (colour) ")" } { (name) }
                td { (entry.text) }
            } } }
        }
    }
}

fn details(case: &Case, is_open: bool) -> Html {
    html! {
        h2 { (case.name) " " (pill(case.verdict)) }
        @for text in [&case.explanation, &case.replay] { @if !text.is_empty() { pre { (text) } } }
        (timeline(&case.timeline, is_open))
    }
}

fn row(case: &Case, directory: &Path) -> Html {
    let own = directory_name(&case.name);
    let has_page = case.verdict != Verdict::NotTried && Report::is_in(&directory.join(&own));
    html! { tr {
        td.name { @if has_page { a href={ "./" (own) "/" (PAGE) } { (case.name) } } @else { (case.name) } }
        td { (pill(case.verdict)) }
        td.n { (seconds(case.duration_ms)) }
        td { (case.description) }
    } }
}

/// The page for `directory`. It links to the pages of the cases below that.
pub(super) fn page(report: &Report, directory: &Path) -> String {
    let mut cases: Vec<&Case> = report.cases.iter().collect();
    cases.sort_by_key(|case| case.verdict);
    let title = format!("{} of {} runs passed", report.count(Verdict::Passed), cases.len());
    let detailed = cases.iter().filter(|case| !case.timeline.is_empty() || !case.explanation.is_empty());
    let body = html! {
        h1 { (title) }
        p.soft { "Subject: " code { (report.subject) } }
        @for case in detailed { (details(case, cases.len() == 1)) }
        h2 { "All runs" }
        div.wide { table {
            tr { th { "name" } th { "verdict" } th.n { "time" } th { "what happens" } }
            @for case in &cases { (row(case, directory)) }
        } }
    };
    document(&title, STYLE, &body)
}
