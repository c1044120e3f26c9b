//! The results of `fairlead why`, `history` and `trace`.

use fairlead_explain::entry;
use fairlead_explain::why::Verdict;
use fairlead_inspect::Target;
use maud::{Markup, html};

use crate::problem::Result;
use crate::ui::{self, Tone};
use crate::view::View;
use crate::{Cluster, manifest};

const CHANGES_SHOWN_MAX: usize = 30;
const DIFF_LINES_MAX: usize = 400;
/// A longer diff is folded.
const DIFF_LINES_OPEN_MAX: usize = 40;
const SPANS_SHOWN_MAX: usize = 500;

fn notes(notes: &[String]) -> Markup {
    html! { @for note in notes { (ui::notice(Tone::Soft, "Note", note)) } }
}

pub(super) async fn why(cluster: &Cluster, target: &Target) -> Result<Markup> {
    let report = fairlead_inspect::why::object(&cluster.session, target).await?;
    let (tone, title) = match report.verdict {
        Verdict::Problem => (Tone::Bad, "Root cause"),
        Verdict::Healthy => (Tone::Ok, "No problem found"),
        Verdict::Progressing => (Tone::Lead, "In progress"),
        Verdict::Gone => (Tone::Soft, "Not found"),
        _ => (Tone::Warn, "Cause not known"),
    };
    let chain = report.chain.iter().rev().fold(html! {}, |below, step| html! { li { div { (step) } ul { (below) } } });
    let fix = if report.verdict == Verdict::Problem { "Possible fixes" } else { "Next step" };
    Ok(html! {
        (ui::notice(tone, title, &report.summary))
        @if !report.chain.is_empty() { (ui::card("From the object to the cause", html! { ul.tree { (chain) } })) }
        @if !report.evidence.is_empty() {
            (ui::card("Evidence", html! { div.code { @for line in &report.evidence { div { (line) } } } }))
        }
        @if !report.fixes.is_empty() {
            (ui::card(fix, html! { ul.feed { @for command in &report.fixes { li { pre { (command) } } } } }))
        }
        (notes(&report.notes))
    })
}

fn unified_diff(diff: &str) -> Markup {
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

/// `history` masks a Secret, but not one within a custom resource. A deleted one may have had any.
async fn may_embed_secret(cluster: &Cluster, target: &Target) -> bool {
    let group = &target.resource.group_version.group;
    match cluster.get(target).await.and_then(|object| manifest::json(&object)) {
        Ok(object) => object["kind"] != "Secret" && manifest::has_secret(&object),
        Err(_) => group.contains('.') && !group.ends_with(".k8s.io"),
    }
}

pub(super) async fn history(view: &View, target: &Target) -> Result<Markup> {
    let is_guarded = may_embed_secret(view.cluster()?, target).await;
    let with_diffs = !is_guarded || view.has("reveal");
    let history =
        fairlead_inspect::history::object(&view.cluster()?.session, target, CHANGES_SHOWN_MAX, with_diffs).await?;
    Ok(html! {
        @if is_guarded { div.tools.above { span.soft { "The diffs may contain a Secret." } (ui::reveal(view)) } }
        @if history.changes.is_empty() { (ui::card("", ui::empty("No change is on record."))) }
        @for change in history.changes.iter().rev() {
            @let (each, diff) = (&change.entry, change.diff.as_deref().unwrap_or_default());
            details.card data-key=(each.revision) open[each.subresource != "status" && (1..=DIFF_LINES_OPEN_MAX).contains(&diff.lines().count())] {
                summary {
                    (ui::pill(if each.subresource == "status" { Tone::Soft } else { Tone::Lead }, &entry::action(each)))
                    b { (entry::actor(each)) }
                    span.kind { (ui::clip(&each.paths.join(", "), 50)) }
                    time { "revision " (each.revision) " · " (entry::time(each.time)) }
                    a href={ "?tab=trace&revision=" (each.revision) } { "Trace" }
                }
                @if diff.is_empty() { footer { "No diff is available. " (each.paths.join(", ")) } } @else { (unified_diff(diff)) }
            }
            @if let Some(gap) = &change.gap_before { (ui::notice(Tone::Warn, "Gap", gap)) }
        }
        (notes(&history.notes))
    })
}

pub(super) async fn trace(view: &View, target: &Target) -> Result<Markup> {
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
