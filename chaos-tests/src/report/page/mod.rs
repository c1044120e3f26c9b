//! The page: one HTML document, which is well-formed XML too.
//!
//! In the order in which a reader asks: what is the verdict, what was broken, which faults came when, what else was looked
//! at, how fast was it, how is it done again. A policy in its head forbids whatever would come from elsewhere.

mod charts;
mod draw;
mod tables;
mod timeline;
mod verdicts;

use super::facts::Facts;
use super::markup::{Escaped, count, percent, seconds};
use super::measure::Measured;
use super::summary::Summary;
use crate::external::Table;
use crate::history::external::External;
use crate::run::Verdict;
use crate::scenario;

const STYLE: &str = concat!(
    include_str!("../../../../tools/dashboard/assets/base.css"),
    include_str!("../../../report.css"),
    include_str!("style.css")
);

/// A verdict's class and word.
pub(super) fn word(verdict: Verdict) -> (&'static str, &'static str) {
    match verdict {
        Verdict::Pass => ("ok", "✓ passed"),
        Verdict::Inconclusive => ("unk", "? inconclusive"),
        Verdict::Violated => ("bad", "✗ violated"),
    }
}

/// A whole document around a body.
pub fn document(title: &str, body: &str) -> String {
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\"/>\n\
         <meta name=\"generator\" content=\"fairlead {}\"/>\n\
         <title>{}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n{body}</body>\n</html>\n",
        env!("CARGO_PKG_VERSION"),
        Escaped(title),
    )
}

/// The page of a run.
pub(super) fn page(facts: &Facts<'_>, measured: &Measured, summary: &Summary, table: Option<&Table>) -> String {
    let (_, said) = word(summary.verdict);
    let title = format!("{said}: {} on {}, seed {}", summary.scenario, summary.subject(), summary.seed);
    let body = [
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
    document(&title, &body.concat())
}

fn header(summary: &Summary, external: Option<External>) -> String {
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
    let cause = summary.likeliest_cause();
    let cause = cause.map(|cause| format!("<p><strong>Likeliest cause:</strong> {}</p>\n", Escaped(&cause)));
    let tile = |(name, fact): &(&str, String)| {
        let class = if *name == "Endpoints" { " class=\"whole\"" } else { "" };
        format!("<div{class}><dt>{name}</dt><dd>{}</dd></div>", Escaped(fact))
    };
    let facts: Vec<String> = facts.iter().map(tile).collect();
    let commands: Vec<String> = summary
        .reproduce
        .iter()
        .map(|it| format!("<li>{}<code>{}</code></li>", Escaped(it.what), Escaped(&it.command)))
        .collect();
    format!(
        "<header>\n<p><span class=\"pill {class}\">{said}</span></p>\n<h1>{} on {}</h1>\n{}<p class=\"soft\">{}</p>\n\
         <dl class=\"facts\">{}</dl>\n<details{}><summary>Reproduce</summary><ul class=\"commands\">{}</ul></details>\n</header>\n",
        Escaped(&summary.scenario),
        Escaped(&summary.subject()),
        cause.unwrap_or_default(),
        Escaped(about),
        facts.concat(),
        if summary.verdict == Verdict::Pass { "" } else { " open=\"open\"" },
        commands.concat(),
    )
}
