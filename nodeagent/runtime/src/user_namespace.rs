//! A pod's user namespace, and ID-mapped mounts for it.
//!
//! libcontainer can neither map a mount nor exec into a user namespace. So it prepares a container in the node's namespace, with
//! the node's IDs, and the process enters the pod's namespace in its last steps. Files on disk keep the IDs that containers see.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use fairlead_cri::v1::{self, NamespaceMode};
use libcontainer::syscall::linux::{AT_EMPTY_PATH, MountAttr};
use libcontainer::syscall::syscall::create_syscall;
use rustix::mount::{OpenTreeFlags, open_tree};
use serde::{Deserialize, Serialize};

use crate::support::{Context, Result, failed, unsupported};

/// In a sandbox's run directory: the mount point of the namespace.
pub(crate) const FILE: &str = "userns";

/// overlayfs accepts ID-mapped layers since Linux 5.19.
pub(crate) fn is_supported() -> bool {
    !crate::probe::is_kernel_before([5, 19]) && Path::new("/proc/self/ns/user").exists()
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct UserNamespace {
    pub(crate) path: PathBuf,
    /// The node's user and group ID that is 0 in the pod.
    pub(crate) root: u32,
    pub(crate) length: u32,
}

impl UserNamespace {
    /// `None` for the node's namespace.
    pub(crate) fn requested(options: &v1::NamespaceOption, run_dir: &Path) -> Result<Option<Self>> {
        let Some(users) = options.userns_options.as_ref().filter(|users| users.mode() != NamespaceMode::Node) else {
            return Ok(None);
        };
        match users.uids[..] {
            _ if !is_supported() => unsupported("user namespaces on this kernel"),
            [v1::IdMapping { container_id: 0, host_id: root @ 1.., length: length @ 1.. }]
                if users.uids == users.gids && root.checked_add(length).is_some() =>
            {
                Ok(Some(Self { path: run_dir.join(FILE), root, length }))
            }
            _ => unsupported("user namespaces with other than one range of IDs from 0, for users and groups"),
        }
    }

    /// The node's ID for one of the pod's.
    pub(crate) fn on_node(&self, id: u32) -> Result<u32> {
        if id >= self.length {
            return failed(format!("the ID {id} is not among the {} of the pod's user namespace", self.length));
        }
        Ok(self.root + id)
    }

    pub(crate) fn open(&self) -> Result<File> {
        File::open(&self.path).context("failed to open the pod's user namespace")
    }
}

/// A detached copy of a mount, in which the files of the node's root belong to the root of `namespace`. Mounts below it are
/// copied as they are.
pub(crate) fn mapped_copy(directory: impl AsFd, path: &Path, namespace: &File) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    let copy = open_tree(directory, path, flags)?;
    let change = MountAttr {
        attr_set: nix::libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: 0,
        userns_fd: namespace.as_raw_fd() as u64,
    };
    match create_syscall().mount_setattr(copy.as_fd(), Path::new(""), AT_EMPTY_PATH, &change, size_of::<MountAttr>()) {
        Ok(()) => Ok(copy),
        Err(error) => Err(io::Error::other(format!(
            "hostUsers: false needs a file system with ID-mapped mounts, which tmpfs has since Linux 6.3: {error}"
        ))),
    }
}
