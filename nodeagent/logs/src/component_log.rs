//! Writes the log file of a component, or of Events, for an archive to collect.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::files;

/// A larger file replaces the one rotated file.
const FILE_BYTES_MAX: u64 = 5 << 20;
const QUEUE_LINES_MAX: usize = 1024;

/// The file `NAME.log`, in the runtime's record format.
#[derive(Debug)]
pub struct ComponentLog {
    path: PathBuf,
    is_failing: bool,
}

impl ComponentLog {
    /// Returns a function that appends a line and never waits, so that a slow disk stalls no component. Lines beyond its queue are
    /// left out, and their number is written. The writing thread ends when the function is dropped.
    ///
    /// # Errors
    /// If the thread cannot start.
    pub fn start(directory: &Path, name: &str) -> io::Result<impl Fn(&str) + Send + use<>> {
        let (queue, lines) = std::sync::mpsc::sync_channel::<String>(QUEUE_LINES_MAX);
        let (mut log, lost) = (ComponentLog::new(directory, name), Arc::new(AtomicU64::new(0)));
        let overflow = Arc::clone(&lost);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            for line in lines {
                let count = lost.load(Relaxed);
                if count > 0 && log.write(&format!("{count} lines are missing here: the disk was slow or full")) {
                    lost.fetch_sub(count, Relaxed);
                }
                lost.fetch_add((!log.write(&line)).into(), Relaxed);
            }
        })?;
        Ok(move |line: &str| {
            overflow.fetch_add(queue.try_send(line.to_owned()).is_err().into(), Relaxed);
        })
    }

    /// The directory and the file are created by the first write.
    pub(crate) fn new(directory: &Path, name: &str) -> ComponentLog {
        ComponentLog { path: directory.join(format!("{name}.log")), is_failing: false }
    }

    /// Appends a line, and returns whether that worked. The first of a series of failures is logged.
    pub(crate) fn write(&mut self, line: &str) -> bool {
        let result = self.append(line);
        if let (false, Err(error)) = (std::mem::replace(&mut self.is_failing, result.is_err()), result) {
            tracing::warn!(path = %self.path.display(), %error, "cannot write a component's log");
        }
        !self.is_failing
    }

    fn append(&self, line: &str) -> io::Result<()> {
        match files::if_present(fs::metadata(&self.path))? {
            Some(metadata) if metadata.len() < FILE_BYTES_MAX => {}
            Some(_) => fs::rename(&self.path, self.path.with_extension("log.1"))?,
            None => files::create_parent(&self.path)?,
        }
        let mut file = File::options().create(true).read(true).append(true).open(&self.path)?;
        let mut last = *b"\n";
        if let Some(offset) = file.metadata()?.len().checked_sub(1) {
            file.read_exact_at(&mut last, offset)?;
        }
        // A full disk can leave part of a record, which must not be joined with this one.
        let separator = if last[0] == b'\n' { "" } else { "\n" };
        let record = format!("{separator}{:.9} stderr F {line}\n", jiff::Timestamp::now());
        file.write_all(record.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partly_written_record_does_not_damage_the_next() {
        let directory = tempfile::tempdir().unwrap();
        let mut log = ComponentLog::new(directory.path(), "events");
        fs::write(&log.path, "2026-01-01T00:00:00Z stderr F fi").unwrap();
        assert!(log.write("first") && log.write("second"));
        let content = fs::read_to_string(&log.path).unwrap();
        let texts: Vec<&str> = content.lines().map(|record| record.split_once(" F ").unwrap().1).collect();
        assert_eq!(texts, ["fi", "first", "second"]);
    }
}
