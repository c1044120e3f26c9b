//! A bucket as a destination, through `object_store`, on a runtime of its own.

mod failure;
mod settings;
mod transport;

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::StatusCode;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutMode};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use self::failure::Failure;
pub(crate) use self::settings::Settings;
use self::transport::Transport;
use crate::{Backend, Existing, Listing, Object, already_exists, check_size, invalid};

/// A larger file is uploaded in parts, one at a time.
pub(crate) const PART_BYTES: u64 = 8 << 20;
/// S3's limit. Parts grow to stay within it.
const PARTS_MAX: u64 = 10_000;
/// Ten million objects. It also ends a listing whose pages never do.
const PAGES_MAX: usize = 10_000;
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Bucket {
    store: AmazonS3,
    without_bulk_delete: AmazonS3,
    /// Empty, or ends in a slash.
    prefix: String,
    is_anonymous: bool,
    stall_max: Duration,
    /// Started by the first request. Its thread notices when the server closes an idle connection.
    runtime: OnceLock<OwnRuntime>,
}

/// A runtime that can be dropped inside another, and does not wait for a hung DNS lookup.
struct OwnRuntime(Option<Runtime>);

impl Drop for OwnRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Bucket {
    pub(crate) fn new(bucket: &str, prefix: &str, settings: &Settings) -> Result<Bucket, String> {
        let builder = settings.builder(bucket)?.with_http_connector(Transport::new(settings)?);
        let rejected = |error| settings.redact(format!("an AWS_ variable is invalid: {error}"));
        let store = builder.clone().build().map_err(rejected)?;
        let builder = builder.with_credentials(store.credentials().clone());
        let builder = builder.with_config(AmazonS3ConfigKey::DisableBulkDelete, "true");
        Ok(Bucket {
            store,
            without_bulk_delete: builder.build().map_err(rejected)?,
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            is_anonymous: settings.flag("AWS_SKIP_SIGNATURE")?,
            stall_max: settings.stall_max()?,
            runtime: OnceLock::new(),
        })
    }

    /// Gets credentials first, so that a failure of their source is not taken for the bucket's.
    fn prepare(&self) -> io::Result<&Runtime> {
        if self.runtime.get().is_none() {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            let runtime = builder.worker_threads(1).thread_name("s3").enable_all().build()?;
            let _ = self.runtime.set(OwnRuntime(Some(runtime)));
        }
        let runtime = self.runtime.get().and_then(|own| own.0.as_ref()).expect("it is set above");
        if !self.is_anonymous {
            runtime.block_on(self.store.credentials().get_credential()).map_err(|error| {
                let cause = Failure::from(error);
                let message = format!("AWS_ACCESS_KEY_ID is not set, and getting a role's credentials failed: {cause}");
                io::Error::new(ErrorKind::PermissionDenied, message)
            })?;
        }
        Ok(runtime)
    }

    fn key(&self, name: &str) -> io::Result<Path> {
        // Unlike `Path::from`, this escapes nothing.
        Path::parse(format!("{}{name}", self.prefix)).map_err(|error| invalid(error.to_string()))
    }

    async fn has(&self, key: &Path) -> Result<bool, Failure> {
        match self.store.head(key).await.map_err(Failure::from) {
            Ok(found) if found.size > 0 => return Ok(true),
            Err(failure) if failure.is_outage() => return Err(failure),
            _ => {}
        }
        // A response to HEAD has no error code, and some servers show a directory as an empty object.
        let options = PaginatedListOptions { delimiter: Some("/".into()), max_keys: Some(1), ..Default::default() };
        let page = self.store.list_paginated(Some(key.as_ref()), options).await?;
        Ok(page.result.objects.iter().any(|object| object.location == *key))
    }

    async fn check_writable(&self, key: &Path, existing: Existing) -> io::Result<()> {
        if existing == Existing::Keep && self.has(key).await? { Err(already_exists()) } else { Ok(()) }
    }

    async fn put_whole(&self, key: &Path, bytes: Bytes, existing: Existing) -> io::Result<()> {
        if existing == Existing::Keep {
            match self.store.put_opts(key, bytes.clone().into(), PutMode::Create.into()).await.map_err(Failure::from) {
                Ok(_) => return Ok(()),
                Err(failure) => match failure.status {
                    Some(StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED) => return Err(already_exists()),
                    // The server has no conditional writes.
                    Some(StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST) => {}
                    _ => return Err(failure.into()),
                },
            }
        }
        self.store.put(key, bytes.into()).await.map_err(Failure::from)?;
        Ok(())
    }

    async fn put_parts(
        &self,
        upload: &mut dyn MultipartUpload,
        key: &Path,
        file: &File,
        existing: Existing,
    ) -> io::Result<()> {
        let bytes = file.metadata()?.len();
        let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX));
        for offset in (0..bytes.div_ceil(part_bytes)).map(|part| part * part_bytes) {
            let part = read_at(file, offset, part_bytes.min(bytes - offset))?;
            upload.put_part(part.into()).await.map_err(Failure::from)?;
        }
        self.check_writable(key, existing).await?;
        upload.complete().await.map_err(Failure::from)?;
        Ok(())
    }
}

impl Backend for Bucket {
    fn list(&self, directory: &str, after: &str) -> io::Result<Listing> {
        let prefix = if directory.is_empty() { self.prefix.clone() } else { format!("{}{directory}/", self.prefix) };
        // Leaves out the empty object that consoles create for a folder.
        let bare = |key: &Path| key.as_ref().strip_prefix(&prefix).filter(|name| !name.is_empty()).map(str::to_owned);
        let mut listing = Listing::default();
        let (mut offset, mut page_token) = ((!after.is_empty()).then(|| format!("{prefix}{after}")), None);
        for _ in 0..PAGES_MAX {
            let delimiter = Some("/".into());
            let options = PaginatedListOptions { offset: offset.take(), page_token, delimiter, ..Default::default() };
            let request = self.store.list_paginated(Some(prefix.as_str()).filter(|it| !it.is_empty()), options);
            let page = self.prepare()?.block_on(request).map_err(Failure::from)?;
            listing.directories.extend(page.result.common_prefixes.iter().filter_map(bare));
            for object in &page.result.objects {
                listing.objects.extend(bare(&object.location).map(|name| Object { name, bytes: object.size }));
            }
            page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(listing);
            }
        }
        Err(io::Error::other(format!("the listing has more than {PAGES_MAX} pages")))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        Ok(self.prepare()?.block_on(self.has(&self.key(name)?))?)
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut dyn Write) -> io::Result<()> {
        self.prepare()?.block_on(async {
            let object = self.store.get(&self.key(name)?).await.map_err(Failure::from)?;
            check_size(object.meta.size, bytes_max)?;
            let mut chunks = object.into_stream();
            // The stream resumes after an error, which would multiply the transport's limit.
            let stalled = |_| Failure::stalled(self.stall_max);
            while let Some(chunk) = timeout(self.stall_max, chunks.next()).await.map_err(stalled)? {
                into.write_all(&chunk.map_err(Failure::from)?)?;
            }
            Ok(())
        })
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.prepare()?.block_on(self.put_whole(&self.key(name)?, bytes, Existing::Replace))
    }

    fn upload(&self, name: &str, file: &File, existing: Existing) -> io::Result<()> {
        let (key, bytes) = (self.key(name)?, file.metadata()?.len());
        self.prepare()?.block_on(async {
            // Some servers ignore the condition of a write.
            self.check_writable(&key, existing).await?;
            if bytes <= PART_BYTES {
                return self.put_whole(&key, read_at(file, 0, bytes)?, existing).await;
            }
            let mut upload = self.store.put_multipart(&key).await.map_err(Failure::from)?;
            let result = self.put_parts(&mut *upload, &key, file, existing).await;
            if result.is_err() {
                // If this fails too, the parts are left to the bucket's lifecycle rule.
                let _ = timeout(ABORT_TIMEOUT, upload.abort()).await;
            }
            result
        })
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let keys = names.iter().map(|name| self.key(name)).collect::<io::Result<Vec<Path>>>()?;
        self.prepare()?.block_on(async {
            match delete_all(&self.store, keys.clone()).await {
                // Servers without bulk deletion reject it in many ways.
                Err(failure) if !failure.is_outage() => Ok(delete_all(&self.without_bulk_delete, keys).await?),
                other => Ok(other?),
            }
        })
    }
}

async fn delete_all(store: &AmazonS3, keys: Vec<Path>) -> Result<(), Failure> {
    let mut remaining = keys.len();
    let mut results = store.delete_stream(stream::iter(keys).map(Ok).boxed()).map_err(Failure::from);
    while let Some(result) = results.next().await {
        match result {
            Err(failure) if failure.kind != ErrorKind::NotFound => return Err(failure),
            _ => remaining = remaining.saturating_sub(1),
        }
    }
    // Otherwise "no such key" was the response to a whole batch.
    if remaining == 0 { Ok(()) } else { Err(Failure::not_s3()) }
}

fn read_at(file: &File, offset: u64, bytes: u64) -> io::Result<Bytes> {
    let mut buffer = vec![0; usize::try_from(bytes).map_err(io::Error::other)?];
    file.read_exact_at(&mut buffer, offset)?;
    Ok(buffer.into())
}
