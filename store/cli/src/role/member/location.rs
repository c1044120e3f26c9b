//! Finds a member's data under `--data-dir`, which may also be the directory of a `fairlead server`.

use std::io;
use std::path::{Path, PathBuf};

use fairlead_store::base::config::Config;
use fairlead_store::base::shell::directory_flags;
use fairlead_store::offline::recovery::Stopped;
use fairlead_store::offline::restore::Options;
use fairlead_store::state::snapshot_file::Summary;

use crate::etcd_flags::Connection;

/// The file in a data directory that records an unfinished `member repair`.
pub(crate) const JOURNAL: &str = "repair.json";

/// Whether the directory is intact but has no data, as after a start on an empty disk.
pub(crate) fn is_blank(stopped: &Stopped) -> bool {
    stopped.report.problems.is_empty() && stopped.position().is_some_and(|it| !it.has_data())
}

pub(crate) struct Location {
    /// The store's own data directory.
    pub(crate) data_dir: PathBuf,
    pub(crate) wal_dir: Option<PathBuf>,
    /// The directory of the `fairlead server` that runs this member.
    pub(crate) server: Option<PathBuf>,
}

impl Location {
    pub(crate) fn new(given: &Path, wal_dir: Option<&Path>) -> Location {
        let is_server = |path: &Path| {
            ["cluster.json", "store.env"].iter().any(|name| path.join(name).exists()) && path.join("pki").is_dir()
        };
        let data_dir = if is_server(given) { given.join("store") } else { given.components().collect() };
        let absolute = std::path::absolute(&data_dir).unwrap_or_default();
        let server = absolute.parent().filter(|parent| absolute.ends_with("store") && is_server(parent));
        Location { data_dir, wal_dir: wal_dir.map(Into::into), server: server.map(Into::into) }
    }

    pub(crate) fn open(&self) -> io::Result<Stopped> {
        let has = |name: &str| self.data_dir.join("member").join(name).exists();
        if (has("wal") || has("snap/db")) && !has("IDENTITY") && !has("state") {
            let message = format!("{} holds a member of etcd, not of Fairlead", self.data_dir.display());
            return Err(io::Error::new(io::ErrorKind::Unsupported, message));
        }
        Stopped::open(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Restores `file` in place of the member, and says where its files went.
    pub(crate) fn replace(
        &self,
        stopped: Stopped,
        file: &Path,
        config: &Config,
        options: Options,
    ) -> io::Result<Summary> {
        let (summary, moved) = stopped.replace(file, config, options)?;
        if moved.is_empty() {
            let directory = self.data_dir.display();
            eprintln!("warning: {directory} had no member to replace; unless its disk was lost, check --data-dir");
        }
        moved.iter().for_each(|path| eprintln!("moved the old files to {}", path.display()));
        // A repair in the old cluster cannot be continued.
        let journal = self.data_dir.join(JOURNAL);
        if journal.exists() {
            std::fs::remove_file(journal)?;
        }
        Ok(summary)
    }

    /// The flags that name this location in a command.
    pub(crate) fn flags(&self) -> String {
        directory_flags(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Uses a server's certificates where `connection` has none.
    pub(crate) fn add_certificates(&self, connection: &mut Connection) {
        if let Some(pki) = self.server.as_ref().map(|server| server.join("pki")) {
            connection.ca.get_or_insert(pki.join("store-ca.crt"));
            connection.pair.get_or_insert((pki.join("store-client.crt"), pki.join("store-client.key")));
        }
    }
}
