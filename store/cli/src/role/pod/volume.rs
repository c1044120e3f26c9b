//! A pod's volume, which is the parent of the member's data directory (`docs/design/disk-format.md`).
//!
//! A founding command builds its data directory in `founding`, and renames that to `founded` when it is complete. `pod run` then
//! moves it into place. So a kill at any moment leaves either the old state or the new one. A failed read never counts as empty.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use fairlead_files::{DEFAULT_MODE, Durability};
use fairlead_store::state::data_dir::{self, Identity};

const FOUNDING: &str = "founding";
const FOUNDED: &str = "founded";
const REMOVED: &str = "removed";
const PEER_URL: &str = "peer-url";
const LISTED_IN: &str = "listed-in-pod";

#[derive(Clone)]
pub(super) struct Volume {
    root: PathBuf,
    pub(super) data_dir: PathBuf,
}

fn may_exist(path: &Path) -> bool {
    !path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

fn remove(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", path.display())),
    }
}

impl Volume {
    pub(super) fn of(data_dir: &Path) -> Result<Volume> {
        let data_dir = std::path::absolute(data_dir)?;
        let root = data_dir.parent().filter(|it| it.is_dir()).context("the data directory's parent is no directory")?;
        Ok(Volume { root: root.to_owned(), data_dir })
    }

    pub(super) fn has_member(&self) -> bool {
        data_dir::has_member(&self.data_dir)
    }

    pub(super) fn is_founding(&self) -> bool {
        may_exist(&self.root.join(FOUNDING)) || may_exist(&self.root.join(FOUNDED))
    }

    /// Checks the places in the order in which data moves through them.
    pub(super) fn is_empty(&self) -> bool {
        !self.is_founding() && !self.has_member()
    }

    /// `None` until the member has created or imported its directory. The member itself reports damage.
    pub(super) fn identity(&self) -> Option<Identity> {
        serde_json::from_slice(&fs::read(self.data_dir.join("member/IDENTITY")).ok()?).ok()
    }

    /// Fails if the data is that of a member at another URL. A copy would otherwise act as that member in the original's cluster.
    pub(super) fn claim(&self, peer_url: &str) -> Result<()> {
        match self.read(PEER_URL)? {
            Some(old) if old == peer_url => return Ok(()),
            Some(old) => ensure!(
                self.is_empty(),
                "the volume belongs to the member at {old}, and this pod is {peer_url}. Set the namespace, the name, \
                 clusterDomain and tls.enabled as they were, or move the data by a snapshot"
            ),
            None => {}
        }
        self.write(PEER_URL, peer_url)
    }

    pub(super) fn was_listed_in(&self, pod: &str) -> Result<bool> {
        Ok(self.read(LISTED_IN)?.is_some_and(|it| it == pod))
    }

    pub(super) fn note_listed_in(&self, pod: &str) -> Result<()> {
        if self.was_listed_in(pod)? { Ok(()) } else { self.write(LISTED_IN, pod) }
    }

    /// Keeps the data of a removed member, in place of an earlier such copy.
    pub(super) fn set_aside(&self) -> Result<PathBuf> {
        let to = self.root.join(REMOVED);
        remove(&to)?;
        self.rename(&self.data_dir, &to).map(|()| to)
    }

    /// The lock of a founding command, which lasts as long as the file is open. `None` if another process has it.
    pub(super) fn try_lock(&self) -> Result<Option<File>> {
        let path = self.root.join("LOCK");
        let file = File::options().create(true).append(true).open(&path);
        let file = file.with_context(|| format!("cannot create {}", path.display()))?;
        match file.try_lock() {
            Err(fs::TryLockError::WouldBlock) => Ok(None),
            locked => locked.map(|()| Some(file)).with_context(|| format!("cannot lock {}", path.display())),
        }
    }

    /// Creates the directory for a founding command's files, and returns it and the data directory to create. Needs the lock.
    pub(super) fn begin_founding(&self) -> Result<(PathBuf, PathBuf)> {
        ensure!(!may_exist(&self.root.join(FOUNDED)), "a cluster has just been founded in this pod");
        let directory = self.root.join(FOUNDING);
        remove(&directory)?;
        fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        Ok((directory.clone(), directory.join("store")))
    }

    /// The point from which the new cluster exists.
    pub(super) fn commit_founding(&self, data_dir: &Path) -> Result<()> {
        self.rename(data_dir, &self.root.join(FOUNDED))
    }

    /// Discards an unfinished founding, and moves a finished one into place. Needs the lock, and a stopped member.
    pub(super) fn finish_founding(&self) -> Result<()> {
        remove(&self.root.join(FOUNDING))?;
        let founded = self.root.join(FOUNDED);
        if !may_exist(&founded) {
            return Ok(());
        }
        if may_exist(&self.data_dir) {
            let old = self.root.join(format!("replaced-{}", jiff::Timestamp::now().as_millisecond()));
            self.rename(&self.data_dir, &old)?;
            tracing::info!(path = %old.display(), "moved the previous data aside");
        }
        self.rename(&founded, &self.data_dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let renamed = fs::rename(from, to).and_then(|()| File::open(&self.root)?.sync_all());
        renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
    }

    fn read(&self, name: &str) -> Result<Option<String>> {
        match fs::read_to_string(self.root.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some).with_context(|| format!("cannot read {}", self.root.join(name).display())),
        }
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.root.join(name);
        fairlead_files::replace(
            &path,
            &path.with_added_extension("part"),
            text.as_bytes(),
            DEFAULT_MODE,
            Durability::Synced,
        )
        .with_context(|| format!("cannot write {}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(data_dir: &Path, text: &str) {
        fs::create_dir_all(data_dir.join("member")).unwrap();
        fs::write(data_dir.join("member/IDENTITY"), text).unwrap();
    }

    #[test]
    fn an_interrupted_founding_leaves_the_old_data_or_the_new() {
        for steps in 0..3 {
            let root = tempfile::tempdir().unwrap();
            let volume = Volume::of(&root.path().join("store")).unwrap();
            fill(&volume.data_dir, "old");
            let (_, new) = volume.begin_founding().unwrap();
            fill(&new, "new");
            if steps > 0 {
                volume.commit_founding(&new).unwrap();
            }
            if steps > 1 {
                fs::rename(&volume.data_dir, root.path().join("replaced-1")).unwrap();
            }
            assert!(!volume.is_empty());
            volume.finish_founding().unwrap();
            let found = fs::read_to_string(volume.data_dir.join("member/IDENTITY")).unwrap();
            assert_eq!((found.as_str(), volume.is_founding()), (if steps == 0 { "old" } else { "new" }, false));
        }
    }

    #[test]
    fn data_of_a_member_at_another_url_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let volume = Volume::of(&root.path().join("store")).unwrap();
        ["http://a", "http://b"].iter().for_each(|url| volume.claim(url).unwrap());
        fill(&volume.data_dir, "");
        assert!(volume.claim("http://a").unwrap_err().to_string().contains("member at http://b"));
        volume.claim("http://b").unwrap();
    }
}
