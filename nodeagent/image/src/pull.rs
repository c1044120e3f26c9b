//! Pulls images from registries.
//!
//! Every pull resolves the name with its own credentials. Concurrent pulls share the download of each layer, which is unpacked
//! as it arrives.

use std::io::{self, Read};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::{StreamExt, TryStreamExt};
use oci_client::Client;
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError, OciErrorCode};
use oci_client::secrets::RegistryAuth;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use crate::digest::Digest;
use crate::error::{Context, Error, Result, failed};
use crate::manifest::{self, Descriptor, Image, MAX_DOCUMENT, MAX_NESTING, Manifest};
use crate::reference::{Reference, Version};
use crate::store::{LayerLock, Store};
use crate::stream::MAX_UNPACKED;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a registry may send nothing, and how long a manifest may take.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
const LAYERS_AT_ONCE: usize = 3;
const QUEUED_CHUNKS: usize = 8;
const MEDIA_TYPES: &[&str] = &[
    manifest::OCI_INDEX,
    manifest::OCI_MANIFEST,
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
];

/// Credentials for a registry.
#[derive(Clone, Default)]
#[non_exhaustive]
pub enum Credentials {
    /// None.
    #[default]
    Anonymous,
    /// A user name and a password.
    Basic(String, String),
    /// A token that the registry accepts as it is.
    Bearer(String),
}

pub(crate) fn allows_http(registry: &str, insecure: &[String]) -> bool {
    let host = registry.rsplit_once(':').filter(|_| !registry.ends_with(']')).map_or(registry, |(host, _)| host);
    host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
        || insecure.iter().any(|entry| entry == registry || entry == host)
}

fn registry_error(error: &OciDistributionError) -> Error {
    let unknown = |code: &OciErrorCode| {
        matches!(code, OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::NotFound)
    };
    match error {
        OciDistributionError::RegistryError { envelope, .. } if envelope.errors.iter().any(|e| unknown(&e.code)) => {
            Error::NotFound("not found".into())
        }
        OciDistributionError::ImageManifestNotFoundError(_) => Error::NotFound("not found".into()),
        _ => {
            // The HTTP client's own message leaves out the cause, such as a refused connection.
            let causes = std::iter::successors(Some(error as &dyn std::error::Error), |error| error.source());
            Error::Failed(causes.map(ToString::to_string).collect::<Vec<_>>().join(": ").chars().take(1024).collect())
        }
    }
}

fn remote(reference: &Reference) -> oci_client::Reference {
    let (registry, repository) = (reference.registry.clone(), reference.repository.clone());
    match &reference.version {
        Version::Tag(tag) => oci_client::Reference::with_tag(registry, repository, tag.clone()),
        Version::Digest(digest) => oci_client::Reference::with_digest(registry, repository, digest.to_string()),
    }
}

/// A client for one pull, because oci-client keeps the first credentials that it sees for a registry.
struct Session {
    client: Client,
    auth: RegistryAuth,
    reference: Reference,
}

impl Session {
    async fn new(reference: &Reference, credentials: &Credentials, protocol: ClientProtocol) -> Result<Self> {
        // The HTTP client panics without a default provider. An error means that there is one already.
        drop(rustls::crypto::ring::default_provider().install_default());
        let client = spawn_blocking(move || {
            let (connect_timeout, read_timeout) = (Some(CONNECT_TIMEOUT), Some(STALL_TIMEOUT));
            Client::try_from(ClientConfig {
                protocol,
                connect_timeout,
                read_timeout,
                user_agent: "fairlead",
                ..Default::default()
            })
            .map_err(|error| registry_error(&error))
        });
        let auth = match credentials.clone() {
            Credentials::Anonymous => RegistryAuth::Anonymous,
            Credentials::Basic(user, password) => RegistryAuth::Basic(user, password),
            Credentials::Bearer(token) => RegistryAuth::Bearer(token),
        };
        Ok(Self {
            client: client.await.context("failed to create the registry client")??,
            auth,
            reference: reference.clone(),
        })
    }

    /// The inner error is the registry client's.
    async fn manifest(&self, reference: &Reference) -> Result<std::result::Result<Bytes, OciDistributionError>> {
        let name = remote(reference);
        let request = self.client.pull_manifest_raw(&name, &self.auth, MEDIA_TYPES);
        let response =
            tokio::time::timeout(STALL_TIMEOUT, request).await.context("the registry did not send the manifest")?;
        if let (Ok((bytes, _)), Version::Digest(digest)) = (&response, &reference.version) {
            digest.verify(&Digest::of(bytes), "manifest digest")?;
        }
        Ok(response.map(|(bytes, _)| bytes))
    }

    async fn image_manifest(&self, mut bytes: Bytes) -> Result<(Descriptor, Vec<Descriptor>)> {
        for _ in 0..MAX_NESTING {
            let next = match Manifest::parse(&bytes)? {
                Manifest::Image { config, layers } => return Ok((config, layers)),
                Manifest::Index(entries) => self.reference.at(&manifest::select(&entries)?.digest),
            };
            bytes = self.manifest(&next).await?.map_err(|error| registry_error(&error))?;
        }
        failed(format!("indexes are nested more than {MAX_NESTING} deep"))
    }

    /// The chunks of a blob, ending in an error if there is more than its descriptor declares.
    async fn blob(
        &self,
        blob: &Descriptor,
        limit: u64,
    ) -> Result<impl futures::Stream<Item = io::Result<Bytes>> + Unpin + use<>> {
        if blob.size > limit {
            return failed(format!("blob {} is larger than {limit} bytes", blob.digest));
        }
        let stream = self.client.pull_blob_stream(&remote(&self.reference), blob.digest.as_str()).await;
        let stream =
            stream.map_err(|error| registry_error(&error).during(format!("failed to fetch blob {}", blob.digest)))?;
        let mut left = blob.size;
        Ok(stream.stream.map(move |chunk| {
            let chunk = chunk?;
            left = left
                .checked_sub(chunk.len() as u64)
                .ok_or_else(|| io::Error::other("the blob is larger than its manifest declares"))?;
            Ok(chunk)
        }))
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

    async fn resolve(&self, reference: &Reference, credentials: &Credentials) -> Result<(Session, Bytes)> {
        let mut session = Session::new(reference, credentials, ClientProtocol::Https).await?;
        let mut response = session.manifest(reference).await?;
        if matches!(response, Err(OciDistributionError::RequestError(_)))
            && allows_http(&reference.registry, &self.0.insecure_registries)
        {
            session = Session::new(reference, credentials, ClientProtocol::Http).await?;
            response = session.manifest(reference).await?;
        }
        let bytes = response
            .map_err(|error| registry_error(&error).during(format!("failed to resolve reference \"{reference}\"")))?;
        Ok((session, bytes))
    }

    async fn pull_reference(&self, reference: &Reference, credentials: &Credentials) -> Result<Digest> {
        let (session, root) = self.resolve(reference, credentials).await?;
        let names = [reference.at(&Digest::of(&root)), reference.clone()];
        let (config, layers) = session.image_manifest(root).await?;
        let sizes: Vec<u64> = layers.iter().map(|layer| layer.size).collect();
        let image = Image::parse(&session.config(&config).await?, &sizes)?;
        let lease = self.lease(&image.layers);
        let downloads: Vec<_> = (0..layers.len())
            .map(|i| self.pull_layer(&session, &layers[i], &image.layers[i], lease.0[i].clone()))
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
        session: &Session,
        blob: &Descriptor,
        diff_id: &Digest,
        lock: Arc<LayerLock>,
    ) -> Result<()> {
        let guard = lock.lock_owned().await;
        if self.layer_path(diff_id).is_dir() {
            return Ok(());
        }
        let _permit = self.0.downloads.acquire().await.context("failed to start the download")?;
        let mut stream = session.blob(blob, MAX_UNPACKED).await?;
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
