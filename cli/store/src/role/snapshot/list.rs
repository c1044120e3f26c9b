//! `fairlead snapshot ls SOURCE`: the ranges that can be restored. `snapshot status` prints the same after it has read an archive.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use fairlead_destination::Destination;
use fairlead_store::archive::Archive;
use serde::Serialize;

use super::Form;
use super::source::{self, Scratch, Source};

#[derive(Debug, clap::Args)]
pub(crate) struct List {
    /// An archive, a directory of snapshots, or one snapshot: a path or an s3:// URL.
    source: PathBuf,
}

#[derive(Default, Serialize)]
struct Listing {
    ranges: Vec<Range>,
    /// Those that have not been read as snapshots.
    files: Vec<Unread>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Range {
    timeline: Option<String>,
    file: Option<String>,
    first_revision: i64,
    last_revision: i64,
    first_time: Option<String>,
    last_time: Option<String>,
    backups: Vec<String>,
}

#[derive(Serialize)]
struct Unread {
    name: String,
    bytes: u64,
}

pub(super) fn run(flags: &List, form: Form, out: &mut impl Write) -> Result<()> {
    let mut scratch = Scratch::new(None);
    let directory = match Source::open(&flags.source, &mut scratch)? {
        Source::Directory(directory) => directory,
        Source::File(path) => {
            let range = range_of_file(&path, flags.source.display().to_string(), scratch.path()?)?;
            return Listing { ranges: vec![range], files: Vec::new() }.print(form, out);
        }
    };
    let mut listing = Listing::of(&Archive::open(directory.clone(), None)?, &directory);
    for object in directory.list("", "")? {
        if let Some(local) = directory.local_path().filter(|_| object.name.ends_with(".db")) {
            match range_of_file(&local.join(&object.name), object.name.clone(), scratch.path()?) {
                Ok(range) => listing.ranges.push(range),
                Err(error) => source::warn(&[format!("{}: {error:#}", object.name.escape_debug())]),
            }
        } else {
            listing.files.push(Unread { name: object.name, bytes: object.bytes });
        }
    }
    ensure!(!listing.ranges.is_empty() || !listing.files.is_empty(), source::nothing_in(&directory));
    listing.print(form, out)
}

/// Reads every file of an archive, and prints what the intact ones can restore.
pub(super) fn verify(directory: &Destination, scratch: &Path, form: Form, out: &mut impl Write) -> Result<()> {
    let mut archive = source::archive(directory, None)?;
    let problems = archive.verify(scratch)?;
    Listing::of(&archive, directory).print(form, out)?;
    ensure!(problems.is_empty(), "the archive is damaged:\n  {}", problems.join("\n  "));
    Ok(())
}

fn range_of_file(path: &Path, name: String, scratch: &Path) -> Result<Range> {
    let (first_revision, last_revision) = source::backup(path, None, false, scratch)?.revisions().into_inner();
    Ok(Range { file: Some(name), first_revision, last_revision, ..Range::default() })
}

impl Listing {
    /// Warns of what is missing.
    fn of(archive: &Archive, directory: &Destination) -> Listing {
        source::warn(&archive.warnings());
        let root = directory.to_string();
        let ranges = archive.ranges().into_iter().map(|range| Range {
            timeline: Some(range.timeline),
            file: None,
            first_revision: range.first.0,
            last_revision: range.last.0,
            first_time: Some(range.first.1.to_string()),
            last_time: Some(range.last.1.to_string()),
            backups: range.backups.iter().map(|path| format!("{}/{path}", root.trim_end_matches('/'))).collect(),
        });
        Listing { ranges: ranges.collect(), files: Vec::new() }
    }

    fn print(&self, form: Form, out: &mut impl Write) -> Result<()> {
        if form == Form::Json {
            return Ok(writeln!(out, "{}", serde_json::to_string(self)?)?);
        }
        for range in &self.ranges {
            let name = range.timeline.as_deref().or(range.file.as_deref()).unwrap_or_default().escape_debug();
            write!(out, "{name}: revisions {} to {}", range.first_revision, range.last_revision)?;
            if let Some((first, last)) = range.first_time.as_ref().zip(range.last_time.as_ref()) {
                write!(out, ", {first} to {last}")?;
            }
            writeln!(out)?;
            range.backups.iter().try_for_each(|backup| writeln!(out, "  backup {backup}"))?;
        }
        Ok(self
            .files
            .iter()
            .try_for_each(|it| writeln!(out, "{}: {} bytes, not read", it.name.escape_debug(), it.bytes))?)
    }
}
