//! Volumes that are paths on the node: hostPath, and claims bound to hostPath or local volumes.

use std::fs::{self, DirBuilder, FileType};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, OpenOptionsExt as _};
use std::path::Path;

use fairlead_client::rest::Client;
use fairlead_client::typed::Api;
use fairlead_errors::chain;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};

use crate::mounts;
use crate::sources::retry_forbidden;

/// What a path on the node must still be whenever a container starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    /// A hostPath type.
    type_: String,
    is_mount_point: bool,
}

impl Expected {
    /// Checks a volume's path for the first time.
    pub(crate) fn new(path: &Path, type_: String) -> io::Result<Expected> {
        check_path(path, &type_)?;
        let is_mount_point = type_ == "Directory" && mounts::is_own_file_system(path)?;
        Ok(Expected { type_, is_mount_point })
    }

    /// Checks it again. With the empty type, a missing path becomes a directory.
    pub(crate) fn check(&self, path: &Path) -> io::Result<()> {
        if self.type_.is_empty() && fs::symlink_metadata(path).is_err() {
            return check_path(path, "DirectoryOrCreate");
        }
        check_path(path, &self.type_)?;
        if self.is_mount_point && !mounts::is_own_file_system(path)? {
            return Err(io::Error::other(format!("its file system is no longer mounted on {}", path.display())));
        }
        Ok(())
    }
}

/// Checks a hostPath against its type, creating it where the type says so.
fn check_path(path: &Path, type_: &str) -> io::Result<()> {
    if !path.exists() {
        match type_ {
            "DirectoryOrCreate" => DirBuilder::new().recursive(true).mode(0o755).create(path)?,
            "FileOrCreate" => drop(fs::File::options().append(true).create(true).mode(0o644).open(path)?),
            _ => {}
        }
    }
    let (is_expected, expected): (fn(&FileType) -> bool, _) = match type_ {
        "" => return Ok(()),
        "Directory" | "DirectoryOrCreate" => (FileType::is_dir, "directory"),
        "File" | "FileOrCreate" => (FileType::is_file, "file"),
        "Socket" => (FileType::is_socket, "socket file"),
        "CharDevice" => (FileType::is_char_device, "character device"),
        "BlockDevice" => (FileType::is_block_device, "block device"),
        _ => return Err(io::Error::other(format!("{type_} is an invalid volume type"))),
    };
    if fs::metadata(path).is_ok_and(|metadata| is_expected(&metadata.file_type())) {
        return Ok(());
    }
    Err(io::Error::other(format!("hostPath type check failed: {} is not a {expected}", path.display())))
}

/// A volume's mount options, one by one. The older annotation takes the place of the field, as for the kubelet.
pub(crate) fn mount_options(volume: &PersistentVolume) -> Vec<&str> {
    let lists = match volume.annotation("volume.beta.kubernetes.io/mount-options") {
        Some(list) => vec![list],
        None => volume.spec().mount_options().iter().collect(),
    };
    lists.into_iter().flat_map(|list| list.split(',')).map(str::trim).filter(|it| !it.is_empty()).collect()
}

/// The volume that a claim is bound to. The claim of an ephemeral volume must be the pod's own.
pub(crate) async fn bound_volume(
    client: &Client,
    pod: &Pod,
    node: Option<&Node>,
    name: &str,
    is_ephemeral: bool,
) -> Result<PersistentVolume, String> {
    let fail = |cause: &str| format!("error processing PVC {}/{name}: {cause}", pod.namespace());
    let claims = Api::<PersistentVolumeClaim>::new(client).within(pod.namespace());
    let claim = retry_forbidden(|| claims.get(name)).await.map_err(|error| fail(&chain(&error)))?;
    let claim = claim.ok_or_else(|| fail(&format!("persistentvolumeclaims {name:?} not found")))?;
    if is_ephemeral && claim.controller().is_none_or(|owner| owner.uid() != pod.uid()) {
        return Err(fail("PVC was not created for the pod (pod is not owner)"));
    }
    // A pod that has started keeps the claim that waits for it to finish.
    if claim.is_terminating() && pod.status().phase() != "Running" {
        return Err(fail("PVC is being deleted"));
    }
    if claim.status().phase() != "Bound" || claim.spec().volume_name().is_empty() {
        return Err(fail("PVC is not bound"));
    }
    let volumes = Api::<PersistentVolume>::new(client);
    let volume = retry_forbidden(|| volumes.get(claim.spec().volume_name())).await;
    let volume = volume.map_err(|error| fail(&chain(&error)))?.ok_or_else(|| fail("its volume does not exist"))?;
    if volume.spec().claim_ref().is_none_or(|reference| reference.uid() != claim.uid()) {
        return Err(fail("its volume is bound to another claim"));
    }
    if volume.spec().volume_mode() == Some("Block") {
        return Err(fail("block volumes are not supported"));
    }
    let required = volume.spec().node_affinity().and_then(|affinity| affinity.required());
    if required.is_some_and(|selector| !node.is_some_and(|node| selector.matches(node))) {
        return Err(fail("no matching NodeSelectorTerms"));
    }
    Ok(volume)
}
