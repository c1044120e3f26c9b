//! Reads what `--restore` names, through `fairlead snapshot`: a backup, or a point of an archive. It writes only to a temporary directory.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde::Deserialize;
use tempfile::TempDir;

use super::keys::{Later, Stored};
use crate::archive;
use crate::error::{During as _, Error, Result};
use crate::options::{ServerOptions, TOKEN_VARIABLE};
use crate::rotation;
use crate::supervisor::Environment;

const JSON: &str = "--write-out=json";
/// How the files of an archive begin: with a frame of zstd, or with the header of age.
const PACKED: [&[u8]; 2] = [b"\x28\xb5\x2f\xfd", b"age-"];
/// How a backup in the store's own format begins.
const BACKUP_MAGIC: &[u8; 13] = b"fairlead-snap";

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Point {
    /// With --restore: the moment to go back to, such as 2026-03-01T12:00:00Z or '10m ago' [default: the newest].
    #[arg(long, value_name = "TIME", requires = "restore")]
    to_time: Option<String>,
    /// With --restore: the revision to go back to.
    #[arg(long, value_name = "N", requires = "restore", conflicts_with = "to_time")]
    to_revision: Option<u64>,
    /// With --restore: the point to go back to, as `fairlead snapshot` prints it.
    #[arg(long, value_name = "POINT", requires = "restore", conflicts_with_all = ["to_time", "to_revision"])]
    to_point: Option<String>,
    /// With --restore: the archive's timeline, if several have the point.
    #[arg(long, value_name = "ID", requires = "restore")]
    timeline: Option<String>,
}

impl Point {
    fn flags(&self) -> Vec<OsString> {
        let flags = [
            self.to_time.as_ref().map(|time| format!("--to-time={time}")),
            self.to_point.as_ref().map(|point| format!("--to-point={point}")),
            self.to_revision.map(|revision| format!("--to-revision={revision}")),
            self.timeline.as_ref().map(|timeline| format!("--timeline={timeline}")),
        ];
        flags.into_iter().flatten().map(OsString::from).collect()
    }
}

/// A local snapshot, as `snapshot extract` or `snapshot status` describes it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Backup {
    #[serde(skip)]
    pub(super) file: PathBuf,
    pub(super) revision: i64,
    pub(super) time: Option<String>,
    pub(super) timeline: Option<String>,
    pub(super) point: Option<String>,
    /// The highest in the source. `snapshot status` leaves it out.
    #[serde(default)]
    pub(super) newest_revision: i64,
}

#[derive(Deserialize)]
struct Listing {
    ranges: Vec<Range>,
    #[serde(default)]
    timelines: Vec<Timeline>,
}

#[derive(Deserialize)]
struct Timeline {
    name: String,
    /// The timeline that had ended when this one began from it. A drill beside a running cluster has none.
    follows: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Range {
    timeline: Option<String>,
    last_revision: i64,
    /// In a fixed form, which sorts as text.
    last_time: Option<String>,
    backups: Vec<PathBuf>,
}

impl Listing {
    /// The names of the timelines that follow `own`, directly or not.
    fn successors<'a>(&'a self, own: Option<&'a str>) -> BTreeSet<&'a str> {
        let (mut found, mut open) = (BTreeSet::new(), Vec::from_iter(own));
        while let Some(earlier) = open.pop() {
            let next = self.timelines.iter().filter(|it| it.follows.as_deref() == Some(earlier));
            open.extend(next.map(|it| it.name.as_str()).filter(|name| Some(*name) != own && found.insert(*name)));
        }
        found
    }

    /// The successors of `own` that lead to the one which ended last. Another is a drill's, or has passed its keys on to those.
    fn line<'a>(&'a self, own: Option<&'a str>) -> BTreeSet<&'a str> {
        let mut successors = self.successors(own);
        let ends = self.ranges.iter().filter_map(|it| Some((&it.last_time, it.timeline.as_deref()?)));
        let last = ends.filter(|(_, name)| successors.contains(name)).max().map(|(_, name)| name);
        successors.retain(|name| last.is_some_and(|last| *name == last || self.successors(Some(name)).contains(last)));
        successors
    }

    /// The last range of each timeline that may have newer keys than `backup`, the highest revision first: those whose keys count,
    /// and the others.
    fn ends_after(&self, backup: &Backup) -> (Vec<&Range>, Vec<&Range>) {
        let (successors, mut seen) = (self.line(backup.timeline.as_deref()), BTreeSet::new());
        let is_successor = |range: &Range| range.timeline.as_deref().is_some_and(|name| successors.contains(name));
        let mut ends = Vec::from_iter(&self.ranges);
        ends.sort_by_key(|range| std::cmp::Reverse(range.last_revision));
        ends.retain(|it| (it.last_revision > backup.revision || is_successor(it)) && seen.insert(it.timeline.clone()));
        ends.into_iter().partition(|range| range.timeline == backup.timeline || is_successor(range))
    }
}

/// Whether `path` is a snapshot file that needs no unpacking.
fn is_plain_file(path: &Path) -> bool {
    let read_start = || {
        let mut start = [0; 4];
        std::fs::File::open(path)?.read_exact(&mut start).map(|()| start)
    };
    // The child explains why a file cannot be read.
    path.is_file()
        && (!read_start().is_ok_and(|start| PACKED.contains(&&start[..]))
            || is_compressed_backup(path).unwrap_or(false))
}

/// Whether `snapshot save --format zstd` has written it. The store loads that directly.
fn is_compressed_backup(path: &Path) -> std::io::Result<bool> {
    let mut start = [0; BACKUP_MAGIC.len()];
    zstd::Decoder::new(std::fs::File::open(path)?)?.read_exact(&mut start)?;
    Ok(start == *BACKUP_MAGIC)
}

pub(super) struct Source<'a> {
    executable: &'a Path,
    location: &'a Path,
    /// For the commands that read `location`.
    environment: Environment,
    /// `--key-file`, for the same commands.
    key: Vec<OsString>,
    scratch: TempDir,
}

fn private_directory(parent: &Path) -> Result<TempDir> {
    let private = std::fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().permissions(private).tempdir_in(parent).during("create a temporary directory")
}

impl<'a> Source<'a> {
    /// Temporary files go below `disk`, which must have room for the store anyway.
    pub(super) fn new(executable: &'a Path, location: &'a Path, options: &ServerOptions, disk: &Path) -> Result<Self> {
        let scratch = private_directory(disk)?;
        let environment = match archive::is_in_bucket("--restore", &location.to_string_lossy())? {
            true => options.archive.environment(scratch.path())?,
            false => archive::without_credentials(),
        };
        let key = archive::identity_file(options).filter(|_| !is_plain_file(location));
        let key = key.into_iter().flat_map(|path| ["--key-file".into(), path.into()]).collect();
        Ok(Source { executable, location, environment, key, scratch })
    }

    /// Runs `fairlead COMMAND`, and returns its output. It prints its own errors.
    pub(super) async fn run(&self, command: &str, flags: &[OsString], paths: &[&Path]) -> Result<Vec<u8>> {
        let mut process = tokio::process::Command::new(self.executable);
        process.args(command.split(' ')).args(flags).arg("--").args(paths).env_remove(TOKEN_VARIABLE);
        match paths.iter().any(|path| path.starts_with("s3:")) {
            true => self.environment.apply(&mut process),
            false => archive::without_credentials().apply(&mut process),
        }
        let output = async { process.stdout(Stdio::piped()).kill_on_drop(true).spawn()?.wait_with_output().await };
        let output = output.await.during(format_args!("run `fairlead {command}`"))?;
        if !output.status.success() {
            let location = self.location.display();
            return Err(Error::permanent(format_args!("cannot restore {location}; the store is unchanged")));
        }
        Ok(output.stdout)
    }

    async fn extract(&self, from: &Path, point: &Point, directory: &TempDir) -> Result<Backup> {
        let file = directory.path().join("point.db");
        let flags = [point.flags(), self.key.clone(), vec![JSON.into()]].concat();
        let output = self.run("snapshot extract", &flags, &[from, &file]).await?;
        Ok(Backup { file, ..serde_json::from_slice(&output).during("read the point's revision")? })
    }

    pub(super) async fn backup(&self, point: &Point) -> Result<Backup> {
        if !is_plain_file(self.location) || !point.flags().is_empty() {
            return self.extract(self.location, point, &self.scratch).await;
        }
        let output = self.run("snapshot status", &[JSON.into()], &[self.location]).await?;
        let described = serde_json::from_slice(&output).during("read the backup's revision")?;
        Ok(Backup { file: self.location.to_owned(), ..described })
    }

    pub(super) async fn values(&self, backup: &Path, keys: &[String]) -> Result<Stored> {
        let scratch = private_directory(self.scratch.path())?;
        let mut flags = vec!["--scratch".into(), scratch.path().into()];
        flags.extend(keys.iter().map(|key| OsString::from(format!("--key={key}"))));
        serde_json::from_slice(&self.run("backup-values", &flags, &[backup]).await?).during("read the backup's keys")
    }

    /// The sealed keys in a backup. Empty if it has none.
    pub(super) async fn record(&self, backup: &Path) -> Result<Vec<u8>> {
        Ok(self.values(backup, &[rotation::KEYS.to_owned()]).await?.concat())
    }

    async fn record_at(&self, from: &Path, point: &Point) -> Result<Vec<u8>> {
        let scratch = private_directory(self.scratch.path())?;
        self.record(&self.extract(from, point, &scratch).await?.file).await
    }

    /// Damage after the chosen point must not prevent its restore.
    async fn readable_record(&self, range: &Range) -> Option<Vec<u8>> {
        let newest = Point { timeline: range.timeline.clone(), ..Point::default() };
        if let Ok(record) = self.record_at(self.location, &newest).await {
            return Some(record);
        }
        let advice = "if keys were rotated after the chosen point, restore again with --restore-keys";
        tracing::warn!(timeline = range.timeline, "cannot read the keys at the end of a timeline; {advice}");
        let before_gap = Point { to_revision: Some(range.last_revision.unsigned_abs()), ..newest };
        match self.record_at(self.location, &before_gap).await {
            Ok(record) => Some(record),
            Err(_) => self.record_at(range.backups.last()?, &Point::default()).await.ok(),
        }
    }

    /// The sealed keys from after `backup`, so that a restore undoes no rotation. Those of a drill's copy are not among them.
    pub(super) async fn later_records(&self, point: &Point, backup: &Backup) -> Result<Later> {
        let mut later = Later::default();
        if point.flags().is_empty() && backup.timeline.is_none() {
            return Ok(later);
        }
        tracing::info!("looking for keys from after the chosen point");
        let flags = [self.key.clone(), vec![JSON.into()]].concat();
        let output = self.run("snapshot ls", &flags, &[self.location]).await?;
        let listing: Listing = serde_json::from_slice(&output).during("read the list of timelines")?;
        let (ends, unrelated) = listing.ends_after(backup);
        for timeline in unrelated.iter().filter_map(|range| range.timeline.as_deref()) {
            let advice = "if it is no drill's and has rotated keys, restore again with --restore-keys";
            tracing::warn!(
                timeline,
                "ignoring the keys of a timeline that is not known to follow the point's; {advice}"
            );
        }
        for range in ends {
            let Some(record) = self.readable_record(range).await else { continue };
            match &range.timeline {
                Some(name) if range.timeline != backup.timeline => later.successors.push((name.clone(), record)),
                _ => later.own = record,
            }
        }
        Ok(later)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_compressed_backup_is_restored_directly_and_a_file_of_an_archive_is_extracted() {
        for (content, is_direct) in [("fairlead-snap and its records", true), ("the pages of etcd's database", false)] {
            let file = tempfile::NamedTempFile::new().unwrap();
            zstd::stream::copy_encode(content.as_bytes(), file.as_file(), 0).unwrap();
            assert_eq!(is_plain_file(file.path()), is_direct, "{content}");
        }
    }

    #[test]
    fn keys_are_read_at_the_ends_of_the_points_timeline_and_its_successors_and_never_from_a_drill() {
        let timelines = [
            ("earlier", None, 5),
            ("own", Some("earlier"), 40),
            ("drill-of-the-ended", Some("own"), 1500),
            ("restored", Some("own"), 900),
            ("restored-plainly", Some("restored"), 8),
            ("drill", None, 2000),
            ("restored-drill", Some("drill"), 3000),
        ];
        let ended = |name: &str| timelines.iter().position(|it| it.0 == name).map(|at| at.to_string());
        let range = |name: &str, last: i64| json!({"timeline": name, "lastRevision": last, "lastTime": ended(name), "backups": []});
        let ranges = timelines.iter().map(|(name, _, last)| range(name, *last)).chain([range("own", 20)]);
        let timelines = timelines.map(|(name, follows, _)| json!({"name": name, "follows": follows}));
        let mut listing: Listing =
            serde_json::from_value(json!({"ranges": Vec::from_iter(ranges), "timelines": timelines})).unwrap();
        let backup: Backup = serde_json::from_value(json!({"revision": 10, "timeline": "own"})).unwrap();
        let ends = |listing: &Listing| {
            let (taken, ignored) = listing.ends_after(&backup);
            [taken, ignored].map(|ranges| Vec::from_iter(ranges.iter().map(|range| range.last_revision)))
        };
        assert_eq!(ends(&listing), [vec![900, 40, 8], vec![3000, 2000, 1500]]);
        // Without their records, no timeline is known to follow another.
        listing.timelines.clear();
        assert_eq!(ends(&listing), [vec![40], vec![3000, 2000, 1500, 900]]);
    }

    #[test]
    fn a_point_and_any_spelling_of_a_time_reach_the_child() {
        for flag in ["--to-time=@1777900859", "--to-point=timeline-a@9.1"] {
            assert_eq!(ServerOptions::of_line(&format!("server --restore=a {flag}")).point.flags(), [flag]);
        }
    }

    #[test]
    fn the_key_is_given_for_all_but_a_plain_file() {
        let directory = tempfile::tempdir().unwrap();
        let (file, options) = (directory.path().join("a.db"), ServerOptions::of_line("server --archive-key-file=/k"));
        let key =
            |location: &Path| Source::new(Path::new("fairlead"), location, &options, directory.path()).unwrap().key;
        assert_eq!(key(directory.path()), ["--key-file", "/k"]);
        for (start, is_plain) in
            [(&b"\x28\xb5\x2f\xfd\x04"[..], false), (b"age-encryption.org/v1\n", false), (b"\0\0\0\0\0", true)]
        {
            std::fs::write(&file, start).unwrap();
            assert_eq!((is_plain_file(&file), key(&file).is_empty()), (is_plain, is_plain));
        }
    }
}
