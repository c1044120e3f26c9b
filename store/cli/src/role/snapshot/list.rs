//! `fairlead snapshot ls SOURCE`: the ranges that can be restored. `snapshot status` prints the same after it has read an archive.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use fairlead_destination::Destination;
use fairlead_store::archive::{self, Archive, Keys, TimelineInfo};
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
    timelines: Vec<Timeline>,
    /// What is lost or damaged.
    problems: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Timeline {
    name: String,
    cluster: Option<String>,
    parent: Option<String>,
    follows: Option<String>,
    writer: Option<String>,
    retained_backups: Option<u64>,
    retained_seconds: Option<u64>,
    recipients: Vec<String>,
    #[serde(skip)]
    summary: String,
}

impl From<TimelineInfo> for Timeline {
    fn from(info: TimelineInfo) -> Timeline {
        let (summary, (retained_backups, retained_seconds)) = (info.to_string(), info.retention.unzip());
        let TimelineInfo { name, cluster, parent, follows, writer, recipients, .. } = info;
        Timeline { name, cluster, parent, follows, writer, retained_backups, retained_seconds, recipients, summary }
    }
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

pub(super) fn run(flags: &List, form: Form, keys: &Keys, out: &mut impl Write) -> Result<()> {
    let mut scratch = Scratch::new(None);
    let directory = match Source::open(&flags.source, keys, &mut scratch)? {
        Source::Directory(directory) => directory,
        Source::File(path) => {
            let range = range_of_file(&path, flags.source.display().to_string(), scratch.path()?)?;
            return Listing { ranges: vec![range], ..Listing::default() }.print(form, out);
        }
    };
    let mut listing = Listing::of(&Archive::open(directory.clone(), Default::default())?, &directory);
    source::warn(&listing.problems);
    for object in directory.list("", "")? {
        if let Some(local) = directory.local_path().filter(|_| object.name.ends_with(".db")) {
            match range_of_file(&local.join(&object.name), object.name.clone(), scratch.path()?) {
                Ok(range) => listing.ranges.push(range),
                Err(error) => source::warn(&[format!("{}: {error:#}", object.name.escape_debug())]),
            }
        } else if object.name != "hold" || listing.timelines.is_empty() {
            listing.files.push(Unread { name: object.name, bytes: object.bytes });
        }
    }
    ensure!(!listing.ranges.is_empty() || !listing.files.is_empty(), source::nothing_in(&directory));
    listing.print(form, out)
}

/// Reads every file of an archive, and prints what the intact ones can restore.
pub(super) fn verify(
    mut archive: Archive,
    directory: &Destination,
    scratch: &Path,
    form: Form,
    out: &mut impl Write,
) -> Result<()> {
    let damage = archive.verify(scratch)?;
    let mut listing = Listing::of(&archive, directory);
    listing.problems.splice(..0, damage);
    listing.print(form, out)?;
    let problems = listing.problems;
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
        let hold = archive::hold_reason(directory).ok().flatten().filter(|_| !archive.ranges().is_empty());
        let hold = hold.map(|reason| format!("deletions are held ({reason}), so the archive grows"));
        let warnings: Vec<String> = archive.warnings().into_iter().chain(hold).collect();
        source::warn(&warnings);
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
        let timelines = archive.timelines().into_iter().map(Timeline::from).collect();
        Listing { ranges: ranges.collect(), files: Vec::new(), timelines, problems: archive.problems(), warnings }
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
            let timeline = self.timelines.iter().find(|it| Some(&it.name) == range.timeline.as_ref());
            if let Some(timeline) = timeline.filter(|it| !it.summary.is_empty()) {
                writeln!(
                    out,
                    "  {}{}",
                    timeline.summary,
                    if timeline.recipients.is_empty() { "" } else { ", encrypted" }
                )?;
            }
            range.backups.iter().try_for_each(|backup| writeln!(out, "  backup {backup}"))?;
        }
        Ok(self
            .files
            .iter()
            .try_for_each(|it| writeln!(out, "{}: {} bytes, not read", it.name.escape_debug(), it.bytes))?)
    }
}
