//! The lines that the suite reads from the file `CHAOS_REPORT`.

use std::fs::File;
use std::io::{self, Write as _};

use fairlead_etcd_client::mvccpb::KeyValue;
use sha2::{Digest as _, Sha256};

pub(crate) struct Report(File);

impl Report {
    pub(crate) fn open(path: &str) -> Result<Report, String> {
        let file = File::options().create(true).append(true).open(path);
        file.map(Report).map_err(|error| format!("cannot open {path}: {error}"))
    }

    /// After each successful act as the leader.
    pub(crate) fn act(&self, election: &str, token: i64) -> io::Result<()> {
        self.append(&format!("act {election} {token}\n"))
    }

    /// The content of the cache, in the order of the keys.
    pub(crate) fn cache<'a>(&self, revision: i64, keys: impl Iterator<Item = &'a KeyValue>) -> io::Result<()> {
        let mut digest = Sha256::new();
        for kv in keys {
            digest.update([&kv.key[..], b"\n", &kv.value[..], b"\n"].concat());
        }
        self.append(&format!("cache {revision} {}\n", hex::encode(digest.finalize())))
    }

    /// In one write, so that a kill leaves no partial line.
    fn append(&self, line: &str) -> io::Result<()> {
        (&self.0).write_all(line.as_bytes())
    }
}
