//! Events in a file, one a line, that is put aside when it is large and thrown away when it is old.
//!
//! ```text
//! audit.log ─▶ audit-2026-07-01T10-00-00.000.log[.gz]
//! ```
//! Lines are written at once: an event that is written survives the process, though not the machine.
//! Source: apiserver `plugin/pkg/audit/log/backend.go`, lumberjack v2 for the names of old files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use fairlead_api::time::{Instant, Precision};
use fairlead_sync::Mutex;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::{Line, Send, Sink};

/// Where and how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// The file; `-` is standard output.
    pub path: PathBuf,
    /// Size at which the file is put aside; 0 is never.
    pub bytes_max: u64,
    /// Old files that are kept; 0 is all.
    pub backups_max: usize,
    /// How long old files are kept; zero is forever.
    pub age_max: Duration,
    /// Whether old files are compressed.
    pub compresses: bool,
    /// Whether a request is refused when its event cannot be written.
    pub is_strict: bool,
}

#[derive(Debug)]
enum Out {
    Stdout,
    File { file: File, bytes: u64 },
}

/// See above.
#[derive(Debug)]
pub struct Log {
    options: Options,
    out: Mutex<Out>,
}

impl Log {
    /// Opens the file, and makes it and its folder where they are missing.
    ///
    /// # Errors
    /// When that cannot be done.
    pub fn open(options: Options) -> io::Result<Log> {
        let out = match options.path.to_str() {
            Some("-") => Out::Stdout,
            _ => {
                if let Some(folder) = options.path.parent() {
                    fs::create_dir_all(folder)?;
                }
                open(&options.path)?
            }
        };
        Ok(Log { options, out: Mutex::new(out) })
    }

    fn write(&self, line: &str) -> io::Result<()> {
        let mut out = self.out.lock();
        let line = format!("{line}\n");
        if let Out::File { bytes, .. } = &*out
            && self.options.bytes_max > 0
            && *bytes > 0
            && bytes + line.len() as u64 > self.options.bytes_max
        {
            *out = self.rotate()?;
        }
        match &mut *out {
            Out::Stdout => io::stdout().lock().write_all(line.as_bytes()),
            Out::File { file, bytes } => {
                file.write_all(line.as_bytes())?;
                *bytes += line.len() as u64;
                Ok(())
            }
        }
    }

    fn rotate(&self) -> io::Result<Out> {
        let path = &self.options.path;
        let aside = aside(path, SystemTime::now());
        fs::rename(path, &aside)?;
        let out = open(path)?;
        let tidied = if self.options.compresses { compress(&aside) } else { Ok(()) }.and_then(|()| self.throw_away());
        if let Err(error) = tidied {
            tracing::warn!(path = %path.display(), error = %error, "failed to compress or delete rotated audit logs");
        }
        Ok(out)
    }

    fn throw_away(&self) -> io::Result<()> {
        let Options { path, backups_max, age_max, .. } = &self.options;
        let mut old = backups(path)?;
        // Their names sort by time.
        old.sort_unstable_by(|a, b| b.cmp(a));
        for (place, file) in old.iter().enumerate() {
            let is_too_many = *backups_max > 0 && place >= *backups_max;
            let is_too_old =
                !age_max.is_zero() && fs::metadata(file)?.modified()?.elapsed().is_ok_and(|age| age > *age_max);
            if is_too_many || is_too_old {
                fs::remove_file(file)?;
            }
        }
        Ok(())
    }
}

fn open(path: &Path) -> io::Result<Out> {
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    let bytes = file.metadata()?.len();
    Ok(Out::File { file, bytes })
}

/// The file's name without its extension, and the extension.
fn halves(path: &Path) -> (String, String) {
    let text = |part: Option<&std::ffi::OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
    (
        text(path.file_stem()),
        path.extension().map(|extension| format!(".{}", extension.to_string_lossy())).unwrap_or_default(),
    )
}

fn aside(path: &Path, now: SystemTime) -> PathBuf {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let instant = Instant { seconds: i64::try_from(since.as_secs()).unwrap_or(i64::MAX), nanos: 0 };
    let date = instant.format(Precision::Seconds).replace(':', "-");
    let (stem, extension) = halves(path);
    path.with_file_name(format!("{stem}-{}.{:03}{extension}", date.trim_end_matches('Z'), since.subsec_millis()))
}

fn backups(path: &Path) -> io::Result<Vec<PathBuf>> {
    let (stem, extension) = halves(path);
    let is_one = |name: &str| {
        let date = name.strip_suffix(".gz").unwrap_or(name).strip_prefix(&format!("{stem}-"));
        date.and_then(|date| date.strip_suffix(&extension))
            .is_some_and(|date| date.len() == "2026-07-01T10-00-00.000".len())
    };
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let files = fs::read_dir(folder)?.filter_map(Result::ok).map(|entry| entry.path());
    Ok(files.filter(|file| file.file_name().and_then(|name| name.to_str()).is_some_and(is_one)).collect())
}

fn compress(path: &Path) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    let target = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&name)?;
    let mut encoder = GzEncoder::new(target, Compression::default());
    io::copy(&mut File::open(path)?, &mut encoder)?;
    encoder.finish()?;
    fs::remove_file(path)
}

impl Sink for Log {
    fn name(&self) -> &'static str {
        "log"
    }

    fn take(&self, line: &Line) -> Result<(), String> {
        self.write(line).map_err(|error| format!("cannot write {}: {error}", self.options.path.display()))
    }

    fn is_strict(&self) -> bool {
        self.options.is_strict
    }
}

#[async_trait]
impl Send for Log {
    async fn send(&self, lines: Vec<Line>) -> Result<(), String> {
        lines.iter().try_for_each(|line| self.take(line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_file_is_put_aside_and_the_oldest_are_thrown_away() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sub/audit.log");
        let options = Options {
            path: path.clone(),
            bytes_max: 10,
            backups_max: 2,
            age_max: Duration::ZERO,
            compresses: true,
            is_strict: false,
        };
        let log = Log::open(options.clone()).unwrap();
        for line in 0..6 {
            log.take(&format!("line {line}..").into()).unwrap();
            // Names have milliseconds.
            let before = SystemTime::now();
            while aside(&path, SystemTime::now()) == aside(&path, before) {
                std::hint::spin_loop();
            }
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 5..\n");
        let old = backups(&path).unwrap();
        assert_eq!(old.len(), 2);
        assert!(old.iter().all(|file| file.extension().is_some_and(|extension| extension == "gz")));
        drop(log);
        // Opened again, it goes on where it was.
        Log::open(Options { bytes_max: 0, ..options }).unwrap().take(&"more".into()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "line 5..\nmore\n");
    }
}
