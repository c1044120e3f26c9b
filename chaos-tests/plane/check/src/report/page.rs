//! The HTML page: verdict, violations with their chains, timeline, guarantees and faults. It has no scripts.

use fairlead_chaos_markup::{BREAK, document};
use fairlead_plane_history::History;
use maud::{Html, html};

use super::{count, duration, lanes};
use crate::run::{Run, seconds};
use crate::{Checked, Report, Status, Verdict, Violation};

/// The report as a self-contained HTML page, which ends with `appendix`.
pub fn html(history: &History, report: &Report, appendix: Option<Html>) -> String {
    let run = Run::new(history);
    let title = format!("{}: {}, seed {}", report.verdict.as_str(), history.header.scenario, history.header.seed);
    let body = html! {
        (heading(&run, report)) (problems(report)) (lanes::timeline(&run, report)) (table(report)) (faults(&run))
        (appendix.unwrap_or_default())
    };
    document(&title, include_str!("style.css"), &body)
}

/// An argument as a POSIX shell reads it.
fn quoted(argument: &str) -> String {
    match !argument.is_empty() && argument.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=:,".contains(c)) {
        true => argument.to_owned(),
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

fn heading(run: &Run<'_>, report: &Report) -> Html {
    let header = &run.history.header;
    let (class, verdict) = match report.verdict {
        Verdict::Pass => ("ok", "✓ passed"),
        Verdict::Fail => ("bad", "✗ violated"),
        Verdict::Inconclusive => ("unk", "? inconclusive"),
    };
    let witnessed = run.faults.iter().filter(|fault| !fault.witnesses.is_empty()).count();
    let revisions = run.epochs.iter().flat_map(|epoch| epoch.versions.iter().filter(|it| it.pos >= epoch.start));
    let facts = [
        ("Seed", header.seed.to_string()),
        ("Duration", seconds(duration(run.history))),
        ("Store revisions", revisions.count().to_string()),
        ("API requests", run.calls.len().to_string()),
        ("Elections", crate::guarantees::elections(run).to_string()),
        ("Faults witnessed", format!("{witnessed} of {}", run.faults.len())),
        (
            "Guarantees held",
            format!(
                "{} of {}",
                count(report, Status::Held),
                report.results.len() - count(report, Status::NotExercised)
            ),
        ),
    ];
    let targets: Vec<_> = header.targets.iter().map(|(component, program)| format!("{component}: {program}")).collect();
    let command: Vec<_> = header.argv.iter().map(|argument| quoted(argument)).collect();
    let cause = report.likeliest_cause().filter(|_| run.is_external());
    html! { header {
        p { span.pill.(class) { (verdict) } }
        h1 { (header.scenario) }
        @if let Some(cause) = cause { p { b { "Likeliest cause:" } " " (cause) } }
        p.soft { (targets.join(" · ")) }
        dl.facts { @for (name, value) in facts { div { dt { (name) } dd { (value) } } } }
        @if !command.is_empty() { pre { (command.join(" ")) } }
    } }
}

fn chain(violation: &Violation, is_open: bool) -> Html {
    html! { details open=[is_open.then_some("open")] {
        summary { (violation.summary) }
        table { @for link in &violation.chain { tr class=[(link.line == violation.line).then_some("wrong")] {
            td.n { (seconds(link.at)) } td.n.soft { "line " (link.line) } td.text { (link.text) }
        } } }
    } }
}

fn problems(report: &Report) -> Html {
    let section = |status, title: &str, body: fn(&Checked) -> Html| {
        html! {
            @if count(report, status) > 0 { h2 { (title) } }
            @for it in report.results.iter().filter(|it| it.status == status) {
                h3 id=(it.guarantee.name) { (it.guarantee.name) " " span.soft { (it.guarantee.id) } }
                p.soft { (it.guarantee.statement) }
                (body(it))
            }
        }
    };
    let chains = |it: &Checked| {
        let more = it.violation_count - it.violations.len() as u64;
        html! {
            @for (index, violation) in it.violations.iter().enumerate() { (chain(violation, index == 0)) }
            @if more > 0 { p.soft { "And " (more) " more." } }
        }
    };
    let notes = |it: &Checked| html! { @for note in &it.notes { p { (note) } } };
    html! { (section(Status::Violated, "Violations", chains)) (section(Status::Inconclusive, "Inconclusive", notes)) }
}

fn row(checked: &Checked) -> Html {
    let name = checked.guarantee.name;
    let status = checked.status.as_str();
    html! { tr {
        td.name { @match checked.status {
            Status::Held => { span.ok { "✓ " (status) } },
            Status::Violated => { a.bad href={ "#" (name) } { "✗ " (status) } },
            Status::Inconclusive => { a.unk href={ "#" (name) } { "? " (status) } },
            Status::NotExercised => { span.soft { (status) } },
        } }
        td.name { (checked.guarantee.id) }
        td.name { (name) }
        td.n { (checked.cases) }
        td.text { (checked.guarantee.statement) @for note in &checked.notes { (BREAK) span.soft { (note) } } }
    } }
}

fn table(report: &Report) -> Html {
    let table = |is_exercised: bool| {
        let results = report.results.iter().filter(|it| (it.status != Status::NotExercised) == is_exercised);
        html! { div.wide { table {
            tr { th { "Result" } th { "Id" } th { "Guarantee" } th.n { "Cases" } th { "Statement" } }
            @for checked in results { (row(checked)) }
        } } }
    };
    html! {
        h2 { "Guarantees" }
        (table(true))
        details { summary { (count(report, Status::NotExercised)) " not exercised by this run" } (table(false)) }
    }
}

fn faults(run: &Run<'_>) -> Html {
    html! { @if !run.faults.is_empty() {
        h2 { "Faults" }
        div.wide { table {
            tr { th.n { "Start" } th.n { "Lasted" } th { "Fault" } th { "Targets" } th { "Witness" } }
            @for fault in &run.faults { tr {
                td.n { (seconds(fault.at)) }
                td.n {
                    @if fault.end_at == u64::MAX { "not healed" } @else { (seconds(fault.end_at.saturating_sub(fault.at))) }
                }
                td.name { (fault.kind) }
                td { (fault.targets.join(", ")) }
                td { @if fault.witnesses.is_empty() { span.unk { "none" } } @else { (fault.witnesses.join("; ")) } }
            } }
        } }
    } }
}
