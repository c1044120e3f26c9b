//! The HTML page: verdict, violations with their chains, timeline, guarantees and faults. It has no scripts.

use fairlead_plane_history::History;

use super::{Escaped, count, duration, lanes};
use crate::run::{Run, seconds};
use crate::{Checked, Report, Status, Verdict, Violation};

const STYLE: &str = concat!(
    include_str!("../../../../../tools/dashboard/assets/base.css"),
    include_str!("../../../../report.css"),
    include_str!("style.css")
);

/// The report as a self-contained HTML page.
pub fn html(history: &History, report: &Report) -> String {
    html_with_section(history, report, "")
}

/// The page of [`html`], which ends with `section`. That is markup, whose text the caller has escaped.
pub fn html_with_section(history: &History, report: &Report, section: &str) -> String {
    let (run, header) = (Run::new(history), &history.header);
    let body = [heading(&run, report), problems(report), lanes::timeline(&run, report), table(report), faults(&run)];
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\"/>\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\"/>\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\"/>\n\
         <title>{}: {}, seed {}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n{}</body>\n</html>\n",
        report.verdict.as_str(),
        Escaped(&header.scenario),
        header.seed,
        body.concat() + section
    )
}

/// An argument as a POSIX shell reads it.
fn quoted(argument: &str) -> String {
    match !argument.is_empty() && argument.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=:,".contains(c)) {
        true => argument.to_owned(),
        false => format!("'{}'", argument.replace('\'', r"'\''")),
    }
}

fn heading(run: &Run<'_>, report: &Report) -> String {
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
    let facts = facts.map(|(name, value)| format!("<div><dt>{name}</dt><dd>{value}</dd></div>")).concat();
    let targets: Vec<_> = header.targets.iter().map(|(component, program)| format!("{component}: {program}")).collect();
    let command: Vec<_> = header.argv.iter().map(|argument| quoted(argument)).collect();
    let command =
        if command.is_empty() { String::new() } else { format!("<pre>{}</pre>\n", Escaped(&command.join(" "))) };
    let cause = report.likeliest_cause().filter(|_| run.is_external());
    let cause = cause.map(|cause| format!("<p><b>Likeliest cause:</b> {}</p>\n", Escaped(&cause))).unwrap_or_default();
    format!(
        "<header>\n<p><span class=\"pill {class}\">{verdict}</span></p>\n<h1>{}</h1>\n{cause}<p class=\"soft\">{}</p>\n\
         <dl class=\"facts\">{facts}</dl>\n{command}</header>\n",
        Escaped(&header.scenario),
        Escaped(&targets.join(" · ")),
    )
}

fn chain(violation: &Violation, is_open: bool) -> String {
    let rows = violation.chain.iter().map(|link| {
        let class = if link.line == violation.line { " class=\"wrong\"" } else { "" };
        format!(
            "<tr{class}><td class=\"n\">{}</td><td class=\"n soft\">line {}</td><td class=\"text\">{}</td></tr>\n",
            seconds(link.at),
            link.line,
            Escaped(&link.text)
        )
    });
    format!(
        "<details{}><summary>{}</summary>\n<table>\n{}</table></details>\n",
        if is_open { " open=\"open\"" } else { "" },
        Escaped(&violation.summary),
        rows.collect::<String>()
    )
}

fn problems(report: &Report) -> String {
    let section = |status, title: &str, body: fn(&Checked) -> String| {
        let parts = report.results.iter().filter(|it| it.status == status).map(|it| {
            let (name, id, statement) = (it.guarantee.name, it.guarantee.id, Escaped(it.guarantee.statement));
            format!(
                "<h3 id=\"{name}\">{name} <span class=\"soft\">{id}</span></h3>\n<p class=\"soft\">{statement}</p>\n{}",
                body(it)
            )
        });
        let parts: String = parts.collect();
        if parts.is_empty() { parts } else { format!("<h2>{title}</h2>\n{parts}") }
    };
    let violated = section(Status::Violated, "Violations", |it| {
        let chains: String = it.violations.iter().enumerate().map(|(index, it)| chain(it, index == 0)).collect();
        match it.violation_count - it.violations.len() as u64 {
            0 => chains,
            more => format!("{chains}<p class=\"soft\">And {more} more.</p>\n"),
        }
    });
    let doubts = |it: &Checked| it.notes.iter().map(|note| format!("<p>{}</p>\n", Escaped(note))).collect();
    violated + &section(Status::Inconclusive, "Inconclusive", doubts)
}

fn table(report: &Report) -> String {
    let row = |it: &Checked| {
        let (name, status) = (it.guarantee.name, it.status.as_str());
        let status = match it.status {
            Status::Held => format!("<span class=\"ok\">✓ {status}</span>"),
            Status::Violated => format!("<a class=\"bad\" href=\"#{name}\">✗ {status}</a>"),
            Status::Inconclusive => format!("<a class=\"unk\" href=\"#{name}\">? {status}</a>"),
            Status::NotExercised => format!("<span class=\"soft\">{status}</span>"),
        };
        let notes: String =
            it.notes.iter().map(|note| format!("<br/><span class=\"soft\">{}</span>", Escaped(note))).collect();
        format!(
            "<tr><td class=\"name\">{status}</td><td class=\"name\">{}</td><td class=\"name\">{name}</td><td class=\"n\">{}</td><td class=\"text\">{}{notes}</td></tr>\n",
            it.guarantee.id,
            it.cases,
            Escaped(it.guarantee.statement)
        )
    };
    let table = |is_exercised: bool| {
        let rows: String =
            report.results.iter().filter(|it| (it.status != Status::NotExercised) == is_exercised).map(row).collect();
        let head = "<tr><th>Result</th><th>Id</th><th>Guarantee</th><th class=\"n\">Cases</th><th>Statement</th></tr>";
        format!("<div class=\"wide\"><table>\n{head}\n{rows}</table></div>\n")
    };
    let idle = count(report, Status::NotExercised);
    format!(
        "<h2>Guarantees</h2>\n{}<details><summary>{idle} not exercised by this run</summary>\n{}</details>\n",
        table(true),
        table(false)
    )
}

fn faults(run: &Run<'_>) -> String {
    let rows = run.faults.iter().map(|fault| {
        let lasted = if fault.end_at == u64::MAX { "not healed".to_owned() } else { seconds(fault.end_at.saturating_sub(fault.at)) };
        let witness = match fault.witnesses.is_empty() {
            true => "<span class=\"unk\">none</span>".to_owned(),
            false => Escaped(&fault.witnesses.join("; ")).to_string(),
        };
        format!(
            "<tr><td class=\"n\">{}</td><td class=\"n\">{lasted}</td><td class=\"name\">{}</td><td>{}</td><td>{witness}</td></tr>\n",
            seconds(fault.at), Escaped(fault.kind), Escaped(&fault.targets.join(", "))
        )
    });
    let head =
        "<tr><th class=\"n\">Start</th><th class=\"n\">Lasted</th><th>Fault</th><th>Targets</th><th>Witness</th></tr>";
    match run.faults.is_empty() {
        true => String::new(),
        false => format!(
            "<h2>Faults</h2>\n<div class=\"wide\"><table>\n{head}\n{}</table></div>\n",
            rows.collect::<String>()
        ),
    }
}
