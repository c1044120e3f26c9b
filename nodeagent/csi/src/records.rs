//! The files that say which volumes a driver may have staged or published.
//!
//! A record is `vol_data.json` beside the path that the driver mounts. Nothing here deletes recursively: what a driver leaves at
//! that path may be a volume's data.
//!
//! Beside each record is a marker, an empty file that is named after the volume. It tells which volume an unreadable record is for.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use fairlead_files::{DEFAULT_MODE, Durability};

use crate::sha256;

const FILE: &str = "vol_data.json";
const MARKER_PREFIX: &str = "vol_id.";
const IN_POD: &str = "volumes/kubernetes.io~csi";
const IN_ROOT: &str = "plugins/kubernetes.io/csi";
const NAME_PREFIX: &str = "kubernetes.io/csi/";
pub(crate) const TARGET: &str = "mount";
pub(crate) const STAGING: &str = "globalmount";

#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    pub(crate) driver_name: String,
    pub(crate) volume_handle: String,
    /// Empty if the volume needs no attachment.
    #[serde(default, rename = "attachmentID")]
    pub(crate) attachment: String,
    /// `Persistent` or `Ephemeral`.
    #[serde(default)]
    pub(crate) volume_lifecycle_mode: String,
}

impl Record {
    /// The volume's name in a Node's status.
    pub(crate) fn unique_name(&self) -> String {
        format!("{NAME_PREFIX}{}^{}", self.driver_name, self.volume_handle)
    }

    fn marker(&self, directory: &Path) -> PathBuf {
        directory.join(format!("{MARKER_PREFIX}{}", sha256(&[&self.unique_name()])))
    }

    /// The directory that all pods share; an inline volume has none.
    pub(crate) fn shared_directory(&self, root: &Path) -> Option<PathBuf> {
        (self.volume_lifecycle_mode != "Ephemeral")
            .then(|| directory_in_root(root, &self.driver_name, &self.volume_handle))
    }
}

fn directory_in_root(root: &Path, driver: &str, handle: &str) -> PathBuf {
    root.join(IN_ROOT).join(driver).join(sha256(&[handle]))
}

pub(crate) fn directory_in_pod(pod_directory: &Path, name: &str) -> PathBuf {
    pod_directory.join(IN_POD).join(name)
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

fn at(path: &Path, error: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("{}: {error}", path.display()))
}

fn children(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        entries => entries?.map(|entry| Ok(entry?.path())).collect(),
    }
}

pub(crate) fn read(directory: &Path) -> io::Result<Option<Record>> {
    let path = directory.join(FILE);
    let record = match fs::read(&path) {
        Err(error) if is_absent(&error) => return Ok(None),
        bytes => bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
    };
    record.map(Some).map_err(|error| at(&path, format!("the CSI volume's record is unreadable: {error}")))
}

fn markers(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = children(directory)?;
    files.retain(|file| file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(MARKER_PREFIX)));
    Ok(files)
}

/// An unreadable record is replaced if it is for the same volume.
pub(crate) fn write(directory: &Path, record: &Record) -> io::Result<()> {
    let marker = record.marker(directory);
    match read(directory) {
        Err(error) if markers(directory)? != [marker.as_path()] => return Err(error),
        Ok(Some(found)) if found == *record && marker.exists() => return Ok(()),
        Ok(Some(found)) if found.unique_name() != record.unique_name() => {
            return Err(at(directory, "another CSI volume of the pod has the same name"));
        }
        _ => {}
    }
    create_directory(directory)?;
    File::create(marker)?;
    let path = directory.join(FILE);
    fairlead_files::replace(
        &path,
        &path.with_extension("new"),
        &serde_json::to_vec(record)?,
        DEFAULT_MODE,
        Durability::Synced,
    )
}

pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    match DirBuilder::new().recursive(true).mode(0o750).create(path) {
        // A broken mount cannot be inspected. The driver may be able to repair it.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// Removes the path that a driver has unmounted. It fails if anything is left there.
pub(crate) fn remove_mount_point(path: &Path) -> io::Result<()> {
    match fs::remove_dir(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(at(path, format!("cannot remove the mount point after the driver unpublished it: {error}")))
        }
        _ => Ok(()),
    }
}

pub(crate) fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_file(directory.join(FILE)) {
        Err(error) if !is_absent(&error) => return Err(error),
        _ => {}
    }
    markers(directory)?.iter().try_for_each(fs::remove_file)?;
    // Some drivers keep files of their own here.
    drop(fs::remove_dir(directory));
    Ok(())
}

/// The records of a pod, with their directories. Each may be unreadable.
pub(crate) fn of_pod(pod_directory: &Path) -> io::Result<Vec<(PathBuf, io::Result<Record>)>> {
    let directories = children(&pod_directory.join(IN_POD))?.into_iter();
    Ok(directories.filter_map(|directory| read(&directory).transpose().map(|record| (directory, record))).collect())
}

fn of_all_pods(root: &Path) -> io::Result<Vec<(PathBuf, io::Result<Record>)>> {
    let mut records = Vec::new();
    for pod in children(&root.join("pods"))? {
        records.extend(of_pod(&pod)?);
    }
    Ok(records)
}

/// Whether a pod's directory has volumes that their drivers must unpublish before it can be deleted.
pub fn has_published_volumes(pod_directory: &Path) -> bool {
    !of_pod(pod_directory).is_ok_and(|records| records.is_empty())
}

/// Whether a record other than the one in `own` is for the same volume. An unreadable record without a marker may be for any
/// volume, and is an error.
pub(crate) fn is_shared(root: &Path, own: &Path, record: &Record) -> io::Result<bool> {
    let mut result = Ok(false);
    for (directory, other) in of_all_pods(root)?.into_iter().filter(|(directory, _)| directory != own) {
        match other {
            Ok(other) if other.unique_name() == record.unique_name() => return Ok(true),
            Ok(_) => {}
            Err(error) => match markers(&directory)?.as_slice() {
                [] => result = Err(io::Error::other(format!("cannot tell whether another pod uses it: {error}"))),
                markers if markers.contains(&record.marker(&directory)) => return Ok(true),
                _ => {}
            },
        }
    }
    result
}

/// The sorted names of the volumes that must stay attached. One whose shared record is unreadable is found among the pods'
/// records, or among the names `reported` before.
pub(crate) fn attached(root: &Path, reported: Vec<String>) -> io::Result<Vec<String>> {
    let name = |record: Record| (!record.attachment.is_empty()).then(|| record.unique_name());
    let (mut names, mut unreadable) = (BTreeSet::new(), BTreeSet::new());
    for driver in children(&root.join(IN_ROOT))? {
        for volume in children(&driver)? {
            match read(&volume) {
                Ok(record) => names.extend(record.and_then(name)),
                Err(_) => drop(unreadable.insert(volume)),
            }
        }
    }
    if !unreadable.is_empty() {
        let of_pods = of_all_pods(root)?.into_iter().filter_map(|(_, record)| name(record.ok()?));
        names.extend(of_pods.chain(reported).filter(|name| {
            let parts = name.strip_prefix(NAME_PREFIX).and_then(|rest| rest.split_once('^'));
            parts.is_some_and(|(driver, handle)| unreadable.contains(&directory_in_root(root, driver, handle)))
        }));
    }
    Ok(names.into_iter().collect())
}
