//! Reads a container's log file, and follows it across rotations until the container exits.
//!
//! It reads only as fast as the client does. Like the kubelet, it starts in the current file. A client that falls behind gets
//! the files that were rotated since, and a report in the log if some may be gone.

use std::io::{self, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_cri::{Error, Runtime, log_gap, v1};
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
    /// The last rotated file that is not after those.
    passed: Option<PathBuf>,
    /// Files between `file` and `successor` may have been deleted.
    has_gap: bool,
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

/// The rotated files of a log in their order, each with its inode number.
async fn rotated(path: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let path = path.to_owned();
    let list = move || {
        let entries = path.parent().and_then(|directory| std::fs::read_dir(directory).ok()).into_iter().flatten();
        let found = entries.flatten().filter(|entry| entry.path().with_extension("") == path);
        let mut all: Vec<_> = found.filter_map(|entry| Some((entry.path(), entry.metadata().ok()?.ino()))).collect();
        all.sort();
        all
    };
    fairlead_task::spawn_blocking(list).await.map_err(io::Error::other)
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
        let passed = rotated(&path).await?.pop().map(|(last, _)| last);
        let mut file = open(&path).await?;
        if let (Some(file), Some(lines)) = (&mut file, tail_lines) {
            seek_to_tail(file, lines).await?;
        }
        Ok(Reader { path, file, successor: None, passed, has_gap: false, decoder, following, has_exited: false })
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
            if self.successor.is_none() && std::mem::take(&mut self.has_gap) {
                let cause = "log files were rotated away while this client was behind";
                return Ok(Some(self.decoder.feed(log_gap(&jiff::Timestamp::now().to_string(), cause).as_bytes())));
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

    /// The file that follows the one being read, if that is no longer at the log's path.
    async fn replacement(&mut self) -> io::Result<Option<File>> {
        let Ok(at_path) = tokio::fs::metadata(&self.path).await else { return Ok(None) };
        let own = match &self.file {
            Some(file) => Some(file.metadata().await?),
            None => None,
        };
        if own.as_ref().is_some_and(|own| own.ino() == at_path.ino()) {
            return Ok(None);
        }
        // In this order, a rotation in between shows a file twice instead of hiding it.
        let (current, all) = (open(&self.path).await?, rotated(&self.path).await?);
        let renamed = all.iter().find(|(_, inode)| own.as_ref().is_some_and(|own| own.ino() == *inode));
        self.passed = self.passed.take().max(renamed.map(|(path, _)| path.clone()));
        let Some((next, _)) = all.iter().find(|(path, _)| Some(path) > self.passed.as_ref()) else {
            return Ok(current);
        };
        // The oldest files are deleted first.
        self.has_gap |= own.is_some() && renamed.is_none();
        self.passed = Some(next.clone());
        open(next).await
    }
}
