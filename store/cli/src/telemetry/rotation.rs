//! A log file that is renamed when it is full (`--enable-log-rotation`), with etcd's names for the backups.
//!
//! ```text
//! etcd.log ─► etcd-2026-07-01T10-00-00.000.log ─► etcd-2026-07-01T10-00-00.000.log.gz
//! ```
//! A line is never split between files. Backups are compressed and deleted on a thread of their own, at the start and
//! after each rotation, so that logging does not wait for it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

use flate2::write::GzEncoder;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S%.3f";

/// Permissions of a log file that did not exist. Later files get those of the one that they replace.
const FIRST_MODE: u32 = 0o600;

/// When a log file is rotated, and what becomes of its backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rotation {
    pub(crate) bytes_max: u64,
    pub(crate) age_max: Option<Duration>,
    pub(crate) backups_max: Option<usize>,
    /// Names have the local time, not UTC.
    pub(crate) local_time: bool,
    pub(crate) compress: bool,
}

impl Rotation {
    /// Rotates at `bytes_max`, and keeps `backups_max` uncompressed backups of any age.
    pub const fn by_size(bytes_max: u64, backups_max: usize) -> Rotation {
        Rotation { bytes_max, age_max: None, backups_max: Some(backups_max), local_time: false, compress: false }
    }
}

/// The current log file.
pub(super) struct RotatingFile {
    backups: Backups,
    file: File,
    bytes: u64,
    cleanup: SyncSender<()>,
}

impl RotatingFile {
    /// Opens `path` for appending, and creates it and its directory if needed.
    pub(super) fn open(path: &Path, rotation: Rotation) -> io::Result<RotatingFile> {
        let path = std::path::absolute(path)?;
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let file = append_to(&path, FIRST_MODE)?;
        if !fs::metadata(&path)?.is_file() {
            return Err(io::Error::other("only a regular file can be rotated"));
        }
        let backups = Backups { path, rotation, zone: if rotation.local_time { local_zone() } else { TimeZone::UTC } };
        let (cleanup, requests) = sync_channel(1);
        let cleaned = backups.clone();
        std::thread::Builder::new().name("log-cleanup".to_owned()).spawn(move || {
            for () in std::iter::once(()).chain(requests) {
                if let Err(error) = cleaned.clean_up(Timestamp::now()) {
                    tracing::warn!(error = %error, "cannot compress or delete rotated log files");
                }
            }
        })?;
        Ok(RotatingFile { backups, bytes: file.metadata()?.len(), file, cleanup })
    }

    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let is_full = self.bytes > 0 && self.bytes + line.len() as u64 > self.backups.rotation.bytes_max;
        if is_full {
            // A file that is too large is better than a lost line. The next line tries again.
            self.rotate().ok();
        }
        self.bytes += line.len() as u64;
        self.file.write_all(line)
    }

    fn rotate(&mut self) -> io::Result<()> {
        let mode = self.file.metadata()?.permissions().mode();
        ignoring_absence(fs::rename(&self.backups.path, self.backups.unused_path(Timestamp::now())))?;
        (self.file, self.bytes) = (append_to(&self.backups.path, mode)?, 0);
        // If the channel is full, a cleanup is due anyway.
        self.cleanup.try_send(()).ok();
        Ok(())
    }
}

/// The backups of the log file at `path`.
#[derive(Clone)]
struct Backups {
    path: PathBuf,
    rotation: Rotation,
    zone: TimeZone,
}

impl Backups {
    fn path_at(&self, time: DateTime) -> PathBuf {
        let mut name = self.path.file_stem().unwrap_or_default().to_owned();
        name.push(format!("-{}", time.strftime(TIME_FORMAT)));
        if let Some(extension) = self.path.extension() {
            name.push(".");
            name.push(extension);
        }
        self.path.with_file_name(name)
    }

    fn unused_path(&self, now: Timestamp) -> PathBuf {
        let mut time = self.zone.to_datetime(now);
        while self.path_at(time).exists() || with_gz(&self.path_at(time)).exists() {
            time += SignedDuration::from_millis(1);
        }
        self.path_at(time)
    }

    /// The time in the name of `file`, if that is one of the backups.
    fn time_of(&self, file: &Path) -> Option<DateTime> {
        let (name, stem) = (file.file_name()?.as_encoded_bytes(), self.path.file_stem()?.as_encoded_bytes());
        let time = name.strip_prefix(stem)?.strip_prefix(b"-")?.get(.."2026-07-01T10-00-00.000".len())?;
        let time = DateTime::strptime(TIME_FORMAT, time).ok()?;
        let path = self.path_at(time);
        (file == path || file == with_gz(&path)).then_some(time)
    }

    fn clean_up(&self, now: Timestamp) -> io::Result<()> {
        let mut backups = BTreeMap::new();
        for entry in fs::read_dir(self.path.parent().unwrap_or(&self.path))? {
            backups.extend(self.time_of(&entry?.path()).map(|time| (time, self.path_at(time))));
        }
        let Rotation { age_max, backups_max, compress, .. } = self.rotation;
        let oldest = age_max.and_then(|age| now.checked_sub(age).ok()).map(|oldest| self.zone.to_datetime(oldest));
        let mut result = Ok(());
        // Oldest first: on a full disk, deleting makes the space for compressing.
        for (newer, (time, path)) in (0..backups.len()).rev().zip(backups) {
            if backups_max.is_some_and(|max| newer >= max) || oldest.is_some_and(|oldest| time < oldest) {
                result = result.and(ignoring_absence(fs::remove_file(with_gz(&path))));
                result = result.and(ignoring_absence(fs::remove_file(path)));
            } else if compress && path.exists() {
                result = result.and(gzip(&path));
            }
        }
        result
    }
}

fn append_to(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(mode).open(path)
}

fn with_gz(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(".gz");
    name.into()
}

/// Replaces `path` with a compressed copy, also where an earlier attempt left a partial one.
fn gzip(path: &Path) -> io::Result<()> {
    let mut source = File::open(path)?;
    let target = append_to(&with_gz(path), source.metadata()?.permissions().mode())?;
    target.set_len(0)?;
    let mut encoder = GzEncoder::new(target, flate2::Compression::default());
    io::copy(&mut source, &mut encoder)?;
    encoder.finish()?.sync_all()?;
    fs::remove_file(path)
}

fn ignoring_absence(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The zone that `TZ` names, or else that of `/etc/localtime`; UTC if it cannot be read.
fn local_zone() -> TimeZone {
    let variable = std::env::var("TZ").unwrap_or_else(|_| "/etc/localtime".to_owned());
    let name = variable.trim_start_matches(':');
    let zone = if name.starts_with('/') {
        fs::read(name).ok().and_then(|data| TimeZone::tzif("Local", &data).ok())
    } else {
        TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok()
    };
    zone.unwrap_or(TimeZone::UTC)
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    const KEEP_ALL: Rotation =
        Rotation { bytes_max: 20, age_max: None, backups_max: None, local_time: false, compress: false };

    fn names(directory: &Path) -> Vec<String> {
        let names = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> = names.collect();
        names.sort();
        names
    }

    #[test]
    fn no_line_is_lost_or_split_across_rotations_and_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let logs = directory.path().join("new");
        let mut lines: Vec<_> = (0..40).map(|number| format!("line {number:03}\n")).collect();
        lines[7] = format!("{}\n", "longer than a file".repeat(3));
        for half in lines.chunks(20) {
            let mut file = RotatingFile::open(&logs.join("etcd.log"), KEEP_ALL).unwrap();
            half.iter().for_each(|line| file.write(line.as_bytes()).unwrap());
        }
        let files: Vec<_> = names(&logs).iter().map(|name| fs::read_to_string(logs.join(name)).unwrap()).collect();
        assert_eq!(files.concat(), lines.concat());
        assert!(files.iter().all(|text| text.ends_with('\n') && (text.len() <= 20 || *text == lines[7])), "{files:?}");
    }

    #[test]
    fn a_deleted_log_file_is_back_after_the_next_rotation() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("log");
        let mut file = RotatingFile::open(&path, KEEP_ALL).unwrap();
        file.write(b"the first line\n").unwrap();
        fs::remove_file(&path).unwrap();
        file.write(b"the second line\n").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "the second line\n");
    }

    #[test]
    fn backups_are_deleted_by_count_and_age_and_other_files_stay() {
        let backup = |day: u8, end: &str| format!("etcd-2026-07-0{day}T10-00-00.000.log{end}");
        let others = [backup(1, ".saved"), "etcd-2-2026-07-01T10-00-00.000.log".to_owned(), "etcd.log".to_owned()];
        let days = |days: u64| Some(Duration::from_secs(days * 86_400));
        let rows = [
            (KEEP_ALL, vec![backup(1, ".gz"), backup(2, ""), backup(3, ""), backup(3, ".gz")]),
            (Rotation { backups_max: Some(2), ..KEEP_ALL }, vec![backup(2, ""), backup(3, ""), backup(3, ".gz")]),
            (Rotation { age_max: days(2), compress: true, ..KEEP_ALL }, vec![backup(3, ".gz")]),
        ];
        for (rotation, mut expected) in rows {
            let directory = tempfile::tempdir().unwrap();
            for name in others.iter().chain(&[backup(1, ".gz"), backup(2, ""), backup(3, ""), backup(3, ".gz")]) {
                fs::write(directory.path().join(name), name).unwrap();
            }
            let backups = Backups { path: directory.path().join("etcd.log"), rotation, zone: TimeZone::UTC };
            backups.clean_up("2026-07-04T12:00:00Z".parse().unwrap()).unwrap();
            expected.extend(others.clone());
            expected.sort();
            assert_eq!(names(directory.path()), expected);
            if rotation.compress {
                let (mut text, file) = (String::new(), File::open(directory.path().join(backup(3, ".gz"))).unwrap());
                flate2::read::GzDecoder::new(file).read_to_string(&mut text).unwrap();
                assert_eq!(text, backup(3, ""));
            }
        }
    }

    #[test]
    fn a_backup_is_named_by_the_time_in_its_zone() {
        let zone = TimeZone::get("Asia/Tokyo").unwrap();
        let backups = Backups { path: "/nonexistent/etcd.1.log".into(), rotation: KEEP_ALL, zone };
        let path = backups.unused_path("2026-07-01T20:00:00.0123Z".parse().unwrap());
        assert_eq!(path, Path::new("/nonexistent/etcd.1-2026-07-02T05-00-00.012.log"));
    }
}
