//! The index of several runs: a page with a row for each, which leads to its own.

use maud::{Html, html};

use super::markup::{count, percent};
use super::page::{document, table_head, word};
use super::summary::Summary;
use crate::run::Verdict;

const COLUMNS: [(&str, bool); 7] = [
    ("Scenario", false),
    ("Target", false),
    ("Seed", true),
    ("Verdict", false),
    ("Operations", true),
    ("Succeeded", true),
    ("Faults", true),
];

/// The page; each run with the address of its own page.
#[must_use]
pub fn index(runs: &[(String, Summary)]) -> String {
    let worst = runs.iter().map(|(_, run)| run.verdict).max().unwrap_or(Verdict::Inconclusive);
    let many = |verdict: Verdict| runs.iter().filter(|(_, run)| run.verdict == verdict).count();
    let (class, said) = word(worst);
    let title = format!("{said}: {} chaos runs", runs.len());
    let body = html! {
        header {
            p { span.pill.(class) { (said) } }
            h1 { (runs.len()) " chaos runs" }
            p {
                (many(Verdict::Pass)) " passed, " (many(Verdict::Inconclusive)) " were inconclusive, "
                (many(Verdict::Violated)) " violated a guarantee."
            }
        }
        section { div.wide tabindex="0" role="region" aria-label="All runs" { table {
            (table_head(&COLUMNS))
            tbody { @for (address, run) in runs { (row(address, run)) } }
        } } }
    };
    document(&title, &body)
}

fn row(address: &str, run: &Summary) -> Html {
    let (class, said) = word(run.verdict);
    let broken: Vec<String> = run.broken().iter().map(|it| it.id.to_string()).collect();
    let ends = run.operations;
    html! { tr {
        td { a href=(address) { (run.scenario) } }
        td { (run.subject()) }
        td.n { (run.seed) }
        td { span.pill.(class) { (said) } " " @if !broken.is_empty() { "violated: " (broken.join(", ")) } }
        td.n { (count(ends.all())) }
        td.n { (percent(ends.answered, ends.all())) }
        td.n { (run.faults.len()) }
    } }
}
