//! Figures in tables: bands, faults, members, and what the run was made of.

use maud::{Html, html};

use super::{section, table_section};
use crate::report::facts::Facts;
use crate::report::markup::{count, ms, percent, seconds};
use crate::report::summary::{Disturbed, Summary};
use crate::report::words;

/// Faults that have a row.
const FAULTS_MAX: usize = 500;
/// Panics that are told.
const PANICS_MAX: usize = 20;
/// Bytes of the plan that are shown; all of it is in the history's first line.
const PLAN_BYTES_MAX: usize = 200_000;

/// Success and latency under each kind of fault.
pub(super) fn bands(summary: &Summary) -> Html {
    let maybe = |figure: Option<f64>| figure.map_or("–".to_owned(), ms);
    let rows = html! { @for band in &summary.bands { tr {
        td { (band.name) }
        td.n { (count(band.ends.all())) }
        td.n { (percent(band.ends.answered, band.ends.all())) }
        td.n { (count(band.ends.refused)) }
        td.n { (count(band.ends.unknown)) }
        @for delay in [band.p50_ms, band.p99_ms, band.max_ms] { td.n { (maybe(delay)) } }
    } } };
    let heads = [
        ("Active fault", false),
        ("Operations", true),
        ("Succeeded", true),
        ("Rejected", true),
        ("No response", true),
        ("p50", true),
        ("p99", true),
        ("Slowest", true),
    ];
    table_section("bands", "Operations with and without faults", &heads, &rows)
}

/// Every fault with what was seen of it.
pub(super) fn faults(summary: &Summary) -> Html {
    if summary.faults.is_empty() {
        return Html::default();
    }
    let more = summary.faults.len().saturating_sub(FAULTS_MAX);
    let rows = html! {
        @for it in summary.faults.iter().take(FAULTS_MAX) { (fault(it)) }
        @if more > 0 { tr { td colspan="8" { "and " (more) " more, which are in the JSON beside this page" } } }
    };
    let heads = [
        ("#", true),
        ("Fault", false),
        ("On", false),
        ("From", true),
        ("To", true),
        ("Write gap during", true),
        ("Write gap after", true),
        ("Observed effect", false),
    ];
    table_section("faults", "Faults", &heads, &rows)
}

fn fault(it: &Disturbed) -> Html {
    let fault = &it.fault;
    let moment = |at: Option<u64>| at.map_or("–".to_owned(), seconds);
    let gap =
        |of: fn(&crate::report::Gaps) -> u64| it.gaps.as_ref().map_or("–".to_owned(), |gaps| ms(of(gaps) as f64));
    html! { tr {
        td.n { (fault.number) }
        td { (fault.kind) " " (fault.name) @if !fault.figures.is_empty() { " (" (fault.figures) ")" } }
        td { @if fault.members.is_empty() { "–" } @else { (words::members(&fault.members)) } }
        td.n { (moment(fault.applied)) }
        td.n { (moment(fault.healed)) }
        td.n { (gap(|gaps| gaps.during_ms)) }
        td.n { (gap(|gaps| gaps.after_ms)) }
        @match (&fault.witnessed, &fault.missed) {
            (Some(seen), _) => { td { @if seen.is_empty() { "yes" } @else { (seen) } } },
            (None, Some(why)) => { td.unk { "missed: " (why) } },
            (None, None) => { td.unk { "nothing" } },
        }
    } }
}

/// How the members came through it.
pub(super) fn members(facts: &Facts<'_>) -> Html {
    let hash = |id: u64| {
        let hash = facts.hashes.iter().rev().find(|hash| hash.member == id);
        hash.map_or("–".to_owned(), |it| format!("{:08x} at {}", it.hash, count(it.revision.unsigned_abs())))
    };
    let rows = html! { @for (id, lives) in &facts.members { tr {
        td { "member " (id) }
        td.n { (lives.starts) }
        td.n.bad[lives.unexpected > 0] { (lives.unexpected) }
        td.n { (lives.terms) }
        td.n { (lives.installs.len()) }
        td.n { (count(lives.applied)) }
        td.n.mono { (hash(*id)) }
    } } };
    let heads = [
        ("Member", false),
        ("Starts", true),
        ("Unexpected exits", true),
        ("Terms led", true),
        ("Snapshots installed", true),
        ("Applied index", true),
        ("HashKV", true),
    ];
    html! {
        (table_section("members", "Members", &heads, &rows))
        @if !facts.panics.is_empty() {
            h3 { "Panics in their logs" }
            ul { @for it in facts.panics.iter().take(PANICS_MAX) {
                li {
                    "member " (it.member) @if it.expected { " (after an injected disk failure)" } ": " code { (it.text) }
                }
            } }
        }
    }
}

/// What the run was made of.
pub(super) fn made_of(facts: &Facts<'_>) -> Html {
    let header = facts.history.header();
    let argv: Vec<&str> = [crate::program::name()].into_iter().chain(header.argv.iter().map(String::as_str)).collect();
    let plan = header.plan.as_ref().and_then(|plan| serde_json::to_string_pretty(plan).ok());
    let mut plan = plan.unwrap_or_else(|| "This history was recorded without a plan.".to_owned());
    if plan.len() > PLAN_BYTES_MAX {
        plan.truncate(plan.floor_char_boundary(PLAN_BYTES_MAX));
        plan.push_str("\n…");
    }
    let records = count(facts.history.records().len() as u64);
    let body = html! {
        p { "Recorded by " code { (argv.join(" ")) } ", in " (records) " records of schema " (header.schema) "." }
        details { summary { "The whole plan" } pre tabindex="0" { (plan) } }
    };
    section("made-of", "Run configuration", &body)
}
