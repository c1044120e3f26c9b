//! A simulated member's data directory as one set of files: the log is on its disk in memory, and the small files are real.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::Context as _;
use fairlead_store::storage::log::disk::BLOCK_BYTES;
use fairlead_store::storage::log::{Disk as _, MemDisk};

use super::Member;
use crate::operate::hosts::{copy_directory, if_found, list_files, swap_directory, write_file};

const LOG: &str = "member/log";

impl Member {
    pub(crate) fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = list_files(&self.config.data_dir)?;
        files.extend(self.disk.list(&self.log().1)?.iter().map(|name| Path::new(LOG).join(name)));
        files.sort();
        Ok(files)
    }

    pub(crate) fn read(&self, file: &Path) -> io::Result<Option<Vec<u8>>> {
        let path = self.config.data_dir.join(file);
        if_found(if file.starts_with(LOG) { read(&self.disk, &path) } else { fs::read(path) })
    }

    pub(crate) fn write(&self, file: &Path, content: Option<Vec<u8>>) -> io::Result<()> {
        let path = self.config.data_dir.join(file);
        if !file.starts_with(LOG) {
            return write_file(&path, content);
        }
        if_found(self.disk.unlink(&path))?;
        content.map_or(Ok(()), |content| create(&self.disk, &path, &content))?;
        self.disk.sync_dir(&self.log().1)
    }

    pub(crate) fn copy_data(&mut self) -> anyhow::Result<()> {
        let (disk, log) = (MemDisk::new(true), self.log().1);
        for path in self.disk.list(&log)?.iter().map(|name| log.join(name)) {
            create(&disk, &path, &read(&self.disk, &path)?)?;
        }
        disk.sync_dir(&log)?;
        self.copy = Some((disk, self.engines.copy(&self.config.data_dir.with_extension("checkpoint"))?));
        Ok(copy_directory(&self.config.data_dir)?)
    }

    pub(crate) fn swap_data(&mut self) -> anyhow::Result<()> {
        let (disk, engines) = self.copy.as_mut().context("the data directory has no copy")?;
        std::mem::swap(disk, &mut self.disk);
        std::mem::swap(engines, &mut self.engines);
        Ok(swap_directory(&self.config.data_dir)?)
    }
}

fn read(disk: &MemDisk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    Ok(file.read_at(0, file.size()? as usize)?.to_vec())
}

/// Creates a file with durable content. The disk takes only whole blocks, from aligned memory.
fn create(disk: &MemDisk, path: &Path, content: &[u8]) -> io::Result<()> {
    let length = content.len().next_multiple_of(BLOCK_BYTES);
    let mut memory = vec![0; length + BLOCK_BYTES];
    let start = memory.as_ptr().align_offset(BLOCK_BYTES);
    memory[start..start + content.len()].copy_from_slice(content);
    disk.create(path, length as u64)?.write_at(&memory[start..start + length], 0)?;
    disk.cut(path, content.len() as u64);
    Ok(())
}
