//! Where the import of a data directory builds its result, and the renames that put it in place of etcd's files.
//!
//! ```text
//! <data-dir>/member.importing ─▶ member ─▶ member.etcd          <wal-dir>/importing/*.log ─▶ <wal-dir>/*.wal ─▶ wal.etcd/
//! ```
//! The first rename is the commit point. Before it etcd's files are untouched, and the next start begins again. After it the
//! remaining renames follow from what is on disk, and the next start does them. The `member.etcd` and `wal.etcd` of an earlier
//! import are kept, with a number after their names.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::Error;
use super::source::about;
use crate::state::data_dir::{disks, is_ours, is_present};

/// etcd exits if its data directory has an entry of this name beside `member`, or a file of this name alone.
const GUARD: &str = "proxy";
const GUARD_TEXT: &str = "This data directory was imported by Fairlead. etcd's files are in member.etcd.\n\
    The name of this file makes etcd exit instead of serving old or no data.\n";

/// Where an import leaves etcd's files: in the data directory, and in `--wal-dir`.
const ORIGINAL: &str = "member.etcd";
const ORIGINAL_WAL: &str = "wal.etcd";
/// How many of earlier imports are kept beside each.
const ORIGINALS_MAX: u32 = 1_000;

/// Whether an entry of this name has etcd's files from an import. No start reads them.
pub(crate) fn is_original(name: &str) -> bool {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let rest = name.strip_prefix(ORIGINAL).or_else(|| name.strip_prefix(ORIGINAL_WAL));
    rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('.').is_some_and(is_number))
}

pub(super) struct Layout {
    pub(super) root: PathBuf,
    pub(super) member: PathBuf,
    pub(super) staged: PathBuf,
    pub(super) original: PathBuf,
    pub(super) wal_dir: Option<PathBuf>,
}

/// What a start has to do.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Pending {
    Import,
    Renames,
}

impl Layout {
    pub(super) fn new(root: &Path, wal_dir: Option<&Path>) -> Layout {
        let [member, staged, original] = ["member", "member.importing", ORIGINAL].map(|name| root.join(name));
        Layout { root: root.to_owned(), member, staged, original, wal_dir: wal_dir.map(Path::to_owned) }
    }

    pub(super) fn pending(&self) -> Option<Pending> {
        if is_present(&self.member.join("snap/db")) && !is_ours(&self.member) {
            return Some(Pending::Import);
        }
        (!is_present(&self.member) && is_present(&self.original) && is_present(&self.staged))
            .then_some(Pending::Renames)
    }

    /// With `--wal-dir`, the log is built in there: it may be another file system.
    pub(super) fn staged_log(&self) -> PathBuf {
        self.wal_dir.as_ref().map_or_else(|| self.staged.join("log"), |directory| directory.join("importing"))
    }

    /// Rejects what the renames would trip over, or would move to another disk.
    pub(super) fn check(&self) -> Result<(), Error> {
        disks::require_movable_member(&self.root, self.wal_dir.as_deref())?;
        disks::require_plain(&self.staged)?;
        if let Some(directory) = self.wal_dir.as_ref().filter(|directory| is_present(directory)) {
            if directory.canonicalize()?.starts_with(self.member.canonicalize()?) {
                let (directory, default) = (directory.display(), self.member.join("wal"));
                let remedy = format!("start without the flag, with the WAL in {}", default.display());
                return Err(Error::Invalid(format!("--wal-dir {directory} is inside the member directory; {remedy}")));
            }
            // It may be another member's, or the only copy of this one's last writes.
            if let Some(log) = files(directory, &["log"])?.first() {
                let problem = format!("{} is part of a Fairlead log", log.display());
                return Err(Error::Invalid(format!("{problem}; move that log away, or specify another --wal-dir")));
            }
        }
        Ok(())
    }

    /// Creates empty staging directories.
    pub(super) fn prepare(&self) -> Result<(), Error> {
        let mut originals = vec![self.original.clone()];
        originals.extend(self.wal_dir.iter().map(|directory| directory.join(ORIGINAL_WAL)));
        self.discard()?;
        // Before anything is staged: beside a staged member, `member.etcd` means that the import is committed.
        originals.iter().filter(|path| is_present(path)).try_for_each(|path| set_aside(path))?;
        [self.staged.clone(), self.staged_log()].iter().try_for_each(|path| create(path))
    }

    /// Removes the staging directories.
    pub(super) fn discard(&self) -> Result<(), Error> {
        for path in [self.staged_log(), self.staged.clone()].iter().filter(|path| is_present(path)) {
            fs::remove_dir_all(path).map_err(failed(path))?;
        }
        Ok(())
    }

    /// Makes the staged member the one that counts. After an error etcd's still does.
    pub(super) fn commit(&self) -> Result<(), Error> {
        let guard = self.root.join(GUARD);
        let switch = || {
            // First, so that etcd does not found a new cluster while there is no `member`.
            fs::write(&guard, GUARD_TEXT).map_err(failed(&guard))?;
            [&self.staged, &self.root].into_iter().chain(&self.wal_dir).try_for_each(|path| sync(path))?;
            fs::rename(&self.member, &self.original).map_err(failed(&self.member))
        };
        switch().inspect_err(|_| drop(fs::remove_file(&guard)))
    }

    /// Does the renames that follow the commit.
    pub(super) fn finish(&self) -> Result<(), Error> {
        sync(&self.root)?;
        self.renames()?.iter().try_for_each(|(from, to)| rename(from, to))?;
        if self.wal_dir.is_some() {
            // It is empty, and harmless if it stays.
            fs::remove_dir(self.staged_log()).ok();
        }
        Ok(())
    }

    fn renames(&self) -> Result<Vec<(PathBuf, PathBuf)>, Error> {
        let staged_log = self.staged_log();
        if !staged_log.exists() {
            let problem = format!("{} does not exist", staged_log.display());
            return Err(Error::Invalid(format!("{problem}; specify the --wal-dir that the interrupted import had")));
        }
        let mut renames = Vec::new();
        if let Some(directory) = &self.wal_dir {
            let etcd = (files(directory, &["wal", "tmp", "broken"])?, directory.join(ORIGINAL_WAL));
            for (paths, target) in [etcd, (files(&staged_log, &["log", "new", "free", "mark"])?, directory.clone())] {
                renames.extend(paths.iter().filter_map(|path| Some((path.clone(), target.join(path.file_name()?)))));
            }
        }
        renames.push((self.staged.clone(), self.member.clone()));
        Ok(renames)
    }
}

/// Appends the first free number to the name of `path`.
fn set_aside(path: &Path) -> Result<(), Error> {
    let numbered = |number: u32| path.with_extension(format!("etcd.{number}"));
    let free = (1..=ORIGINALS_MAX).map(numbered).find(|path| !is_present(path));
    let free =
        free.ok_or_else(|| Error::Invalid(format!("{} is left from an earlier import; move it away", path.display())))?;
    rename(path, &free)?;
    tracing::warn!(target: "migration", from = %path.display(), to = %free.display(), "renamed etcd's files from an earlier import");
    Ok(())
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> Error + use<> {
    let about = about(path);
    move |error| about(error.into())
}

fn files(directory: &Path, extensions: &[&str]) -> Result<Vec<PathBuf>, Error> {
    let list = || fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>();
    let mut paths = list().map_err(failed(directory))?;
    paths.retain(|path| path.is_file() && extensions.iter().any(|it| path.extension() == Some(it.as_ref())));
    Ok(paths)
}

fn create(path: &Path) -> Result<(), Error> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(failed(path))
}

fn sync(directory: &Path) -> Result<(), Error> {
    File::open(directory).and_then(|opened| opened.sync_all()).map_err(failed(directory))
}

fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    to.parent().map(create).transpose()?;
    fs::rename(from, to).map_err(failed(from))?;
    [to, from].iter().filter_map(|path| path.parent()).try_for_each(sync)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An etcd member with a WAL directory of its own, and a staged import.
    fn staged(root: &Path) -> Layout {
        let layout = Layout::new(&root.join("data"), Some(&root.join("wal")));
        let write = |path: &str| {
            create(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), "").unwrap();
        };
        ["data/member/snap/db", "wal/0-0.wal", "wal/1-9.wal", "wal/0.tmp", "wal/importing/stale.log"]
            .into_iter()
            .for_each(write);
        layout.prepare().unwrap();
        ["data/member.importing/IDENTITY", "wal/importing/0.log", "wal/importing/1.log"].into_iter().for_each(write);
        layout
    }

    fn tree(root: &Path, directory: &Path) -> Vec<String> {
        let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let below = |path: PathBuf| match path.is_dir() {
            true => tree(root, &path),
            false => vec![path.strip_prefix(root).unwrap().display().to_string()],
        };
        let mut found: Vec<String> = paths.flat_map(below).collect();
        found.sort();
        found
    }

    #[test]
    fn crash_after_any_rename_ends_in_the_same_directories() {
        let expected = "data/member.etcd/snap/db data/member/IDENTITY data/proxy wal/0.log wal/1.log \
            wal/wal.etcd/0-0.wal wal/wal.etcd/0.tmp wal/wal.etcd/1-9.wal";
        for done in 0..6 {
            let root = tempfile::tempdir().unwrap();
            let layout = staged(root.path());
            assert_eq!(layout.pending(), Some(Pending::Import), "a staged import alone does not count");
            layout.commit().unwrap();
            layout.renames().unwrap().iter().take(done).for_each(|(from, to)| rename(from, to).unwrap());
            assert_eq!(layout.pending(), Some(Pending::Renames));
            let error = Layout::new(&layout.root, None).finish().unwrap_err();
            assert!(error.to_string().contains("specify the --wal-dir"), "{error}");
            layout.finish().unwrap();
            assert_eq!((tree(root.path(), root.path()).join(" "), layout.pending()), (expected.to_owned(), None));
        }
    }

    #[test]
    fn earlier_original_is_never_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let layout = staged(root.path());
        for (path, round) in [("data/member.etcd", "first"), ("wal/wal.etcd", "first"), ("data/member.etcd", "second")]
        {
            create(&root.path().join(path)).unwrap();
            fs::write(root.path().join(path).join(round), "").unwrap();
            layout.prepare().unwrap();
        }
        let kept: Vec<_> = tree(root.path(), root.path()).into_iter().filter(|path| path.contains(".etcd")).collect();
        assert_eq!(kept, ["data/member.etcd.1/first", "data/member.etcd.2/second", "wal/wal.etcd.1/first"]);
        assert!(kept.iter().all(|path| is_original(path.split('/').nth(1).unwrap())) && !is_original("member.etcd.x"));
        fs::remove_dir_all(&layout.member).unwrap();
        assert_eq!(layout.pending(), None, "an unfinished staging directory is never put in place");

        create(&layout.member).unwrap();
        fs::write(root.path().join("wal/0.log"), "").unwrap();
        assert!(layout.check().unwrap_err().to_string().contains("0.log is part of a Fairlead log"));
    }
}
