//! Replaces all files of a volume at once.
//!
//! The files are in a hidden directory that the link `..data` names, and each top-level name is a link through `..data`.
//! Programs that reload their configuration watch for the rename of that link.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _, chown, fchown, symlink};
use std::path::{Component, Path, PathBuf};

use fairlead_api::time::Precision;

const DATA: &str = "..data";

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) data: Vec<u8>,
    pub(crate) mode: u32,
    pub(crate) owner: Option<u32>,
}

/// Files by relative path.
pub(crate) type Files = BTreeMap<String, File>;

fn checked(path: &str) -> io::Result<PathBuf> {
    let clean: PathBuf = Path::new(path).components().filter(|each| *each != Component::CurDir).collect();
    let is_plain = clean.components().all(|each| matches!(each, Component::Normal(_)));
    if is_plain && clean.to_str().is_some_and(|text| !text.is_empty() && !text.starts_with("..")) {
        Ok(clean)
    } else {
        Err(io::Error::other(format!(
            "invalid path {path:?}: must be relative and must not contain or start with '..'"
        )))
    }
}

fn mode_of(file: &File, group: Option<u32>) -> u32 {
    (file.mode & 0o777) | if group.is_some() { 0o440 } else { 0 }
}

fn count_files(directory: &Path) -> io::Result<usize> {
    fs::read_dir(directory)?.try_fold(0, |count, entry| {
        let entry = entry?;
        Ok(count + if entry.file_type()?.is_dir() { count_files(&entry.path())? } else { 1 })
    })
}

fn is_current(data: &Path, files: &[(PathBuf, &File)]) -> bool {
    count_files(data).is_ok_and(|count| count == files.len())
        && files.iter().all(|(path, file)| fs::read(data.join(path)).is_ok_and(|found| found == file.data))
}

fn fill(version: &Path, files: &[(PathBuf, &File)], group: Option<u32>) -> io::Result<()> {
    let parents = files.iter().flat_map(|(path, _)| path.ancestors().skip(1));
    for directory in parents.chain([Path::new("")]).collect::<BTreeSet<_>>() {
        let directory = version.join(directory);
        fs::create_dir(&directory)?;
        chown(&directory, None, group)?;
        fs::set_permissions(&directory, Permissions::from_mode(if group.is_some() { 0o2755 } else { 0o755 }))?;
    }
    for (path, file) in files {
        let mut handle = fs::File::options().write(true).create_new(true).mode(0o600).open(version.join(path))?;
        handle.write_all(&file.data)?;
        fchown(&handle, file.owner, group)?;
        handle.set_permissions(Permissions::from_mode(mode_of(file, group)))?;
    }
    Ok(())
}

/// Writes a new version and points `..data` at it. A failure leaves the old one in place.
fn publish(directory: &Path, files: &[(PathBuf, &File)], group: Option<u32>) -> io::Result<()> {
    let now = fairlead_client::clock::now();
    let stamp = now.format(Precision::Seconds).replace(['-', 'T', ':'], "_").replace('Z', "");
    let name = format!("..{stamp}.{:09}", now.nanos);
    let link = directory.join("..data_tmp");
    // An earlier process may have died between creating and renaming it.
    let _ = fs::remove_file(&link);
    let published = fill(&directory.join(&name), files, group)
        .and_then(|()| symlink(&name, &link))
        .and_then(|()| fs::rename(&link, directory.join(DATA)));
    if published.is_err() {
        let _ = fs::remove_dir_all(directory.join(&name));
    }
    published
}

/// Makes `directory` hold exactly `files`. Nothing is rewritten if it already does.
pub(crate) fn write(directory: &Path, files: &Files, group: Option<u32>) -> io::Result<()> {
    let files = files.iter().map(|(path, file)| Ok((checked(path)?, file))).collect::<io::Result<Vec<_>>>()?;
    if !is_current(&directory.join(DATA), &files) {
        publish(directory, &files, group)?;
    }
    let current = fs::read_link(directory.join(DATA))?;
    let mut missing: BTreeSet<OsString> =
        files.iter().filter_map(|(path, _)| path.iter().next()).map(Into::into).collect();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == DATA || name == current.as_os_str() || missing.remove(&name) {
            continue;
        }
        // Anything else is the mount point of a volume nested in this one.
        if entry.file_type()?.is_symlink() {
            fs::remove_file(entry.path())?;
        } else if name.as_encoded_bytes().starts_with(b"..") {
            fs::remove_dir_all(entry.path())?;
        }
    }
    missing.iter().try_for_each(|name| symlink(Path::new(DATA).join(name), directory.join(name)))
}
