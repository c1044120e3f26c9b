//! The images and unpacked layers on disk.
//!
//! `layers/DIFF_ID` appears by a rename once it is verified and flushed, and `images.json` is replaced by a rename once all
//! of its layers are there. A crash therefore leaves only `tmp` and unreferenced layers, which are removed later.

use std::collections::{HashMap, HashSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, MutexGuard, Weak};
use std::time::{Duration, Instant};

use fairlead_files::{Durability, PRIVATE};
use fairlead_sync::Mutex;

use crate::digest::{Digest, Hashing};
use crate::error::{Context, Result};
use crate::manifest::Image;
use crate::reference::{Reference, Version};
use crate::{inherit, stream, unpack};

const INDEX: &str = "images.json";
const MAX_DOWNLOADS: usize = 6;
/// How long the layers of an unfinished pull wait for the next attempt: twice a pod's longest back-off.
pub(crate) const UNFINISHED_LIFETIME: Duration = Duration::from_secs(600);

/// The image store. Clones share it, and one process at a time may use a directory. Methods that are not `async` may block.
#[derive(Clone, Debug)]
pub struct Store(pub(crate) Arc<Shared>);

#[derive(Debug)]
pub(crate) struct Shared {
    root: PathBuf,
    pub(crate) insecure_registries: Vec<String>,
    pub(crate) downloads: tokio::sync::Semaphore,
    state: Mutex<State>,
    /// Serializes changes of the index, so that readers never wait for the disk.
    writer: Mutex<()>,
}

#[derive(Debug)]
struct State {
    images: Vec<Arc<Image>>,
    /// By name in `layers`.
    leases: HashMap<String, Weak<LayerLock>>,
    /// The layers of unfinished pulls, and when they expire, by image ID.
    unfinished: HashMap<Digest, (Lease, Instant)>,
}

/// Held while a layer is downloaded. A layer is leased as long as its lock exists.
pub(crate) type LayerLock = tokio::sync::Mutex<()>;

/// Protects layers from removal until it is dropped.
#[derive(Clone, Debug)]
pub struct Lease(pub(crate) Vec<Arc<LayerLock>>);

/// The names in `layers` that an image needs: its layers in order, then the corrections of their directories.
fn stored_names(layers: &[Digest]) -> impl Iterator<Item = String> {
    layers.iter().map(|layer| layer.hex().to_owned()).chain(inherit::layer_name(layers))
}

fn is_stored_name(name: &str) -> bool {
    name.split('.').next().is_some_and(|hex| hex.len() >= 64 && hex.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// A damaged index is set aside, because images can be fetched again.
fn read_index(root: &Path) -> io::Result<Vec<Image>> {
    let bytes = match fs::read(root.join(INDEX)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        bytes => bytes?,
    };
    serde_json::from_slice(&bytes).or_else(|error| {
        let moved_to = root.join(format!("{INDEX}.damaged"));
        tracing::warn!(%error, ?moved_to, "the image index is damaged; images will be pulled or imported again");
        fs::rename(root.join(INDEX), moved_to).map(|()| Vec::new())
    })
}

impl Store {
    /// Opens or creates the store in `root`. The `insecure_registries` (`host` or `host:port`) may use plain HTTP, or any
    /// certificate.
    pub fn open(root: &Path, insecure_registries: &[String]) -> Result<Self> {
        let operation = format!("failed to open the image store {}", root.display());
        match fs::remove_dir_all(root.join("tmp")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result.context(&operation)?,
        }
        for name in ["layers", "tmp"] {
            // Layers contain set-ID programs and device nodes, which other users must not reach.
            DirBuilder::new().recursive(true).mode(0o700).create(root.join(name)).context(&operation)?;
        }
        let images = read_index(root).context(format!("{operation}: {INDEX}"))?;
        let complete = |image: &Image| image.layers.iter().all(|layer| root.join("layers").join(layer.hex()).is_dir());
        let images = images.into_iter().filter(complete).map(Arc::new).collect();
        let store = Self(Arc::new(Shared {
            root: root.to_owned(),
            insecure_registries: insecure_registries.to_vec(),
            downloads: tokio::sync::Semaphore::new(MAX_DOWNLOADS),
            state: Mutex::new(State { images, leases: HashMap::new(), unfinished: HashMap::new() }),
            writer: Mutex::new(()),
        }));
        // Version 0.2.0 stored none. On a full disk its images go on as they were, until the next start.
        for image in store.list() {
            if let Err(error) = store.add_corrections(&image) {
                tracing::warn!(%error, image = %image.id, "the image's directories may have a wrong owner or mode");
            }
        }
        Ok(store)
    }

    /// The store's directory.
    pub fn root(&self) -> &Path {
        &self.0.root
    }

    pub(crate) fn temporary(&self) -> PathBuf {
        self.0.root.join("tmp")
    }

    pub(crate) fn layer_path(&self, diff_id: &Digest) -> PathBuf {
        self.0.root.join("layers").join(diff_id.hex())
    }

    /// All images.
    pub fn list(&self) -> Vec<Arc<Image>> {
        self.0.state.lock().images.clone()
    }

    /// An image by name, digest or ID.
    pub fn find(&self, name: &str) -> Option<Arc<Image>> {
        self.0.state.lock().find(name)
    }

    /// An image, with a lease on its layers.
    pub fn acquire(&self, name: &str) -> Option<(Arc<Image>, Lease)> {
        let mut state = self.0.state.lock();
        let image = state.find(name)?;
        let lease = state.lease(&image.layers);
        Some((image, lease))
    }

    /// Leases layers whether or not an image refers to them.
    pub fn lease(&self, layers: &[Digest]) -> Lease {
        self.0.state.lock().lease(layers)
    }

    /// Keeps the complete layers of an image for another attempt to pull it.
    pub(crate) fn keep_unfinished(&self, id: &Digest, lease: &Lease) {
        self.0.state.lock().unfinished.insert(id.clone(), (lease.clone(), Instant::now() + UNFINISHED_LIFETIME));
    }

    pub(crate) fn forget_unfinished(&self, id: &Digest) {
        self.0.state.lock().unfinished.remove(id);
    }

    /// Removes the layers of pulls that were not tried again in the ten minutes before `now`. Call it now and then.
    pub fn expire_unfinished_pulls(&self, now: Instant) -> Result<()> {
        let expired = self.0.state.lock().unfinished.extract_if(|_, (_, expiry)| *expiry <= now).count();
        if expired > 0 { self.collect_garbage() } else { Ok(()) }
    }

    fn corrections_path(&self, image: &Image) -> Option<PathBuf> {
        inherit::layer_name(&image.layers).map(|name| self.0.root.join("layers").join(name))
    }

    /// The lower directories for an overlay mount of `image`, topmost first.
    pub fn lower_directories(&self, image: &Image) -> Vec<PathBuf> {
        let is_needed = |path: &PathBuf| match fs::read_dir(path) {
            Ok(mut entries) => entries.next().is_some(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        };
        self.corrections_path(image).filter(is_needed).into_iter().chain(self.visible_layers(image)).collect()
    }

    fn visible_layers(&self, image: &Image) -> Vec<PathBuf> {
        let mut directories = Vec::new();
        for path in image.layers.iter().rev().map(|layer| self.layer_path(layer)) {
            // overlayfs rejects a repeated directory, and ignores the opaque mark on a layer's root.
            let hides_the_rest = rustix::fs::getxattr(&path, unpack::OPAQUE, &mut [0u8; 1]).is_ok();
            if !directories.contains(&path) {
                directories.push(path);
            }
            if hides_the_rest {
                break;
            }
        }
        directories
    }

    /// Removes an image with all its names, and those of its layers that no other image or lease holds.
    pub fn remove(&self, name: &str) -> Result<()> {
        let Some(image) = self.find(name) else { return Ok(()) };
        let remove = |images: &mut Vec<Image>| images.retain(|other| other.id != image.id);
        if let Err(error) = self.update(remove) {
            // On a full disk, removing the layers makes the space for the index. `open` ignores an image without its layers.
            tracing::warn!(%error, image = name, "failed to write the image index; removing the image's layers first");
            self.0.state.lock().images.retain(|other| other.id != image.id);
            self.collect_garbage()?;
            return self.write_index(&self.0.writer.lock(), None);
        }
        self.collect_garbage()
    }

    /// Like [`Store::remove`], but if `name` is one of an image's several tags, only that tag is removed.
    pub fn remove_name(&self, name: &str) -> Result<()> {
        let tag = name.parse::<Reference>()?.to_string();
        if !self.find(name).is_some_and(|image| image.tags.len() > 1 && image.tags.contains(&tag)) {
            return self.remove(name);
        }
        self.update(|images| images.iter_mut().for_each(|image| image.tags.retain(|other| *other != tag)))
    }

    /// Removes the layers that no image or lease holds. After `open`, lease the layers of existing containers first.
    pub fn collect_garbage(&self) -> Result<()> {
        let operation = "failed to remove unused layers";
        let mut unused = Vec::new();
        {
            let mut state = self.0.state.lock();
            state.leases.retain(|_, lock| lock.strong_count() > 0);
            let of_images = state.images.iter().flat_map(|image| stored_names(&image.layers));
            let held: HashSet<String> = of_images.chain(state.leases.keys().cloned()).collect();
            for entry in fs::read_dir(self.0.root.join("layers")).context(operation)? {
                let entry = entry.context(operation)?;
                if entry.file_name().to_str().is_some_and(|name| is_stored_name(name) && !held.contains(name)) {
                    // Renamed first, so that a half-removed layer is never taken for a whole one.
                    let name = tempfile::Builder::new()
                        .disable_cleanup(true)
                        .make_in(self.temporary(), |to| fs::rename(entry.path(), to));
                    unused.push(name.context(operation)?.path().to_owned());
                }
            }
        }
        if !unused.is_empty() {
            self.flush("layers").context(operation)?;
        }
        unused.iter().try_for_each(fs::remove_dir_all).context(operation)
    }

    fn flush(&self, directory: &str) -> io::Result<()> {
        File::open(self.0.root.join(directory))?.sync_all()
    }

    /// Unpacks and verifies a layer. The caller holds a lease on it.
    pub(crate) fn add_layer(&self, input: impl Read, digest: Option<&Digest>, diff_id: &Digest) -> Result<()> {
        let operation = format!("failed to extract layer {diff_id}");
        let staging = tempfile::tempdir_in(self.temporary()).context(&operation)?;
        let mut blob = Hashing::new(input);
        let mut content = Hashing::new(stream::decompress(&mut blob).context(&operation)?);
        unpack::unpack(&mut content, staging.path()).context(&operation)?;
        diff_id.verify(&content.finish().context(&operation)?, "diff ID").context(&operation)?;
        if let Some(digest) = digest {
            digest.verify(&blob.finish().context(&operation)?, "digest").context(&operation)?;
        }
        self.commit(staging.path(), &self.layer_path(diff_id)).context(&operation)
    }

    fn commit(&self, staging: &Path, layer: &Path) -> io::Result<()> {
        match fs::rename(staging, layer) {
            // Another pull or import has added the same layer in the meantime.
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            result => result.and_then(|()| self.flush("layers")),
        }
    }

    fn add_corrections(&self, image: &Image) -> Result<()> {
        let Some(path) = self.corrections_path(image).filter(|path| !path.is_dir()) else { return Ok(()) };
        let operation = "failed to merge the directories of the image's layers";
        let staging = tempfile::tempdir_in(self.temporary()).context(operation)?;
        inherit::write_corrections(self.visible_layers(image), staging.path()).context(operation)?;
        self.commit(staging.path(), &path).context(operation)
    }

    /// Records an image whose layers are present and leased, and moves `names` to it.
    pub(crate) fn add_image(&self, image: &Image, names: &[Reference]) -> Result<()> {
        self.add_corrections(image)?;
        self.update(|images| {
            let position = images.iter().position(|other| other.id == image.id).unwrap_or_else(|| {
                images.push(image.clone());
                images.len() - 1
            });
            images[position].imported |= image.imported;
            for reference in names {
                let name = reference.to_string();
                for (index, other) in images.iter_mut().enumerate() {
                    if index != position && other.tags == [name.as_str()] {
                        other.imported = false;
                    }
                    let list =
                        if matches!(reference.version, Version::Tag(_)) { &mut other.tags } else { &mut other.digests };
                    if index != position {
                        list.retain(|existing| *existing != name);
                    } else if !list.contains(&name) {
                        list.push(name.clone());
                    }
                }
            }
        })
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Image>)) -> Result<()> {
        let writer = self.0.writer.lock();
        let before = self.snapshot();
        let mut images = before.clone();
        change(&mut images);
        if images != before {
            self.write_index(&writer, Some(&images))?;
            self.0.state.lock().images = images.into_iter().map(Arc::new).collect();
        }
        Ok(())
    }

    fn snapshot(&self) -> Vec<Image> {
        self.list().iter().map(|image| Image::clone(image)).collect()
    }

    /// Writes `images`, or the current ones.
    fn write_index(&self, _writer: &MutexGuard<'_, ()>, images: Option<&[Image]>) -> Result<()> {
        let write = || -> io::Result<()> {
            let content = images.map_or_else(|| serde_json::to_vec(&self.snapshot()), serde_json::to_vec)?;
            fairlead_files::replace(
                &self.0.root.join(INDEX),
                &self.temporary().join(INDEX),
                &content,
                PRIVATE,
                Durability::Synced,
            )
        };
        write().context("failed to write the image index")
    }

    /// Passes on the result of adding an image, after removing the layers that a failed attempt has not kept.
    pub(crate) fn settle<T>(&self, result: Result<T>) -> Result<T> {
        if result.is_err()
            && let Err(error) = self.collect_garbage()
        {
            tracing::warn!(%error, "failed to clean up after an incomplete image");
        }
        result
    }
}

impl State {
    fn find(&self, name: &str) -> Option<Arc<Image>> {
        if let Ok(id) = Digest::from_hex(name.trim_prefix("sha256:")) {
            return self.images.iter().find(|image| image.id == id).cloned();
        }
        let name = name.parse::<Reference>().ok()?.to_string();
        self.images.iter().find(|image| image.tags.contains(&name) || image.digests.contains(&name)).cloned()
    }

    fn lease(&mut self, layers: &[Digest]) -> Lease {
        let lock = |name: String| {
            let slot = self.leases.entry(name).or_default();
            slot.upgrade().unwrap_or_else(|| {
                let lock = Arc::default();
                *slot = Arc::downgrade(&lock);
                lock
            })
        };
        Lease(stored_names(layers).map(lock).collect())
    }
}
