//! Tells a data directory from a copy of it, which may be old.
//!
//! The file `member/BIRTH` holds its own birth time, which no copy of a file keeps. A member replaces it every few seconds, so an
//! older copy also shows when it is written over the original. A copy of the whole device does not show.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

pub(crate) fn path(member: &Path) -> PathBuf {
    member.join("BIRTH")
}

/// In nanoseconds since 1970, as text. Empty on a file system without birth times.
fn birth_time(file: &File) -> io::Result<String> {
    let since = file.metadata()?.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(since.filter(|since| !since.is_zero()).map(|since| since.as_nanos().to_string()).unwrap_or_default())
}

/// Without the file, or where the file system that it was written on had no birth times, nothing shows a copy.
pub(crate) fn is_copy(member: &Path) -> io::Result<bool> {
    let mut file = match File::open(path(member)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        opened => opened?,
    };
    let mut recorded = Vec::new();
    file.read_to_end(&mut recorded)?;
    let actual = birth_time(&file)?;
    Ok(!recorded.is_empty() && !actual.is_empty() && recorded != actual.as_bytes())
}

/// Makes this directory the original.
pub(crate) fn record(member: &Path) -> io::Result<()> {
    let part = path(member).with_extension("part");
    let mut file = File::create(&part)?;
    file.write_all(birth_time(&file)?.as_bytes())?;
    file.sync_all()?;
    fs::rename(part, path(member))
}
