//! Finds a member's data under `--data-dir`, which may also be the directory of a `fairlead server`.

use std::io;
use std::path::{Path, PathBuf};

use fairlead_store::recovery::{Stopped, directory_flags};

use crate::etcd_flags::Connection;

/// The file in a data directory that records an unfinished `member repair`.
pub(crate) const JOURNAL: &str = "repair.json";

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
