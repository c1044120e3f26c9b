//! A self-contained page: a table of all runs, and then each one's explanation and timeline, worst first.

use std::cmp::Reverse;

use fairlead_chaos_markup::document;
use fairlead_chaos_tests::run::Verdict;
use maud::{Html, html};

use super::{Entry, Lane, Outcome, Report};

const STYLE: &str = concat!(
    ":root{--key:5rem}pre{white-space:pre-wrap}.name{white-space:nowrap}",
    ".strip{background:var(--card);margin:1.5px 0}.strip i{position:absolute;inset-block:0;width:3px}"
);

fn colour(lane: Lane) -> &'static str {
    match lane {
        Lane::Fault => "warn",
        Lane::Store => "lead",
        Lane::Replica => "ok",
        Lane::Violation => "bad",
    }
}

fn pill(run: &Outcome) -> Html {
    let class = match run.verdict {
        Verdict::Pass => "ok",
        Verdict::Inconclusive => "unk",
        Verdict::Violated => "bad",
    };
    html! { span.pill.(class) { (run.word().to_lowercase()) } }
}

fn timeline(entries: &[Entry], is_open: bool) -> Html {
    let end = entries.last().map_or(0.0, |entry| entry.seconds).max(0.001);
    let position = |entry: &Entry| format!("left:{:.2}%", entry.seconds / end * 99.5);
    html! {
        @for lane in [Lane::Fault, Lane::Store, Lane::Replica, Lane::Violation] { div.row {
            div.key { (lane.name().to_lowercase()) }
            div.strip { @for entry in entries.iter().filter(|entry| entry.lane == lane) {
                i class={ "f-" (colour(lane)) } style=(position(entry)) title=(entry.text) {}
            } }
        } }
        div.axis { span {} div { @for tick in 0..=4 { span { (format!("{:.1} s", end / 4.0 * f64::from(tick))) } } } }
        details open[is_open] {
            summary { "Timeline" }
            table { @for entry in entries { tr {
                td.n { (format!("{:.2} s", entry.seconds)) }
                td.name style={ "color:var(--" (colour(entry.lane)) ")" } { (entry.lane.name()) }
                td { (entry.text) }
            } } }
        }
    }
}

pub(super) fn page(report: &Report) -> String {
    let mut runs: Vec<&Outcome> = report.runs.iter().collect();
    runs.sort_by_key(|run| (Reverse(run.verdict), run.fault, run.seed));
    let id = |run: &Outcome| format!("{}-{}", run.fault, run.seed);
    let title =
        format!("{} of {} runs passed", runs.iter().filter(|run| run.verdict == Verdict::Pass).count(), runs.len());
    let body = html! {
        h1 { (title) }
        p { (report.summary()) }
        p.soft { "Subject: " code { (report.subject) } ", on " (report.target) }
        div.wide { table {
            tr { th { "run" } th { "verdict" } th.n { "time" } th { "what happens" } th { "checked" } }
            @for run in &runs { tr {
                td.name { a href={ "#" (id(run)) } { (run.name()) } }
                td { (pill(run)) }
                td.n { (format!("{:.0} s", run.seconds)) }
                td { (run.description) }
                td { (run.coverage()) }
            } }
        } }
        @for run in &runs {
            h2 id=(id(run)) { (run.name()) " " (pill(run)) }
            @if run.verdict != Verdict::Pass { pre { (run.explanation()) } pre { (run.replay) } }
            (timeline(&run.timeline, run.verdict == Verdict::Violated))
        }
    };
    document(&title, STYLE, &body)
}
