//! Reads what `--restore` names, through `fairlead snapshot`: a backup, or a point of an archive. It writes only to a temporary directory.

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use jiff::Timestamp;
use serde::Deserialize;
use tempfile::TempDir;

use super::keys::{Later, Stored};
use crate::archive::{self, ArchiveOptions};
use crate::error::{During as _, Error, Result};
use crate::options::TOKEN_VARIABLE;
use crate::rotation;
use crate::supervisor::Environment;

const JSON: &str = "--write-out=json";

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Point {
    /// With --restore: the moment to go back to, such as 2026-03-01T12:00:00Z [default: the newest].
    #[arg(long, value_name = "TIME", value_parser = time, requires = "restore")]
    to_time: Option<Timestamp>,
    /// With --restore: the revision to go back to.
    #[arg(long, value_name = "N", requires = "restore", conflicts_with = "to_time")]
    to_revision: Option<u64>,
    /// With --restore: the archive's timeline, if several have the point.
    #[arg(long, value_name = "ID", requires = "restore")]
    timeline: Option<String>,
}

fn time(text: &str) -> std::result::Result<Timestamp, &'static str> {
    text.trim().parse().map_err(|_| "expected a date and time with Z or an offset, such as 2026-03-01T12:00:00Z")
}

impl Point {
    fn flags(&self) -> Vec<OsString> {
        let flags = [
            self.to_time.map(|time| format!("--to-time={time}")),
            self.to_revision.map(|revision| format!("--to-revision={revision}")),
            self.timeline.as_ref().map(|timeline| format!("--timeline={timeline}")),
        ];
        flags.into_iter().flatten().map(OsString::from).collect()
    }
}

/// A local snapshot, as `snapshot extract` or `snapshot status` describes it.
#[derive(Deserialize)]
pub(super) struct Backup {
    #[serde(skip)]
    pub(super) file: PathBuf,
    pub(super) revision: i64,
    pub(super) time: Option<String>,
    pub(super) timeline: Option<String>,
    /// The least that takes the revision above all in the source.
    #[serde(default)]
    pub(super) bump: i64,
}

#[derive(Deserialize)]
struct Listing {
    ranges: Vec<Range>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Range {
    timeline: Option<String>,
    last_revision: i64,
    backups: Vec<PathBuf>,
}

impl Listing {
    /// The last range of each timeline that goes beyond `revision`. A restore raises the revision, so those of later restores do.
    fn ends_after(mut self, revision: i64) -> Vec<Range> {
        let mut seen = std::collections::BTreeSet::new();
        self.ranges.sort_by_key(|range| std::cmp::Reverse(range.last_revision));
        self.ranges.retain(|it| it.last_revision > revision && seen.insert(it.timeline.clone()));
        self.ranges
    }
}

pub(super) struct Source<'a> {
    executable: &'a Path,
    location: &'a Path,
    /// For the commands that read `location`.
    environment: Environment,
    scratch: TempDir,
}

fn private_directory(parent: &Path) -> Result<TempDir> {
    let private = std::fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().permissions(private).tempdir_in(parent).during("create a temporary directory")
}

impl<'a> Source<'a> {
    /// Temporary files go below `disk`, which must have room for the store anyway.
    pub(super) fn new(executable: &'a Path, location: &'a Path, s3: &ArchiveOptions, disk: &Path) -> Result<Self> {
        let scratch = private_directory(disk)?;
        let environment = match archive::is_in_bucket("--restore", &location.to_string_lossy())? {
            true => s3.environment(scratch.path())?,
            false => archive::without_credentials(),
        };
        Ok(Source { executable, location, environment, scratch })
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
        let (file, flags) = (directory.path().join("point.db"), [point.flags(), vec![JSON.into()]].concat());
        let output = self.run("snapshot extract", &flags, &[from, &file]).await?;
        Ok(Backup { file, ..serde_json::from_slice(&output).during("read the point's revision")? })
    }

    pub(super) async fn backup(&self, point: &Point) -> Result<Backup> {
        if !self.location.is_file() || !point.flags().is_empty() {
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

    /// The sealed keys from after `backup`, so that a restore undoes no rotation.
    pub(super) async fn later_records(&self, point: &Point, backup: &Backup) -> Result<Later> {
        let mut later = Later::default();
        if point.flags().is_empty() {
            return Ok(later);
        }
        tracing::info!("looking for keys from after the chosen point");
        let output = self.run("snapshot ls", &[JSON.into()], &[self.location]).await?;
        let listing: Listing = serde_json::from_slice(&output).during("read the list of timelines")?;
        for range in listing.ends_after(backup.revision) {
            if range.timeline == backup.timeline {
                later.own = self.readable_record(&range).await.unwrap_or_default();
            } else if range.timeline.is_some() {
                later.others.extend(self.readable_record(&range).await);
            }
        }
        Ok(later)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_timeline_that_goes_beyond_the_point_is_read_once_at_its_end() {
        let ranges = [("earlier", 5), ("own", 20), ("own", 40), ("restored", 900)].map(|(name, last_revision)| Range {
            timeline: Some(name.into()),
            last_revision,
            backups: Vec::new(),
        });
        let ends = Listing { ranges: ranges.into() }.ends_after(10);
        assert_eq!(ends.iter().map(|range| range.last_revision).collect::<Vec<_>>(), [900, 40]);
    }
}
