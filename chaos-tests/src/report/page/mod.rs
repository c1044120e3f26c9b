//! The page: one HTML document, which is well-formed XML too.
//!
//! In the order in which a reader asks: what is the verdict, what was broken, which faults came when, what else was looked
//! at, how fast was it, how is it done again. A policy in its head forbids whatever would come from elsewhere.

mod charts;
mod draw;
mod tables;
mod timeline;
mod verdicts;

use maud::{Html, html};

use super::facts::Facts;
use super::markup::{count, percent, seconds};
use super::measure::Measured;
use super::summary::Summary;
use crate::external::Table;
use crate::history::external::External;
use crate::run::Verdict;
use crate::scenario;

/// A verdict's class and word.
pub(super) fn word(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Pass => ("ok", "✓ passed"),
        Verdict::Inconclusive => ("unk", "? inconclusive"),
        Verdict::Violated => ("bad", "✗ violated"),
    }
}

/// A whole document around a body.
pub fn document(title: &str, body: &Html) -> String {
    fairlead_chaos_markup::document(title, include_str!("style.css"), body)
}

fn section(id: &str, title: &str, body: &Html) -> Html {
    html! { section aria-labelledby=(id) { h2 id=(id) { (title) } (body) } }
}

/// Each column has its name, and whether it holds numbers.
pub(super) fn table_head(columns: &[(&str, bool)]) -> Html {
    html! {
        thead { tr { @for (name, is_number) in columns { th scope="col" class=[is_number.then_some("n")] { (name) } } } }
    }
}

/// A section around a table that may be wider than its place.
pub(crate) fn table_section(id: &str, title: &str, columns: &[(&str, bool)], rows: &Html) -> Html {
    let table = html! {
        div.wide tabindex="0" role="region" aria-labelledby=(id) { table { (table_head(columns)) tbody { (rows) } } }
    };
    section(id, title, &table)
}

/// The page of a run.
pub(super) fn page(facts: &Facts<'_>, measured: &Measured, summary: &Summary, table: Option<&Table>) -> String {
    let (_, said) = word(summary.verdict);
    let title = format!("{said}: {} on {}, seed {}", summary.scenario, summary.subject(), summary.seed);
    let sections = [
        header(summary, External::of(facts.history.header())),
        verdicts::broken(summary),
        verdicts::doubtful(summary),
        tables::faults(summary),
        timeline::timeline(facts, summary),
        verdicts::all(summary),
        charts::charts(facts, measured, summary),
        tables::bands(summary),
        tables::members(facts),
        tables::made_of(facts),
        table.map(Table::html).unwrap_or_default(),
    ];
    document(&title, &html! { @for section in sections { (section) } })
}

fn header(summary: &Summary, external: Option<External>) -> Html {
    let (class, said) = word(summary.verdict);
    let about = scenario::find(&summary.scenario).map(|it| it.about).unwrap_or_default();
    let ends = summary.operations;
    let seen = summary.faults.iter().filter(|it| it.fault.witnessed.is_some()).count();
    let mut facts = vec![
        ("Target", summary.subject()),
        ("Members", summary.members.to_string()),
        ("Seed", summary.seed.to_string()),
        ("Duration", seconds(summary.duration_ms * 1_000_000)),
        ("Operations", count(ends.all())),
        ("Succeeded", percent(ends.answered, ends.all())),
        ("Rejected", count(ends.refused)),
        ("No response", count(ends.unknown)),
        ("Watches", count(summary.watches as u64)),
        ("Faults with an observed effect", format!("{seen} of {}", summary.faults.len())),
    ];
    if let Some(External { endpoints, prefix, .. }) = external {
        let numbered: Vec<String> = endpoints.iter().zip(1..).map(|(url, number)| format!("{number}: {url}")).collect();
        facts.extend([("Endpoints", numbered.join(", ")), ("Key prefix", prefix)]);
    }
    html! { header {
        p { span.pill.(class) { (said) } }
        h1 { (summary.scenario) " on " (summary.subject()) }
        @if let Some(cause) = summary.likeliest_cause() { p { strong { "Likeliest cause:" } " " (cause) } }
        p.soft { (about) }
        dl.facts { @for (name, fact) in facts {
            div class=[(name == "Endpoints").then_some("whole")] { dt { (name) } dd { (fact) } }
        } }
        details open=[(summary.verdict != Verdict::Pass).then_some("open")] {
            summary { "Reproduce" }
            ul.commands { @for it in &summary.reproduce { li { (it.what) code { (it.command) } } } }
        }
    } }
}
