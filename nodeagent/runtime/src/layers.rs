//! Mounts images for a container: its root, and its image volumes.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use fairlead_cri::{annotation, v1};
use fairlead_image::{Image, Store};
use rustix::fs::{CWD, Mode, OFlags, ResolveFlags};
use rustix::mount::{MoveMountFlags, move_mount};

use crate::mount;
use crate::support::{Context, Result, create_private_directory};
use crate::user_namespace::{UserNamespace, mapped_copy};

/// In a bundle: the mount points that are needed only until the container has started.
const STAGED: &str = "staged";

/// The image of an image volume.
pub(crate) fn image_of(mount: &v1::Mount) -> Option<&v1::ImageSpec> {
    mount.image.as_ref().filter(|spec| !spec.image.is_empty())
}

pub(crate) fn unmount_staged(bundle: &Path) -> Result<()> {
    fs::read_dir(bundle.join(STAGED))
        .into_iter()
        .flatten()
        .flatten()
        .try_for_each(|entry| mount::unmount(&entry.path()))
}

/// The image store as one container sees it.
pub(crate) struct Layers<'a> {
    store: &'a Store,
    staged: PathBuf,
    users: Option<&'a UserNamespace>,
}

impl<'a> Layers<'a> {
    pub(crate) fn new(store: &'a Store, bundle: &Path, users: Option<&'a UserNamespace>) -> Result<Self> {
        let layers = Self { store, staged: bundle.join(STAGED), users };
        if let Some(users) = users {
            let operation = "failed to map the image into the pod's user namespace";
            create_private_directory(&layers.mapped_store())?;
            let copy = mapped_copy(CWD, store.root(), &users.open()?).context(operation)?;
            move_mount(copy, "", CWD, layers.mapped_store(), MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
                .context(operation)?;
            // Otherwise unmounting it would also unmount what is mounted inside the store.
            mount::change(&layers.mapped_store(), nix::mount::MsFlags::MS_PRIVATE | nix::mount::MsFlags::MS_REC)?;
        }
        Ok(layers)
    }

    fn mapped_store(&self) -> PathBuf {
        self.staged.join("store")
    }

    /// Mounts an image at `target`, with its writable layer in `directory`.
    pub(crate) fn mount(&self, image: &Image, directory: &Path, target: &Path) -> Result<()> {
        create_private_directory(directory).and_then(|()| create_private_directory(target))?;
        let mut lower = self.store.lower_directories(image);
        let Some(users) = self.users else { return mount::overlay(&lower, directory, target) };
        for path in &mut lower {
            *path = self.mapped_store().join(path.strip_prefix(self.store.root()).context("failed to find a layer")?);
        }
        mount::overlay(&lower, directory, target)?;
        std::os::unix::fs::chown(target, Some(users.root), Some(users.root)).context("failed to set the root's owner")
    }

    /// Mounts the image of a container's `index`th image volume, and points `volume` to it.
    pub(crate) fn mount_volume(
        &self,
        index: usize,
        image: &Image,
        directory: &Path,
        volume: &mut v1::Mount,
    ) -> Result<()> {
        let target = self.staged.join(index.to_string());
        self.mount(image, &directory.join(format!("volume-{index}")), &target)?;
        let sub_path =
            image_of(volume).and_then(|spec| spec.annotations.get(annotation::SUB_PATH)).map_or(".", String::as_str);
        let source =
            resolve(&target, sub_path).context(format!("failed to find the subPath {sub_path:?} in the image"))?;
        (volume.host_path, volume.readonly) = (source, true);
        Ok(())
    }
}

/// Follows links as if `root` were the root. Nothing can write to the image, so the result stays valid.
fn resolve(root: &Path, path: &str) -> std::io::Result<String> {
    let (root, flags) = (File::open(root)?, ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS);
    let found = loop {
        match rustix::fs::openat2(&root, path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), flags) {
            Err(rustix::io::Errno::AGAIN) => {}
            result => break result?,
        }
    };
    let resolved = fs::read_link(format!("/proc/self/fd/{}", found.as_raw_fd()))?;
    resolved.into_os_string().into_string().map_err(|_| std::io::Error::other("its path is not UTF-8"))
}
