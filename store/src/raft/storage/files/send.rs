//! The sender's side: a checkpoint, and the pieces of it that the receiver lacks.

use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::path::PathBuf;

use fairlead_proto::peer::{FilePiece, HeldFile, OfferedFile};
use tempfile::TempDir;

use super::{PIECE_BYTES, checksum, is_needed};
use crate::raft::storage::state_dir::StateDir;
use crate::storage::engine::Family;
use crate::storage::meta;

/// Hard links to the state's files. Dropping it removes them, which blocks.
pub(crate) struct Checkpoint {
    directory: PathBuf,
    files: Vec<OfferedFile>,
    _parent: TempDir,
}

impl Checkpoint {
    /// Links the files of a state that has applied at least `applied_min` entries.
    ///
    /// The last flush normally covers them, and the log has the rest. Another flush would add table files at each failed attempt.
    pub(crate) fn of(state: &StateDir, applied_min: u64) -> io::Result<Checkpoint> {
        let engine = state.engine();
        let durable = engine.get_durable(Family::Meta, meta::APPLIED).map_err(io::Error::other)?;
        let durable = durable.map(meta::decode_applied).transpose().map_err(io::Error::other)?;
        if durable.is_none_or(|(_, index)| index + 1 < applied_min) {
            engine.flush().map_err(io::Error::other)?;
        }
        let parent = state.outgoing()?;
        let (directory, mut files) = (parent.path().join("files"), Vec::new());
        engine.checkpoint_durable(&directory).map_err(io::Error::other)?;
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if let Some(name) = entry.file_name().into_string().ok().filter(|name| is_needed(name)) {
                files.push(OfferedFile { name, bytes: entry.metadata()?.len() });
            }
        }
        // Old tables go first. They are the most likely to be offered again if this transfer breaks.
        files.sort_by_key(|file| (!file.name.ends_with(".sst"), file.name.len(), file.name.clone()));
        fail::fail_point!("state_files::linked");
        Ok(Checkpoint { directory, files, _parent: parent })
    }

    pub(crate) fn files(&self) -> &[OfferedFile] {
        &self.files
    }

    /// Passes all that is not `held`, which has an entry for each file, to `send`. Returns the bytes that it has left out.
    pub(crate) fn send(self, held: &[HeldFile], send: &mut dyn FnMut(FilePiece) -> io::Result<()>) -> io::Result<u64> {
        let mut skipped = 0;
        for (offered, held) in self.files.iter().zip(held) {
            let path = self.directory.join(&offered.name);
            let mut file = File::open(&path)?;
            if held.bytes > offered.bytes || checksum(&mut file, held.bytes)? != held.crc32c {
                file.rewind()?;
            }
            let mut offset = file.stream_position()?;
            skipped += offset;
            loop {
                let mut data = vec![0; (offered.bytes - offset).min(PIECE_BYTES as u64) as usize];
                file.read_exact(&mut data)?;
                let next = offset + data.len() as u64;
                send(FilePiece { offset, crc32c: crc32c::crc32c(&data), data: data.into() })?;
                fail::fail_point!("state_files::piece_sent");
                offset = next;
                if offset == offered.bytes {
                    break;
                }
            }
            // The database may no longer have this file, and then the link keeps its space.
            fs::remove_file(path)?;
        }
        Ok(skipped)
    }
}
