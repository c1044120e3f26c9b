//! A running member's state as a backup.

use std::fs::File;
use std::io;
use std::sync::Arc;

use crate::offline::migration;
use crate::raft::Exporter;
use crate::rpc::{Snapshots, StreamBackup};
use crate::state::snapshot_file;
use crate::storage::engine;

impl Snapshots for Exporter {
    fn create(&self) -> io::Result<File> {
        self.write_file(&*self.state.engine().snapshot())
    }

    fn begin(self: Arc<Self>) -> Box<dyn FnOnce() -> io::Result<File> + Send> {
        match self.state.engine().shared_snapshot() {
            Some(snapshot) => Box::new(move || self.write_file(&*snapshot)),
            None => Box::new(move || self.create()),
        }
    }

    /// etcd's form: a bbolt database and its SHA-256.
    fn begin_backup(self: Arc<Self>, into: Option<File>) -> Box<dyn FnOnce() -> io::Result<File> + Send> {
        let shared = self.state.engine().shared_snapshot();
        Box::new(move || {
            let mut file = into.map_or_else(|| tempfile::tempfile_in(&self.folder), Ok)?;
            match shared {
                Some(snapshot) => migration::export(&*snapshot, &mut file)?,
                None => migration::export(&*self.state.engine().snapshot(), &mut file)?,
            }
            Ok(file)
        })
    }

    fn begin_stream(self: Arc<Self>) -> StreamBackup {
        let shared = self.state.engine().shared_snapshot();
        Box::new(move |announce, out| {
            let mut stream = |state: &dyn engine::Snapshot| {
                let export = migration::StreamedExport::of(state)?;
                announce(export.bytes());
                export.write(out)
            };
            match shared {
                Some(snapshot) => stream(&*snapshot),
                None => stream(&*self.state.engine().snapshot()),
            }
        })
    }

    fn begin_compressed_stream(self: Arc<Self>) -> StreamBackup {
        let shared = self.state.engine().shared_snapshot();
        Box::new(move |announce, out| {
            announce(0);
            let mut out = snapshot_file::encoder(out)?;
            match shared {
                Some(snapshot) => self.write(&*snapshot, &mut out)?,
                None => self.export(&mut out)?,
            }
            out.finish().map(drop)
        })
    }
}
