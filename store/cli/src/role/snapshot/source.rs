//! What the commands read: a snapshot or an archive, on this machine or in a bucket.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use fairlead_destination::{Destination, is_url};
use fairlead_store::archive::{Archive, Extracted, Keys, LoneBackup, NamedPoint, Point, ReadOptions, unpack_backup};
use fairlead_store::base::time::Time;
use fairlead_store::offline::restore::SCRATCH_PREFIX;
use tempfile::TempDir;

/// How long a command outlasts an outage of the S3 server, once that has responded.
const PATIENCE: Duration = Duration::from_secs(10 * 60);

/// The flags that choose a point.
#[derive(Debug, clap::Args)]
pub(super) struct PointFlags {
    /// Restore an archive as of this time, such as 2026-05-04T13:20:59Z, '2026-05-04 15:20:59 +0200' or '10m ago'.
    #[arg(long, value_name = "TIME", conflicts_with = "to_revision")]
    to_time: Option<Time>,
    /// Restore this revision.
    #[arg(long, value_name = "REVISION", value_parser = clap::value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    /// Restore this point of an archive, as another restore or an error has printed it.
    #[arg(long, value_name = "POINT", conflicts_with_all = ["to_time", "to_revision", "timeline"])]
    to_point: Option<NamedPoint>,
    /// The archive's timeline, if it has several; `snapshot ls` lists them.
    #[arg(long)]
    pub(super) timeline: Option<String>,
}

impl PointFlags {
    pub(super) fn point(&self) -> Point {
        let position = self.to_point.as_ref().map(|it| Point::Position(it.position));
        position.or(self.to_time.map(Point::Time)).or(self.to_revision.map(Point::Revision)).unwrap_or(Point::Newest)
    }
}

pub(super) fn url(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| is_url(text))
}

/// The archive and the timeline, if `path` has the form of an archived backup's.
pub(super) fn archive_of(path: &Path) -> Option<(String, String)> {
    let path = if url(path).is_some() { path.to_owned() } else { path.canonicalize().ok()? };
    let timeline = path.parent().filter(|it| it.ends_with("backups"))?.parent()?;
    let name = timeline.file_name()?.to_str().filter(|name| name.starts_with("timeline-"))?;
    Some((timeline.parent()?.to_str()?.to_owned(), name.to_owned()))
}

pub(super) fn destination(location: &str) -> Result<Destination> {
    Ok(patient(&Destination::open(location)?))
}

fn patient(destination: &Destination) -> Destination {
    destination.patient(PATIENCE, Some(|pause| eprintln!("warning: {pause}")))
}

/// A private directory for large temporary files, which is created when it is first needed.
pub(crate) struct Scratch {
    near: Option<PathBuf>,
    directory: Option<TempDir>,
}

impl Scratch {
    /// In `TMPDIR`, else beside `near` or in it if it is on a disk of its own, else in /var/tmp: /tmp is often in memory.
    pub(crate) fn new(near: Option<&Path>) -> Scratch {
        Scratch { near: near.and_then(|path| std::path::absolute(path).ok()), directory: None }
    }

    pub(crate) fn path(&mut self) -> Result<&Path> {
        let directory = self.directory.take().map_or_else(|| self.create(), Ok)?;
        Ok(self.directory.insert(directory).path())
    }

    /// Adds the way on to an error about a full disk.
    pub(crate) fn explain(&self, error: anyhow::Error) -> anyhow::Error {
        let is_full = ["no space", "quota exceeded"].iter().any(|it| format!("{error:#}").to_lowercase().contains(it));
        match self.directory.as_ref().and_then(|it| it.path().parent()).filter(|_| is_full) {
            Some(parent) => error.context(format!(
                "{} has no room for about three copies of the database; set TMPDIR to a directory that has",
                parent.display()
            )),
            None => error,
        }
    }

    fn create(&self) -> Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        builder.prefix(SCRATCH_PREFIX).permissions(Permissions::from_mode(0o700));
        if let Some(chosen) = std::env::var_os("TMPDIR").filter(|it| !it.is_empty()) {
            return builder.tempdir_in(chosen).context("cannot create a directory in TMPDIR");
        }
        let near = self.near.as_ref().and_then(|path| path.ancestors().skip(1).find(|it| it.is_dir()));
        let device = |path: &Path| path.metadata().ok().filter(|it| it.is_dir()).map(|it| it.dev());
        let mounted =
            self.near.as_deref().filter(|it| device(it).is_some_and(|own| Some(own) != near.and_then(device)));
        let mut parents = mounted.into_iter().chain(near).chain(["/var/tmp", "/tmp"].map(Path::new));
        parents.find_map(|it| builder.tempdir_in(it).ok()).context("cannot create a temporary directory; set TMPDIR")
    }
}

pub(super) enum Source {
    /// It may have been downloaded and unpacked.
    File(PathBuf),
    Directory(Destination),
}

impl Source {
    pub(super) fn open(given: &Path, keys: &Keys, scratch: &mut Scratch) -> Result<Source> {
        Source::fetch(given, scratch)
            .and_then(|it| it.unpack(given, keys, scratch))
            .map_err(|error| scratch.explain(error))
    }

    fn unpack(self, given: &Path, keys: &Keys, scratch: &mut Scratch) -> Result<Source> {
        let Source::File(path) = &self else { return Ok(self) };
        let mut directory = || scratch.path().map(Path::to_owned).map_err(io::Error::other);
        let unpacked = unpack_backup(path, &given.to_string_lossy(), keys, &mut directory)?;
        Ok(unpacked.map(|it| it.keep()).transpose()?.map_or(self, Source::File))
    }

    fn fetch(given: &Path, scratch: &mut Scratch) -> Result<Source> {
        let Some(url) = url(given) else {
            if !given.is_dir() {
                return Ok(Source::File(given.to_owned()));
            }
            return Ok(Source::Directory(Destination::open(given.to_str().context("the path is not UTF-8")?)?));
        };
        let directory = destination(url)?;
        if let Some(path) = directory.local_path() {
            return Source::fetch(path, scratch);
        }
        match Destination::of_object(url).map(|(parent, name)| (patient(&parent), name)) {
            Ok((parent, name)) if !url.ends_with('/') && parent.exists(&name)? => {
                let path = scratch.path()?.join("download.db");
                let mut file = File::create_new(&path)?;
                parent.download(&name, &mut file)?;
                // Some servers have an empty object for each directory.
                Ok(if file.metadata()?.len() == 0 { Source::Directory(directory) } else { Source::File(path) })
            }
            _ => Ok(Source::Directory(directory)),
        }
    }

    /// Writes a snapshot of the chosen point into the empty `file`.
    pub(super) fn extract(
        self,
        flags: &PointFlags,
        skip_hash_check: bool,
        keys: &Keys,
        scratch: &Path,
        file: &mut File,
    ) -> Result<Extracted> {
        let timeline = flags.timeline.as_deref();
        let extracted = match self {
            Source::File(path) => {
                backup(&path, timeline, skip_hash_check, scratch)?.extract(flags.point(), scratch, file)
            }
            Source::Directory(directory) => {
                let timeline = timeline.or(flags.to_point.as_ref().map(|it| &*it.timeline));
                archive(&directory, timeline, keys)?.extract(flags.point(), scratch, file)
            }
        }?;
        warn(&extracted.warnings);
        Ok(extracted)
    }
}

pub(super) fn backup(path: &Path, timeline: Option<&str>, skip_hash_check: bool, scratch: &Path) -> Result<LoneBackup> {
    let backup = LoneBackup::open(path, skip_hash_check, scratch, Some(super::report_progress))?;
    ensure!(timeline.is_none(), "--timeline needs an archive, and this is one snapshot");
    Ok(backup)
}

/// An archive that has at least one backup.
pub(super) fn archive(directory: &Destination, timeline: Option<&str>, keys: &Keys) -> Result<Archive> {
    let mut options = ReadOptions::default();
    (options.keys, options.timeline) = (keys.clone(), timeline.map(str::to_owned));
    options.progress = Some(super::report_progress);
    let archive = Archive::open(directory.clone(), options)?;
    if archive.ranges().is_empty() {
        warn(&[archive.problems(), archive.warnings()].concat());
        bail!(nothing_in(directory));
    }
    Ok(archive)
}

pub(super) fn nothing_in(directory: &Destination) -> String {
    let below = directory.directories().unwrap_or_default();
    let advice = "name one snapshot, or the members' --archive-to";
    if below == ["backups", "changes"] {
        format!("{directory} is one timeline; name the directory above it, and choose it with --timeline")
    } else if !below.is_empty() {
        format!(
            "{directory} has no archived backup; {advice}. Its directories include {:?}",
            &below[..below.len().min(10)]
        )
    } else if directory.list("", "").is_ok_and(|files| files.is_empty()) {
        format!("{directory} does not exist or is empty; {advice}")
    } else {
        format!("{directory} is a directory, and not an archive; {advice}")
    }
}

pub(super) fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
}

/// Such as "revision 7 of timeline-…@9.0, as of …".
pub(super) fn describe(extracted: &Extracted) -> String {
    let timeline = extracted.point().map(|point| format!(" of {point}")).unwrap_or_default();
    let time = extracted.time.map(|time| format!(", as of {time}")).unwrap_or_default();
    format!("revision {}{timeline}{time}", extracted.revision)
}
