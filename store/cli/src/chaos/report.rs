//! `chaos report`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context;
use fairlead_chaos_tests::report::{self, Files, Summary};
use fairlead_chaos_tests::run::{self, Verdict};

use super::{Usage, reject_plane_history, say, skip_plane_history, status};

/// The page that leads to those of several runs.
const INDEX: &str = "index.html";

#[derive(Debug, clap::Args)]
pub struct Args {
    /// A history file, or a directory of histories.
    #[arg(value_name = "HISTORY|DIR")]
    pub path: PathBuf,
    /// Directory for the report; by default that of the history.
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

impl Args {
    /// The histories to report on. Creates the directory of `--out`.
    pub fn histories(&self) -> anyhow::Result<Vec<PathBuf>> {
        let histories = if self.path.is_dir() { histories(&self.path)? } else { vec![self.path.clone()] };
        if let Some(out) = &self.out {
            fs::create_dir_all(out).with_context(|| out.display().to_string())?;
        }
        Ok(histories)
    }

    /// Writes the report of one of the store's histories.
    pub fn write(&self, path: &Path) -> anyhow::Result<(Files, Summary)> {
        reject_plane_history(path)?;
        let place = match &self.out {
            Some(out) => out.join(path.file_name().unwrap_or(path.as_os_str())),
            None => path.to_owned(),
        };
        let files = Files::beside(&place);
        let (history, judged) = run::judge_history(path)?;
        let summary = report::write(&files, path, &history, &judged)?;
        println!("{:8} {}", say::word(summary.verdict), files.html.display());
        if !self.path.is_dir() {
            say::judged(&mut io::stdout().lock(), &judged, false)?;
        }
        Ok((files, summary))
    }

    /// Returns the worst verdict. For a directory, also writes `index` into it.
    pub fn finish(&self, worst: Option<Verdict>, index: &str) -> anyhow::Result<Verdict> {
        let worst = worst.unwrap_or(Verdict::Inconclusive);
        if self.path.is_dir() {
            let path = write_index(self.out.as_ref().unwrap_or(&self.path), index)?;
            println!("{:8} {}", say::word(worst), path.display());
        }
        Ok(worst)
    }
}

pub(super) fn run(args: &Args) -> anyhow::Result<u8> {
    let histories = args.histories()?;
    let own: Vec<_> = histories.iter().filter(|path| !(args.path.is_dir() && skip_plane_history(path))).collect();
    let runs = own.iter().map(|path| args.write(path)).collect::<anyhow::Result<Vec<_>>>()?;
    let worst = runs.iter().map(|(_, summary)| summary.verdict).max();
    if own.len() < histories.len() {
        println!("{:8} no index is written, as it would lack the skipped runs", say::word(Verdict::Inconclusive));
        return Ok(status(worst.unwrap_or(Verdict::Pass).max(Verdict::Inconclusive)));
    }
    args.finish(worst, &report::index(&rows(&runs))).map(status)
}

/// The runs, each with the file name of its page.
pub fn rows(runs: &[(Files, Summary)]) -> Vec<(String, Summary)> {
    let name = |files: &Files| files.html.file_name().unwrap_or_default().to_string_lossy().into_owned();
    runs.iter().map(|(files, summary)| (name(files), summary.clone())).collect()
}

/// Writes the index of several runs into the directory of their pages, and returns its path.
pub fn write_index(directory: &Path, page: &str) -> anyhow::Result<PathBuf> {
    let path = directory.join(INDEX);
    fs::write(&path, page).with_context(|| path.display().to_string())?;
    Ok(path)
}

/// The histories of a folder, by their names.
pub fn histories(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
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
