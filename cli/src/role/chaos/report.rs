//! `fairlead chaos report`, which also takes the control plane's histories and the output of `run controller`.

use std::fs;
use std::io;
use std::path::Path;

use fairlead_chaos_tests::history::is_plane_history;
use fairlead_chaos_tests::report::{self, Files, Summary};
use fairlead_chaos_tests::run::Verdict;
use fairlead_plane_run::{IndexRow, write_report};
use fairlead_plane_subject::Report;
use fairlead_store_cli::chaos::report::{Args, histories, rows};
use fairlead_store_cli::chaos::{Usage, say, status};

use super::plane;

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let directory = if args.path.is_file() { args.path.parent().unwrap_or(&args.path) } else { &args.path };
    if Report::is_in(directory) {
        return subject(directory, args.out.as_deref().unwrap_or(directory)).map(status);
    }
    let mut worst = None;
    for entry in fs::read_dir(&args.path).into_iter().flatten().flatten().filter(|it| Report::is_in(&it.path())) {
        let out = args.out.as_ref().unwrap_or(&args.path).join(entry.file_name());
        worst = worst.max(Some(subject(&entry.path(), &out)?));
    }
    if worst.is_none() || histories(&args.path).is_ok() {
        worst = worst.max(Some(scenarios(args)?));
    }
    Ok(status(worst.unwrap_or(Verdict::Inconclusive)))
}

/// Writes the report of `run controller` again. Its verdicts come from comparing runs, so no history has them.
fn subject(directory: &Path, out: &Path) -> anyhow::Result<Verdict> {
    let report = Report::read(directory).map_err(|error| Usage::new(error.to_string()))?;
    report.write(out)?;
    let verdict = match report.summary().failed {
        0 if report.has_passed() => Verdict::Pass,
        0 => Verdict::Inconclusive,
        _ => Verdict::Violated,
    };
    println!("{:8} {}", say::word(verdict), Report::page(out).display());
    Ok(verdict)
}

fn scenarios(args: &Args) -> anyhow::Result<Verdict> {
    let (mut runs, mut planes) = (Vec::new(), Vec::new());
    for path in &args.histories()? {
        if !is_plane_history(path) {
            runs.push(args.write(path)?);
            continue;
        }
        let ran = write_report(path, args.out.as_deref())?;
        println!("{:8} {}", say::word(ran.verdict()), ran.page.as_deref().unwrap_or(path).display());
        if !args.path.is_dir() && ran.verdict() != Verdict::Pass {
            plane::print(&mut io::stdout().lock(), &ran)?;
        }
        planes.push(plane::row(&ran));
    }
    let verdicts = runs.iter().map(|(_, summary)| summary.verdict).chain(planes.iter().map(|row| row.verdict));
    args.finish(verdicts.max(), &index(&runs, &planes))
}

/// The page that links to the reports of the store's runs and the control plane's.
pub(super) fn index(runs: &[(Files, Summary)], planes: &[IndexRow]) -> String {
    if planes.is_empty() {
        return report::index(&rows(runs));
    }
    let row = |(page, run): (String, Summary)| {
        let violated = run.broken().iter().map(|it| it.id.to_string()).collect();
        IndexRow { page, verdict: run.verdict, violated }
    };
    fairlead_plane_run::index(&rows(runs).into_iter().map(row).chain(planes.iter().cloned()).collect::<Vec<_>>())
}
