//! What was broken with its counter-example, what could not be judged, and every checker's word.

use fairlead_chaos_markup::BREAK;
use maud::{Html, html};

use super::{section, table_head};
use crate::check::{COVERAGE, InvariantId, Verdict};
use crate::history::external::SCENARIO;
use crate::report::example::{Part, Shown};
use crate::report::markup::{count, seconds};
use crate::report::summary::{Guarantee, Summary, Word};

/// It is measured, and can never be violated.
const LOCK_OVERLAP: InvariantId = InvariantId(35);
const LOCK_OVERLAP_NOTE: &str = ". An overlap is no violation: a lease can end before its holder learns of it, and I-34 checks that \
    fencing tokens make that safe.";

/// What was broken, by what happened first; empty where nothing was.
pub(super) fn broken(summary: &Summary) -> Html {
    let broken = summary.broken();
    let articles = html! { @for it in &broken { (violation(it)) } };
    if broken.is_empty() { Html::default() } else { section("broken", "Violations", &articles) }
}

/// Its name, unless the guarantee's id says the same.
fn checker(guarantee: &Guarantee) -> &str {
    if guarantee.id == COVERAGE { "" } else { guarantee.checker }
}

/// The anchor of a checker's counter-example.
fn anchor(guarantee: &Guarantee) -> String {
    format!("{}-{}", guarantee.id, guarantee.checker.replace(' ', "-"))
}

fn violation(guarantee: &Guarantee) -> Html {
    let Some(violation) = guarantee.verdict.violation() else { return Html::default() };
    html! { article id=(anchor(guarantee)) {
        h3 { span.bad { "✗ " (guarantee.id) } " " (checker(guarantee)) ": " (guarantee.promise) }
        p { (violation.explanation) }
        p.soft {
            "Violated " @if violation.times == 1 { "once" } @else { (count(violation.times)) " times" }
            "; first on line " (violation.first) @if let Some(at) = guarantee.first_at() { ", at " (seconds(at)) } "."
        }
        @if let Some(why) = &guarantee.known { p.soft { "Known bug of this version: " (why) } }
        table.example.stack aria-label={ "Counter-example for " (guarantee.id) } {
            (table_head(&[("Line", true), ("Time", true), ("What happened", false)]))
            tbody { @for shown in &guarantee.example { (row(shown)) } }
        }
    } }
}

fn row(shown: &Shown) -> Html {
    let (class, mark) = match shown.part {
        Part::First => (Some("first"), "► "),
        Part::Evidence => (None, ""),
        Part::Around => (Some("around"), ""),
    };
    html! { tr class=[class] { td.n { (shown.line) } td.n { (seconds(shown.at)) } td { (mark) (shown.words) } } }
}

/// What could not be judged; empty where everything was.
pub(super) fn doubtful(summary: &Summary) -> Html {
    let unknown: Vec<_> = summary.guarantees.iter().filter(|it| it.word == Word::Unknown).collect();
    let list = html! { ul { @for it in &unknown { li { strong { (it.id) " " (checker(it)) } ": " (it.verdict) } } } };
    if unknown.is_empty() { Html::default() } else { section("unknown", "Inconclusive checks", &list) }
}

/// Every checker's word.
pub(super) fn all(summary: &Summary) -> Html {
    let table = html! { table.stack.verdicts {
        (table_head(&[("Guarantee", false), ("Verdict", false), ("Statement and result", false)]))
        tbody { @for it in &summary.guarantees { (verdict(it, summary.scenario == SCENARIO)) } }
    } };
    section("verdicts", "Guarantees", &table)
}

fn verdict(guarantee: &Guarantee, is_external: bool) -> Html {
    let (class, said) = match guarantee.word {
        Word::Kept if guarantee.id == LOCK_OVERLAP => ("mute", "– measured"),
        Word::Kept => ("ok", "✓ held"),
        Word::Silent | Word::Excused if is_external => ("mute", "– not checked"),
        Word::Silent => ("mute", "– not exercised"),
        Word::Broken => ("bad", "✗ violated"),
        Word::Unknown => ("unk", "? inconclusive"),
        Word::Excused => ("mute", "– skipped"),
    };
    let seen = match &guarantee.verdict {
        Verdict::Valid { judged, note } => {
            let note = note.as_ref().map(|note| format!("; {note}")).unwrap_or_default();
            let why = if guarantee.id == LOCK_OVERLAP { LOCK_OVERLAP_NOTE } else { "" };
            format!("{} checked{note}{why}", count(*judged))
        }
        Verdict::Invalid(violation) => violation.explanation.clone(),
        Verdict::Unknown { why } => why.clone(),
    };
    html! { tr {
        td { strong { (guarantee.id) } " " (checker(guarantee)) }
        td.(class) { (said) }
        td {
            (guarantee.promise) (BREAK) span.soft { (seen) }
            @if let Some(line) = guarantee.first() {
                " " a href={ "#" (anchor(guarantee)) } { "first on line " (line) }
            }
        }
    } }
}
