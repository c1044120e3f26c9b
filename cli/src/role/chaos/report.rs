//! `fairlead chaos report`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use fairlead_chaos_tests::report::{self, Files, Summary};
use fairlead_chaos_tests::run::{self, Verdict};
use fairlead_plane_run::{IndexRow, is_plane_history, write_report};
use fairlead_plane_subject::Report;

use super::{Usage, plane, say, status};

/// The page that leads to those of several runs.
const INDEX: &str = "index.html";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A history file, a directory of histories, or the output of `run controller`.
    #[arg(value_name = "HISTORY|DIR")]
    path: PathBuf,
    /// Directory for the report; by default that of the history.
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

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
    let report = Report::read(directory).map_err(|error| Usage(error.to_string()))?;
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
    let is_folder = args.path.is_dir();
    let histories = if is_folder { histories(&args.path)? } else { vec![args.path.clone()] };
    if let Some(out) = &args.out {
        fs::create_dir_all(out).with_context(|| out.display().to_string())?;
    }
    let (mut runs, mut planes) = (Vec::new(), Vec::new());
    for path in &histories {
        if is_plane_history(path) {
            let ran = write_report(path, args.out.as_deref())?;
            println!("{:8} {}", say::word(ran.verdict()), ran.page.as_deref().unwrap_or(path).display());
            if !is_folder && ran.verdict() != Verdict::Pass {
                plane::print(&mut io::stdout().lock(), &ran)?;
            }
            planes.push(plane::row(&ran));
            continue;
        }
        let place = match &args.out {
            Some(out) => out.join(path.file_name().unwrap_or(path.as_os_str())),
            None => path.clone(),
        };
        let files = Files::beside(&place);
        let (history, judged) = run::judge_history(path)?;
        let summary = report::write(&files, path, &history, &judged)?;
        println!("{:8} {}", say::word(summary.verdict), files.html.display());
        if !is_folder {
            say::judged(&mut io::stdout().lock(), &judged, false)?;
        }
        runs.push((files, summary));
    }
    let verdicts = runs.iter().map(|(_, summary)| summary.verdict).chain(planes.iter().map(|row| row.verdict));
    let worst = verdicts.max().unwrap_or(Verdict::Inconclusive);
    if is_folder {
        let index = index(args.out.as_ref().unwrap_or(&args.path), &runs, &planes)?;
        println!("{:8} {}", say::word(worst), index.display());
    }
    Ok(worst)
}

/// Writes the index of several runs into the folder of their pages; where it is.
pub(super) fn index(folder: &Path, runs: &[(Files, Summary)], planes: &[IndexRow]) -> anyhow::Result<PathBuf> {
    let name = |files: &Files| files.html.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let rows: Vec<(String, Summary)> = runs.iter().map(|(files, it)| (name(files), it.clone())).collect();
    let path = folder.join(INDEX);
    let page = if planes.is_empty() {
        report::index(&rows)
    } else {
        let row = |(page, run): (String, Summary)| {
            let violated = run.broken().iter().map(|it| it.id.to_string()).collect();
            IndexRow { page, verdict: run.verdict, violated }
        };
        fairlead_plane_run::index(&rows.into_iter().map(row).chain(planes.iter().cloned()).collect::<Vec<_>>())
    };
    fs::write(&path, page).with_context(|| path.display().to_string())?;
    Ok(path)
}

/// The histories of a folder, by their names.
pub(super) fn histories(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.with_context(|| folder.display().to_string())?;
    let is_history = |path: &PathBuf| path.extension().is_some_and(|it| it == "jsonl");
    let mut histories: Vec<PathBuf> = entries.iter().map(fs::DirEntry::path).filter(is_history).collect();
    histories.sort();
    if histories.is_empty() {
        return Err(Usage(format!("{} contains no history (*.jsonl)", folder.display())).into());
    }
    Ok(histories)
}
