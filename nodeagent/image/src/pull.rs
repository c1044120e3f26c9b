//! Pulls images from registries.
//!
//! Every pull resolves the name with its own credentials. Concurrent pulls share the download of each layer, which is unpacked
//! as it arrives.

use std::io::{self, Read};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use fairlead_task::spawn_blocking;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::mpsc;

use crate::digest::Digest;
use crate::error::{Context, Result, failed};
use crate::manifest::{self, Descriptor, Image, MAX_DOCUMENT, MAX_NESTING, Manifest};
use crate::reference::{Reference, Version};
use crate::registry::{Credentials, Repository};
use crate::store::{LayerLock, Store};
use crate::stream::MAX_UNPACKED;

const LAYERS_AT_ONCE: usize = 3;
const QUEUED_CHUNKS: usize = 8;

pub(crate) fn allows_http(registry: &str, insecure: &[String]) -> bool {
    let host = registry.rsplit_once(':').filter(|_| !registry.ends_with(']')).map_or(registry, |(host, _)| host);
    host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
        || insecure.iter().any(|entry| entry == registry || entry == host)
}

impl Repository {
    async fn image_manifest(&self, mut bytes: Vec<u8>) -> Result<(Descriptor, Vec<Descriptor>)> {
        for _ in 0..MAX_NESTING {
            let next = match Manifest::parse(&bytes)? {
                Manifest::Image { config, layers } => return Ok((config, layers)),
                Manifest::Index(entries) => Version::Digest(manifest::select(&entries)?.digest.clone()),
            };
            bytes = self.manifest(&next).await?;
        }
        failed(format!("indexes are nested more than {MAX_NESTING} deep"))
    }

    async fn config(&self, config: &Descriptor) -> Result<Vec<u8>> {
        let chunks: Vec<Bytes> =
            self.blob(config, MAX_DOCUMENT).await?.try_collect().await.context("failed to fetch the configuration")?;
        let bytes = chunks.concat();
        config.digest.verify(&Digest::of(&bytes), "configuration digest")?;
        Ok(bytes)
    }
}

/// Lets a blocking thread read what a task downloads.
struct Download {
    chunks: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.current = chunk?;
        }
        let count = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Store {
    /// Pulls an image, and returns its ID.
    pub async fn pull(&self, name: &str, credentials: &Credentials) -> Result<Digest> {
        let reference: Reference = name.parse()?;
        let result = self.pull_reference(&reference, credentials).await;
        let store = self.clone();
        let result = spawn_blocking(move || store.settle(result)).await.context("failed to finish the pull")?;
        result.map_err(|error| error.during(format!("failed to pull and unpack image \"{reference}\"")))
    }

    async fn pull_reference(&self, reference: &Reference, credentials: &Credentials) -> Result<Digest> {
        let allow_http = allows_http(&reference.registry, &self.0.insecure_registries);
        let resolved = Repository::resolve(reference, credentials, allow_http).await;
        let (repository, root) =
            resolved.map_err(|error| error.during(format!("failed to resolve reference \"{reference}\"")))?;
        let names = [reference.at(&Digest::of(&root)), reference.clone()];
        let (config, layers) = repository.image_manifest(root).await?;
        let sizes: Vec<u64> = layers.iter().map(|layer| layer.size).collect();
        let image = Image::parse(&repository.config(&config).await?, &sizes)?;
        let lease = self.lease(&image.layers);
        let downloads: Vec<_> = (0..layers.len())
            .map(|i| self.pull_layer(&repository, &layers[i], &image.layers[i], lease.0[i].clone()))
            .collect();
        futures::stream::iter(downloads).buffer_unordered(LAYERS_AT_ONCE).try_collect::<()>().await?;
        let store = self.clone();
        let record = spawn_blocking(move || {
            let _lease = lease;
            store.add_image(&image, &names).map(|()| image.id)
        });
        record.await.context("failed to record the image")?
    }

    async fn pull_layer(
        &self,
        repository: &Repository,
        blob: &Descriptor,
        diff_id: &Digest,
        lock: Arc<LayerLock>,
    ) -> Result<()> {
        let guard = lock.lock_owned().await;
        if self.layer_path(diff_id).is_dir() {
            return Ok(());
        }
        let _permit = self.0.downloads.acquire().await.context("failed to start the download")?;
        let mut stream = repository.blob(blob, MAX_UNPACKED).await?;
        let (sender, chunks) = mpsc::channel(QUEUED_CHUNKS);
        let (store, digest, diff_id) = (self.clone(), blob.digest.clone(), diff_id.clone());
        let unpacking = spawn_blocking(move || {
            // If the pull is cancelled, the lock is held until this thread has cleaned up.
            let _guard = guard;
            store.add_layer(Download { chunks, current: Bytes::new() }, Some(&digest), &diff_id)
        });
        while let Some(chunk) = stream.next().await {
            let is_last = chunk.is_err();
            if sender.send(chunk).await.is_err() || is_last {
                break;
            }
        }
        drop(sender);
        unpacking.await.context("failed to extract a layer")?
    }
}
