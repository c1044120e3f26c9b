//! The node's side of the local volume provisioner: announces the directory, and creates and deletes its subdirectories.
//!
//! The provisioner requests a deletion by a name in an annotation of the Node, never by a path. So nothing outside the directory
//! can be deleted, whatever a PersistentVolume says.
//!
//! A directory is created once. A restored cluster may have a volume whose data is gone, so the node remembers its deletions, and
//! creates no directory for a volume that was provisioned before the node lost or forgot its records. It forgets a generation of
//! deletions at a time, and each volume carries the generation in which it was provisioned.

use std::ffi::{OsStr, OsString};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::object::{Map, Value};
use fairlead_client::events::{Recorder, Severity};
use fairlead_client::rest::{Client, Patch};
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_sync::Mutex;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, PersistentVolume};
use tokio::sync::watch;

use crate::{blocking, disks, mounts, ownership};

/// A label for the class's topology, and an annotation with the directory.
const OFFER: &str = "fairlead.io/local-volumes";
const REQUEST_PREFIX: &str = "local-volume.fairlead.io/";
/// On the Node, and copied to each new volume by the provisioner: the ID of the node's records in [`MARKERS`], and
/// after a slash their generation, unless that is 0.
const RECORDS: &str = "fairlead.io/local-volume-records";
const MARKERS: &str = "created-volumes";
/// In [`MARKERS`]: the file with that ID, and the directory with the markers of deleted volumes, which after generation 0 has
/// the generation as its extension.
const ID_FILE: &str = "id";
const DELETED: &str = "deleted";
/// The deletions of one generation. The last two generations are remembered.
const DELETED_MAX: usize = 10_000;
const RETRY_DELAY: Duration = Duration::from_secs(5);

fn is_volume_name(name: &str) -> bool {
    name.strip_prefix("pvc-")
        .is_some_and(|uid| !uid.is_empty() && uid.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-'))
}

/// A volume that was provisioned on this node.
pub(crate) struct Provisioned {
    path: PathBuf,
    /// Its [`RECORDS`]. Volumes of earlier releases have none.
    records: Option<String>,
}

pub(crate) fn provisioned(volume: &PersistentVolume, node: Option<&Node>) -> Option<Provisioned> {
    let path = Path::new(node?.annotation(OFFER)?).join(volume.name());
    let is_ours = is_volume_name(volume.name()) && Path::new(volume.spec().local()?.path()) == path;
    is_ours.then(|| Provisioned { path, records: volume.annotation(RECORDS).map(str::to_owned) })
}

pub(crate) fn markers(root: &Path) -> io::Result<PathBuf> {
    DirBuilder::new().recursive(true).mode(0o750).create(root.join(MARKERS)).map(|()| root.join(MARKERS))
}

fn records_id(root: &Path) -> io::Result<Option<String>> {
    match fs::read_to_string(root.join(MARKERS).join(ID_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(|id| Some(id).filter(|id| !id.is_empty())),
    }
}

/// The ID of the records, which is `new` if they have none yet.
fn ensure_records_id(root: &Path, new: String) -> io::Result<String> {
    if let Some(id) = records_id(root)? {
        return Ok(id);
    }
    let file = markers(root)?.join(ID_FILE);
    fs::write(&file, &new)?;
    [&file, &root.join(MARKERS)].into_iter().try_for_each(|path| fs::File::open(path)?.sync_all()).map(|()| new)
}

/// The value of [`RECORDS`] for new volumes.
pub(crate) fn current_records(root: &Path, new_id: String) -> io::Result<String> {
    let (id, generation) = (ensure_records_id(root, new_id)?, generation(root)?);
    Ok(if generation == 0 { id } else { format!("{id}/{generation}") })
}

fn deletions(root: &Path, generation: u64) -> PathBuf {
    root.join(MARKERS).join(if generation == 0 { DELETED.to_owned() } else { format!("{DELETED}.{generation}") })
}

fn generation(root: &Path) -> io::Result<u64> {
    fs::read_dir(markers(root)?)?.try_fold(0, |newest, entry| {
        let name = entry?.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix(DELETED)?.strip_prefix('.')?.parse().ok());
        Ok(newest.max(number.unwrap_or(0)))
    })
}

/// Records that a volume is deleted, in a new generation if the current one has `count_max` deletions.
pub(crate) fn record_deletion(root: &Path, name: &str, count_max: usize) -> io::Result<()> {
    let mut current = generation(root)?;
    if fs::read_dir(deletions(root, current)).is_ok_and(|entries| entries.count() >= count_max) {
        current += 1;
    }
    let directory = deletions(root, current);
    fs::create_dir_all(&directory)?;
    fs::write(directory.join(name), "")?;
    [directory, root.join(MARKERS)].iter().try_for_each(|path| fs::File::open(path)?.sync_all())?;
    current.checked_sub(2).map_or(Ok(()), |forgotten| mounts::remove_tree(&deletions(root, forgotten)))
}

/// Any user of a container may write to the directory; its parent keeps the node's users out.
fn create(path: &Path) -> io::Result<()> {
    static CREATING: Mutex<()> = Mutex::new(());
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    // Two pods may start at once. The second rename would fail, or replace the empty directory that the first pod mounts.
    let creating = CREATING.lock();
    if path.exists() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o700).create(parent)?;
    let staged = path.with_extension("new");
    DirBuilder::new().recursive(true).create(&staged)?;
    fs::set_permissions(&staged, Permissions::from_mode(0o777))?;
    fs::rename(&staged, path)?;
    drop(creating);
    fs::File::open(parent)?.sync_all()
}

/// The file in the agent's root directory that says that a volume has been created. An error if the volume is missing despite it.
fn checked_marker(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let marker = root.join(MARKERS).join(path.file_name().unwrap_or_default());
    if marker.exists() && fs::symlink_metadata(path).is_err() {
        let advice = "mount its disk, or create the directory to accept the loss of its data";
        return Err(io::Error::other(format!("{} is missing; {advice}", path.display())));
    }
    Ok(marker)
}

/// The UID of a pod that uses a local volume. A pod that cannot be inspected is an error, since it may be one.
fn find_user(root: &Path, volume: &OsStr) -> io::Result<Option<OsString>> {
    let pods = match fs::read_dir(root.join("pods")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        pods => pods?,
    };
    for pod in pods {
        let pod = pod?;
        match fs::symlink_metadata(pod.path().join("volumes/kubernetes.io~local-volume").join(volume)) {
            Ok(_) => return Ok(Some(pod.file_name())),
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Creates `in_pod`, which has the name of a local volume, to show that a pod uses it. Only the first of the pods that use a volume
/// at one time applies its `fsGroup`.
pub(crate) fn add_user(root: &Path, in_pod: &Path, is_exclusive: bool) -> io::Result<()> {
    static ADDING: Mutex<()> = Mutex::new(());
    let _adding = ADDING.lock();
    if in_pod.try_exists()? {
        return Ok(());
    }
    let other = find_user(root, in_pod.file_name().unwrap_or_default())?;
    if let Some(uid) = other.as_ref().filter(|_| is_exclusive) {
        let uid = uid.display();
        return Err(io::Error::other(format!("the volume is ReadWriteOncePod, and the pod with UID {uid} uses it")));
    }
    DirBuilder::new().recursive(true).mode(0o750).create(in_pod)?;
    other.map_or(Ok(()), |_| fs::write(in_pod.join(ownership::SETTLED), ""))
}

/// Why a volume without a directory is not a new one, if it has no marker either.
fn cause_of_loss(root: &Path, volume: &Provisioned) -> io::Result<Option<&'static str>> {
    let (current, name) = (generation(root)?, volume.path.file_name().unwrap_or_default());
    let oldest = current.saturating_sub(1);
    let records = volume.records.as_deref().map(|records| records.split_once('/').unwrap_or((records, "0")));
    if deletions(root, current).join(name).try_exists()? || deletions(root, oldest).join(name).try_exists()? {
        Ok(Some("its data was deleted with its claim, and a restore of the cluster does not bring it back"))
    } else if let Some((id, _)) = records
        && Some(id) != records_id(root)?.as_deref()
    {
        Ok(Some("it was provisioned before this node was reinstalled or replaced"))
    } else if records.and_then(|(_, generation)| generation.parse().ok()).unwrap_or(0) < oldest {
        Ok(Some("it is older than the deletions that this node remembers, so its data may have been deleted"))
    } else {
        Ok(None)
    }
}

/// Creates a provisioned volume's directory on first use.
pub(crate) fn open(root: &Path, volume: &Provisioned) -> io::Result<()> {
    let (path, marker) = (&volume.path, checked_marker(root, &volume.path)?);
    disks::check(root, path.parent().unwrap_or(path))?;
    if fs::symlink_metadata(path).is_err()
        && let Some(cause) = cause_of_loss(root, volume)?
    {
        let advice = "copy the directory from a backup, or create it to accept the loss of its data";
        return Err(io::Error::other(format!("{} is missing: {cause}; {advice}", path.display())));
    }
    create(path)?;
    markers(root)?;
    fs::write(marker, "")
}

pub(crate) fn delete(root: &Path, directory: &Path, name: &str) -> io::Result<()> {
    if !is_volume_name(name) {
        return Err(io::Error::other("it is not the name of a provisioned volume"));
    }
    if let Some(uid) = find_user(root, name.as_ref())? {
        return Err(io::Error::other(format!("the pod with UID {} uses it", uid.display())));
    }
    let ignore_absent = |result: io::Result<()>| match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    };
    let marker = checked_marker(root, &directory.join(name))?;
    if !directory.try_exists()? {
        return Ok(());
    }
    let path = fs::canonicalize(directory)?.join(name);
    if let Some(point) = mounts::mounts_below(&path)?.first() {
        return Err(io::Error::other(format!("{} is a mount point", point.display())));
    }
    let recorded = record_deletion(root, name, DELETED_MAX);
    ignore_absent(fs::remove_file(marker))?;
    ignore_absent(fs::remove_dir(path.with_extension("new")))?;
    if fs::symlink_metadata(&path).is_ok() {
        fairlead_tree::remove(&path)?;
    }
    // On a full disk, only the deletion makes room for its record.
    recorded.or_else(|_| record_deletion(root, name, DELETED_MAX))?;
    fs::File::open(directory)?.sync_all()
}

/// Offers local volumes in `directory` and performs the deletions that the Node requests; without one, withdraws the offer.
/// `root` is the agent's root directory. Returns when `node` is closed.
pub async fn serve_local_volumes(
    root: PathBuf,
    directory: Option<PathBuf>,
    client: Client,
    recorder: Recorder,
    mut node: watch::Receiver<Option<Arc<Node>>>,
) {
    loop {
        let latest = node.borrow_and_update().clone();
        let is_settled = match latest {
            Some(latest) => reconcile(&root, directory.as_deref(), &client, &recorder, &latest).await,
            None => true,
        };
        tokio::select! {
            changed = node.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_DELAY), if !is_settled => {}
        }
    }
}

/// Returns whether all succeeded.
async fn reconcile(root: &Path, directory: Option<&Path>, client: &Client, recorder: &Recorder, node: &Node) -> bool {
    let (mut metadata, mut is_settled) = (Map::new(), true);
    let offer = directory.map(Path::to_string_lossy);
    let label = offer.as_ref().map(|_| "true");
    let mut id = None;
    if directory.is_some() {
        let (root, unique) = (root.to_owned(), format!("{}-{}", node.uid(), node.resource_version()));
        match blocking(move || current_records(&root, unique)).await {
            Ok(found) => id = Some(found),
            Err(error) => {
                tracing::warn!(%error, "cannot read or create the records of local volumes");
                is_settled = false;
            }
        }
    }
    if node.annotation(OFFER) != offer.as_deref()
        || node.label(OFFER) != label
        || node.annotation(RECORDS) != id.as_deref()
    {
        let value = |text: Option<&str>| text.map_or(Value::Null, |text| text.to_owned().into());
        metadata.map_entry("annotations").insert(OFFER, value(offer.as_deref()));
        metadata.map_entry("annotations").insert(RECORDS, value(id.as_deref()));
        metadata.map_entry("labels").insert(OFFER, value(label));
    }
    // A request that was made for another directory must not be confirmed. The provisioner repeats it if it still applies.
    let directory = directory.filter(|_| node.annotation(OFFER) == offer.as_deref());
    for (key, _) in node.annotations().filter(|(_, state)| *state == "Delete") {
        let Some(name) = key.strip_prefix(REQUEST_PREFIX) else { continue };
        let Some(directory) = directory else {
            metadata.map_entry("annotations").insert(key.to_owned(), Value::Null);
            continue;
        };
        let (root, directory, owned) = (root.to_owned(), directory.to_owned(), name.to_owned());
        match blocking(move || delete(&root, &directory, &owned)).await {
            Ok(()) => drop(metadata.map_entry("annotations").insert(key.to_owned(), "Deleted".to_owned())),
            Err(error) => {
                let message = format!("cannot delete the data of local volume {name}: {error}");
                recorder.record(&**node, Severity::Warning, "VolumeFailedDelete", message);
                is_settled = false;
            }
        }
    }
    if metadata.is_empty() {
        return is_settled;
    }
    metadata.insert("resourceVersion", node.resource_version().to_owned());
    let patch = Patch::Merge([("metadata", Value::Map(metadata))].into_iter().collect());
    let patched = Api::<Node>::new(client).patch(node.name(), &patch).await;
    patched.inspect_err(|error| tracing::debug!(error = chain(error), "cannot report local volumes")).is_ok()
        && is_settled
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn pods_that_start_at_once_get_the_same_directory() {
        let (directory, start) = (tempfile::tempdir().unwrap(), Barrier::new(4));
        for round in 0..100 {
            let path = directory.path().join(format!("pvc-{round}"));
            let first_use = || {
                start.wait();
                create(&path).and_then(|()| fs::metadata(&path)).unwrap().ino()
            };
            let inodes =
                std::thread::scope(|scope| [(); 4].map(|()| scope.spawn(first_use)).map(|it| it.join().unwrap()));
            assert_eq!(inodes, [inodes[0]; 4]);
        }
    }
}
