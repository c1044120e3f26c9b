//! The results of `fairlead why`, `history` and `trace`.

use fairlead_explain::entry;
use fairlead_explain::history::{Change, conditions, folded};
use fairlead_explain::why::{Finding, Fix, Report, Verdict};
use fairlead_inspect::{Target, history};
use maud::{Html, html};

use crate::contexts::Contexts;
use crate::health::Health;
use crate::problem::Result;
use crate::ui::{self, Tone};
use crate::view::View;

const PAGE_CHANGES: usize = 30;
/// Of a folded run.
const UPDATES_SHOWN_MAX: usize = 50;
const DIFF_LINES_MAX: usize = 400;
/// A longer diff is folded.
const DIFF_LINES_OPEN_MAX: usize = 40;
const SPANS_SHOWN_MAX: usize = 500;

fn notes(notes: &[String]) -> Html {
    html! { @for note in notes { (ui::notice(Tone::Soft, "Note", note)) } }
}

pub(super) fn health(report: &Report) -> Health {
    let tone = match report.verdict {
        Verdict::Problem | Verdict::Symptom => Tone::Bad,
        Verdict::Healthy => Tone::Ok,
        Verdict::Progressing => Tone::Lead,
        Verdict::Gone | Verdict::Unchecked => Tone::Soft,
        Verdict::Unknown | Verdict::Suspect => Tone::Warn,
    };
    Health { tone, text: report.reason.to_string() }
}

fn fix(fix: &Fix) -> Html {
    html! {
        li {
            @if let Some(warning) = fix.warning() { p.warn { b { (warning) } } }
            @if !fix.advice.is_empty() { p.sentence { (fix.advice) } }
            pre { (fix.command) }
            @if let Some(assurance) = fix.assurance() { p.soft { (assurance) } }
        }
    }
}

fn finding(Finding { object, report, .. }: &Finding) -> Html {
    html! {
        li {
            div { (ui::reference(&object.kind, &object.group, &object.namespace, &object.name)) " " (health(report)) }
            a href={ (ui::url(&object.kind, &object.group, &object.namespace, &object.name)) "?tab=why" } { "Why?" }
            p { (report.summary) }
        }
    }
}

pub(super) async fn why(view: &View, target: &Target) -> Result<Html> {
    let cluster = view.cluster()?;
    let report = fairlead_inspect::why::object(&cluster.session, target).await?;
    let report = fairlead_inspect::store::qualify(report, &crate::vitals::known_store_health(view).await);
    let chain = report.chain.iter().rev().fold(html! {}, |below, step| html! { li { div { (step) } ul { (below) } } });
    Ok(html! {
        (ui::notice(health(&report).tone, report.heading(), &report.summary))
        @if !report.findings.is_empty() {
            (ui::card("Needs attention", html! { ul.feed { @for each in &report.findings { (finding(each)) } } }))
        }
        @if !report.chain.is_empty() { (ui::card("From the object to the cause", html! { ul.tree { (chain) } })) }
        @if !report.evidence.is_empty() {
            (ui::card("Evidence", html! { div.code { @for line in &report.evidence { div { (line) } } } }))
        }
        @if cluster.contexts.as_ref().is_some_and(Contexts::has_moved) {
            (ui::notice(Tone::Warn, "No commands", "The kubeconfig now gives this context another server. Restart the dashboard."))
        } @else if !report.remedies.is_empty() {
            (ui::card(report.fix_heading(), html! { ul.feed { @for each in &report.remedies { (fix(each)) } } }))
        }
        (notes(&report.remarks))
        @for note in &report.notes { (ui::notice(Tone::Warn, "Could not check", note)) }
    })
}

fn unified_diff(diff: &str) -> Html {
    let lines = diff.lines().skip_while(|line| ["---", "+++", "@@"].iter().any(|head| line.starts_with(head)));
    html! {
        div.code.diff { @for line in lines.take(DIFF_LINES_MAX) {
            @match line.split_at_checked(1) {
                Some(("+", rest)) => { ins { (rest) } },
                Some(("-", rest)) => { del { (rest) } },
                Some((" ", rest)) => { div { (rest) } },
                Some(("@", _)) => { hr; },
                _ => { div { (line) } },
            }
        } }
        @if diff.lines().count() > DIFF_LINES_MAX { footer { "The diff is cut off; fairlead history prints all of it." } }
    }
}

fn change(change: &Change) -> Html {
    let (each, diff) = (&change.entry, change.diff.as_deref().unwrap_or_default());
    html! {
        details.card data-key=(each.revision) open[!change.is_status() && (1..=DIFF_LINES_OPEN_MAX).contains(&diff.lines().count())] {
            summary {
                (ui::pill(if change.is_status() { Tone::Soft } else { Tone::Lead }, &entry::action(each)))
                b { (entry::actor(each)) }
                span.kind { (ui::clip(&each.paths.join(", "), 50)) }
                time { "revision " (each.revision) " · " (entry::time(each.time)) }
                a href={ "?tab=trace&revision=" (each.revision) } { "Trace" }
            }
            @if diff.is_empty() { footer { "No diff is available. " (each.paths.join(", ")) } } @else { (unified_diff(diff)) }
        }
    }
}

fn status_updates(run: &[Change]) -> Html {
    html! {
        details.card.folded data-key=(run[0].entry.revision) {
            summary {
                span.soft { (folded(run)) } span.kind { (ui::clip(&conditions(run), 80)) }
                @if let Some(last) = run.last() { time { (entry::time(last.entry.time)) } }
            }
            ul.feed { @for each in run.iter().rev().take(UPDATES_SHOWN_MAX).map(|change| &change.entry) {
                li { span { (ui::clip(&each.paths.join(", "), 200)) } time { "revision " (each.revision) " · " (entry::time(each.time)) } }
            } }
            @if run.len() > UPDATES_SHOWN_MAX { footer { (run.len() - UPDATES_SHOWN_MAX) " more" } }
        }
    }
}

pub(super) async fn history(view: &View, target: &Target) -> Result<Html> {
    let mut options = history::Options::new(PAGE_CHANGES);
    options.before = view.get("before").parse().unwrap_or(0);
    (options.folds, options.reveals) = (!view.has("statuses"), view.has("reveal"));
    let history = history::page(&view.cluster()?.session, target, &options).await?;
    Ok(html! {
        div.tools.above {
            span { @if let Some(edit) = &history.last_edit { "Last edited by " b { (entry::actor(edit)) } " " time { (entry::time(edit.time)) } } }
            @if history.has_masked || options.reveals { (ui::reveal(view)) }
            (ui::toggle(view, "statuses", "Show each status update", "Fold status updates"))
        }
        @if history.changes.is_empty() { (ui::card("", ui::empty("No change is on record."))) }
        @for row in history.rows().into_iter().rev() {
            @if options.folds && row[0].is_status() { (status_updates(row)) } @else { @for each in row.iter().rev() { (change(each)) } }
            @if let Some(gap) = &row[0].gap_before { (ui::notice(Tone::Warn, "Gap", gap)) }
        }
        footer.tools.above {
            @if options.before > 0 { a.button href=(view.with(&[("before", "")])) { "Latest changes" } }
            @if history.next > 0 { a.button href=(view.with(&[("before", &history.next.to_string())])) { "Older changes" } }
        }
        (notes(&history.notes))
    })
}

pub(super) async fn trace(view: &View, target: &Target) -> Result<Html> {
    let trace =
        fairlead_inspect::trace::object(&view.cluster()?.session, target, view.get("revision").parse().ok()).await?;
    let lines = trace.lines(view.has("verbose"));
    let percent = |micros: f64| 99.5 * micros / (trace.duration as f64).max(1.0);
    let rows = html! {
        @for line in lines.iter().take(SPANS_SHOWN_MAX) {
            tr.write[line.is_write].critical[line.is_critical] {
                td title=(line.text) { @for _ in 0..line.depth.min(16) { i {} } (line.text) }
                td.n { (entry::duration(line.duration)) }
                td { svg role="img" aria-label={ "Starts after " (entry::duration(line.start)) } {
                    rect x=(format!("{:.2}%", percent(line.start as f64))) width=(format!("{:.2}%", percent(line.duration as f64).max(0.5))) height="100%" rx="2" {}
                } }
            }
        }
    };
    Ok(html! {
        section.card.waterfall {
            h2 {
                "The change and its effects took " (entry::duration(trace.duration)) (ui::toggle(view, "verbose", "Show every step", "Fold steps"))
            }
            (ui::table(&["Step", "Time", "Waterfall, with the critical path in blue"], rows, "No change is on record."))
            @if lines.len() > SPANS_SHOWN_MAX { footer { (lines.len() - SPANS_SHOWN_MAX) " more steps are not shown." } }
        }
        (notes(&trace.notes))
    })
}
