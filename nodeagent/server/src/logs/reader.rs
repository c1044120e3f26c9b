//! Reads a container's log file, and follows it across rotations until the container exits.
//!
//! It reads only as fast as the client does. Like the kubelet, it starts in the current file and does not read rotated ones.

use std::io::{self, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Error, Runtime, v1};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};
use tokio::time::{Instant, sleep};

use super::format::Decoder;

const BLOCK: usize = 64 * 1024;
const POLL_PERIOD: Duration = Duration::from_millis(100);
const STATUS_PERIOD: Duration = Duration::from_secs(1);

/// A container whose log is followed.
pub(super) struct Following {
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) id: String,
    pub(super) checked_at: Instant,
}

impl Following {
    /// A runtime that cannot be reached does not end the log, since its containers keep running.
    async fn has_exited(&mut self) -> bool {
        if self.checked_at.elapsed() < STATUS_PERIOD {
            return false;
        }
        self.checked_at = Instant::now();
        match self.runtime.container_status(&self.id).await {
            Ok(status) => status.state() != v1::ContainerState::ContainerRunning,
            Err(error) => matches!(error, Error::NotFound(_)),
        }
    }
}

pub(super) struct Reader {
    path: PathBuf,
    /// `None` while there is no file, which reads as empty.
    file: Option<File>,
    /// The file that has replaced it, to be read after what remains.
    successor: Option<File>,
    decoder: Decoder,
    following: Option<Following>,
    has_exited: bool,
}

async fn open(path: &Path) -> io::Result<Option<File>> {
    match File::open(path).await {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        file => file.map(Some),
    }
}

/// Moves to the start of the last `lines` complete records.
async fn seek_to_tail(file: &mut File, mut lines: u64) -> io::Result<()> {
    let (mut end, mut block) = (file.metadata().await?.len(), vec![0; BLOCK]);
    while end > 0 {
        let start = end.saturating_sub(BLOCK as u64);
        let block = &mut block[..(end - start) as usize];
        file.seek(SeekFrom::Start(start)).await?;
        file.read_exact(block).await?;
        for index in (0..block.len()).rev().filter(|&index| block[index] == b'\n') {
            if lines == 0 {
                end = start + index as u64 + 1;
                return file.seek(SeekFrom::Start(end)).await.map(drop);
            }
            lines -= 1;
        }
        end = start;
    }
    file.rewind().await.map(drop)
}

impl Reader {
    pub(super) async fn open(
        path: PathBuf,
        tail_lines: Option<u64>,
        decoder: Decoder,
        following: Option<Following>,
    ) -> io::Result<Reader> {
        let mut file = open(&path).await?;
        if let (Some(file), Some(lines)) = (&mut file, tail_lines) {
            seek_to_tail(file, lines).await?;
        }
        Ok(Reader { path, file, successor: None, decoder, following, has_exited: false })
    }

    /// The next output; `None` at the end.
    pub(super) async fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut block = vec![0; BLOCK];
        while !self.decoder.is_done() {
            let length = match &mut self.file {
                Some(file) => file.read(&mut block).await?,
                None => 0,
            };
            let output = self.decoder.feed(&block[..length]);
            if !output.is_empty() {
                return Ok(Some(output));
            }
            if length == 0 && !self.wait_for_more().await? {
                break;
            }
        }
        Ok(None)
    }

    /// At the end of the file. After a rotation or the exit is seen, the file is read once more for writes that were in flight.
    async fn wait_for_more(&mut self) -> io::Result<bool> {
        if let Some(successor) = self.successor.take() {
            self.file = Some(successor);
            self.decoder.next_file();
            return Ok(true);
        }
        if self.following.is_none() {
            return Ok(false);
        }
        self.successor = self.replacement().await?;
        if self.successor.is_none() {
            match &mut self.following {
                Some(following) if !self.has_exited => self.has_exited = following.has_exited().await,
                _ => return Ok(false),
            }
        }
        sleep(POLL_PERIOD).await;
        Ok(true)
    }

    /// The file at the log's path, if it is not the one being read.
    async fn replacement(&mut self) -> io::Result<Option<File>> {
        let Ok(current) = tokio::fs::metadata(&self.path).await else { return Ok(None) };
        if let Some(file) = &self.file
            && file.metadata().await?.ino() == current.ino()
        {
            return Ok(None);
        }
        open(&self.path).await
    }
}
