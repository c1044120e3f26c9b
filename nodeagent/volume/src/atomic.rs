//! Replaces all files of a volume at once.
//!
//! The files are in a hidden directory that the link `..data` names, and each top-level name is a link through `..data`.
//! Programs that reload their configuration watch for the rename of that link.
//!
//! The kernel detaches a mount whose mount point is deleted, so no mount point may be inside a version. The links on the way to
//! one are replaced by real directories, which hold a link for each of their entries. Other containers of the pod still see those.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown, fchown, symlink};
use std::path::{Component, Path, PathBuf};

use fairlead_api::time::Precision;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use crate::mounts;

const DATA: &str = "..data";
/// Where a mount point is prepared.
const STAGED: &str = "..mount_tmp";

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
    link_entries(directory, Path::new(""), directory)?;
    remove_old_versions(directory)
}

fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

fn is_hidden(path: &Path) -> bool {
    path.iter().any(|name| name.as_encoded_bytes().starts_with(b".."))
}

/// Makes the real directory `visible` show the directory `relative` of the current version.
fn link_entries(volume: &Path, relative: &Path, visible: &Path) -> io::Result<()> {
    let entries = if_present(fs::read_dir(volume.join(DATA).join(relative)))?.into_iter().flatten();
    let mut missing = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<BTreeSet<_>>>()?;
    for entry in fs::read_dir(visible)? {
        let entry = entry?;
        let (path, kind) = (relative.join(entry.file_name()), entry.file_type()?);
        if relative.as_os_str().is_empty() && is_hidden(&path) {
            continue;
        }
        let is_wanted = missing.remove(&entry.file_name());
        // With `Bidirectional` propagation, the nested volume appears here.
        if !kind.is_symlink() && mounts::is_mount_point(visible, &entry.file_name())? {
            continue;
        }
        if kind.is_dir() {
            link_entries(volume, &path, &entry.path())?;
        } else if kind.is_file() {
            copy_in_place(&volume.join(DATA).join(path), &entry.path())?;
        } else if !is_wanted {
            fs::remove_file(entry.path())?;
        }
    }
    let data = relative.iter().map(|_| "..").chain([DATA]).collect::<PathBuf>().join(relative);
    missing.iter().try_for_each(|name| symlink(data.join(name), visible.join(name)))
}

/// Gives a file that is a mount point the content of `source`, or none. It cannot be replaced by a rename.
fn copy_in_place(source: &Path, point: &Path) -> io::Result<()> {
    let metadata = if_present(fs::metadata(source))?.filter(fs::Metadata::is_file);
    let data = if metadata.is_some() { fs::read(source)? } else { Vec::new() };
    if let Some(metadata) = metadata {
        copy_access(&metadata, point)?;
    }
    if fs::read(point)? != data {
        let mut file = fs::File::options().write(true).open(point)?;
        file.write_all(&data)?;
        file.set_len(data.len() as u64)?;
    }
    Ok(())
}

fn copy_access(source: &fs::Metadata, path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    if (found.uid(), found.gid(), found.mode()) == (source.uid(), source.gid(), source.mode()) {
        return Ok(());
    }
    chown(path, Some(source.uid()), Some(source.gid()))?;
    fs::set_permissions(path, source.permissions())
}

/// A version stays while one of its directories is mounted as a `subPath`. A mounted file outlives its deletion by itself.
fn remove_old_versions(volume: &Path) -> io::Result<()> {
    let current = fs::read_link(volume.join(DATA))?;
    for entry in fs::read_dir(volume)? {
        let entry = entry?;
        let name = entry.file_name();
        if !is_hidden(name.as_ref()) || name == DATA || name == current.as_os_str() {
            continue;
        }
        let is_bound = |mount: &mounts::Mount| {
            let inside: PathBuf = mount.root.iter().skip_while(|each| *each != name).collect();
            !inside.as_os_str().is_empty() && volume.join(inside).is_dir()
        };
        if !entry.file_type()?.is_dir() {
            fs::remove_file(entry.path())?;
        } else if !mounts::table()?.iter().any(is_bound) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    Ok(())
}

/// Replaces the link at `relative` by a real file or directory with the same content, without a moment in which it is missing.
fn replace_link(volume: &Path, relative: &Path) -> io::Result<()> {
    let (staged, source) = (volume.join(STAGED), volume.join(DATA).join(relative));
    let metadata = fs::metadata(&source)?;
    mounts::remove_tree(&staged)?;
    if metadata.is_dir() {
        fs::create_dir(&staged)?;
        copy_access(&metadata, &staged)?;
        link_entries(volume, relative, &staged)?;
    } else {
        fs::File::create_new(&staged)?;
        copy_in_place(&source, &staged)?;
    }
    renameat_with(CWD, &staged, CWD, volume.join(relative), RenameFlags::EXCHANGE)?;
    fs::remove_file(staged)
}

/// Creates a mount point that outlasts updates. If the volume has an entry of the other type there, the runtime reports that.
pub(crate) fn add_mount_point(volume: &Path, relative: &Path, is_directory: bool) -> io::Result<()> {
    if is_hidden(relative) {
        return Ok(());
    }
    let mut prefix = PathBuf::new();
    for name in relative {
        prefix.push(name);
        let path = volume.join(&prefix);
        match if_present(fs::symlink_metadata(&path))? {
            Some(found) if found.is_symlink() => replace_link(volume, &prefix)?,
            Some(_) => {}
            None if is_directory || prefix != relative => fs::create_dir(&path)?,
            None => drop(fs::File::create_new(&path)?),
        }
        if !path.is_dir() {
            break;
        }
    }
    Ok(())
}

/// The path to mount for a `subPath`: the current version's, since the links in a mount point's parent would lead out of the mount.
pub(crate) fn resolve(volume: &Path, sub_path: &Path) -> PathBuf {
    let in_version = Path::new(DATA).join(sub_path);
    let is_whole = sub_path.components().all(|each| each == Component::CurDir);
    if !is_whole && volume.join(&in_version).exists() { in_version } else { sub_path.to_owned() }
}
