//! A bucket as a destination, through `object_store`, on a runtime of its own.

mod failure;
mod profile;
mod read;
mod retry;
mod settings;
mod transport;
mod wording;
mod write;

use std::collections::HashSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};
use tokio::runtime::Runtime;

use self::failure::Failure;
pub use self::profile::parse_profile;
use self::retry::Retries;
pub(crate) use self::settings::Settings;
use self::transport::Transport;
use self::wording::Wording;
use self::write::Content;
#[cfg(test)]
pub(crate) use self::write::PART_BYTES;
use crate::{Backend, Existing, Listing, Object, Sink, invalid};

/// Ten million objects. It also ends a listing whose pages never do.
const PAGES_MAX: usize = 10_000;
/// S3's limit for a bulk deletion.
const DELETE_KEYS_MAX: usize = 1000;
/// Without bulk deletion, `object_store` sends this many requests at once.
const DELETE_SINGLY_KEYS_MAX: usize = 20;

#[derive(Clone)]
pub(crate) struct Bucket {
    shared: Arc<Shared>,
    /// Makes no retries: [`Bucket::pause`] decides on them.
    store: AmazonS3,
    without_bulk_delete: AmazonS3,
    patience: Option<Duration>,
    notify: Option<fn(&str)>,
}

/// What copies with another patience or stall limit have in common.
struct Shared {
    builder: AmazonS3Builder,
    transport: Transport,
    bucket: String,
    /// Empty, or ends in a slash.
    prefix: String,
    is_anonymous: bool,
    wording: Wording,
    profile_note: String,
    /// Whether any request has got further than an unknown host, a refused connection or missing credentials.
    was_reached: AtomicBool,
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

/// A client with bulk deletion, and one without.
fn clients(builder: &AmazonS3Builder, transport: Transport) -> object_store::Result<(AmazonS3, AmazonS3)> {
    let builder = builder.clone().with_http_connector(transport);
    Ok((builder.clone().build()?, builder.with_config(AmazonS3ConfigKey::DisableBulkDelete, "true").build()?))
}

impl Bucket {
    pub(crate) fn new(bucket: &str, prefix: &str, settings: &Settings) -> Result<Bucket, String> {
        let (builder, transport) = (settings.builder(bucket)?, Transport::new(settings)?);
        let rejected = |error| settings.redact(format!("an AWS_ variable is invalid: {error}"));
        let with_retries = builder.clone().with_http_connector(transport.clone()).build().map_err(rejected)?;
        let builder = builder.with_credentials(with_retries.credentials().clone());
        let builder = builder.with_retry(RetryConfig { max_retries: 0, ..Default::default() });
        let (store, without_bulk_delete) = clients(&builder, transport.clone()).map_err(rejected)?;
        let shared = Shared {
            builder,
            transport,
            bucket: bucket.into(),
            prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
            is_anonymous: settings.flag("AWS_SKIP_SIGNATURE")?,
            wording: settings.wording.clone(),
            profile_note: settings.profile_note.clone(),
            was_reached: AtomicBool::new(false),
            runtime: OnceLock::new(),
        };
        Ok(Bucket { shared: Arc::new(shared), store, without_bulk_delete, patience: None, notify: None })
    }

    /// Gets credentials first, so that a failure of their source is not taken for the bucket's.
    fn prepare(&self) -> Result<&Runtime, Failure> {
        let shared = &*self.shared;
        if shared.runtime.get().is_none() {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            let runtime = builder.worker_threads(1).thread_name("s3").enable_all().build()?;
            let _ = shared.runtime.set(OwnRuntime(Some(runtime)));
        }
        let runtime = shared.runtime.get().and_then(|own| own.0.as_ref()).expect("it is set above");
        if !shared.is_anonymous {
            let credentials = runtime.block_on(self.store.credentials().get_credential());
            credentials.map_err(|error| Failure::of_credentials(&error.into(), &shared.profile_note))?;
        }
        Ok(runtime)
    }

    fn attempt<T>(&self, request: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        let result = self.prepare()?.block_on(request);
        if !result.as_ref().is_err_and(|failure| failure.is_unreachable) {
            self.shared.was_reached.store(true, Ordering::Relaxed);
        }
        result
    }

    /// Waits until the next attempt is due, or returns the failure if there will be none.
    fn pause(&self, retries: &mut Retries, failure: Failure) -> io::Result<()> {
        let was_reached = self.shared.was_reached.load(Ordering::Relaxed);
        let Some(pause) = retries.after(&failure, was_reached, Instant::now()) else {
            let waited = retries.exhausted().map(|patience| format!("; gave up after {patience:?}"));
            return Err(self.error(&failure, &waited.unwrap_or_default()));
        };
        if let Some((notify, left)) = self.notify.zip(pause.left) {
            let (length, left) = (pause.length.as_secs_f32(), left.as_secs_f32());
            let cause = self.error(&failure, &format!("; retrying in {length:.1} s, with {left:.0} s left"));
            notify(&format!("a request to s3://{} failed: {cause}", self.shared.bucket));
        }
        std::thread::sleep(pause.length);
        Ok(())
    }

    fn error(&self, failure: &Failure, suffix: &str) -> io::Error {
        io::Error::new(failure.kind, self.shared.wording.apply(&failure.to_string()) + suffix)
    }

    /// Repeats a request until it succeeds or is given up.
    fn request<T, F: Future<Output = Result<T, Failure>>>(&self, request: impl Fn() -> F) -> io::Result<T> {
        let mut retries = Retries::new(self.patience);
        loop {
            match self.attempt(request()) {
                Ok(value) => return Ok(value),
                Err(failure) => self.pause(&mut retries, failure)?,
            }
        }
    }

    fn key(&self, name: &str) -> io::Result<Path> {
        // Unlike `Path::from`, this escapes nothing.
        Path::parse(format!("{}{name}", self.shared.prefix)).map_err(|error| invalid(error.to_string()))
    }

    async fn list_first(&self, prefix: &str) -> Result<PaginatedListResult, Failure> {
        let options = PaginatedListOptions { delimiter: Some("/".into()), max_keys: Some(1), ..Default::default() };
        Ok(self.store.list_paginated(Some(prefix), options).await?)
    }

    /// Denied access is an error, never absence.
    async fn has(&self, key: &Path) -> Result<bool, Failure> {
        match self.store.head(key).await.map_err(Failure::from) {
            Ok(found) if found.size > 0 => return Ok(true),
            Err(failure) if failure.is_outage() => return Err(failure),
            _ => {}
        }
        // A response to HEAD has no error code, and some servers show a directory as an empty object.
        self.is_listed(key).await
    }

    async fn is_listed(&self, key: &Path) -> Result<bool, Failure> {
        Ok(self.list_first(key.as_ref()).await?.result.objects.iter().any(|object| object.location == *key))
    }
}

impl Backend for Bucket {
    fn list(&self, directory: &str, after: &str) -> io::Result<Listing> {
        let root = &self.shared.prefix;
        let prefix = if directory.is_empty() { root.clone() } else { format!("{root}{directory}/") };
        // Leaves out the empty object that consoles create for a folder.
        let bare = |key: &Path| key.as_ref().strip_prefix(&prefix).filter(|name| !name.is_empty()).map(str::to_owned);
        let (mut listing, mut tokens) = (Listing::default(), HashSet::new());
        let (mut offset, mut page_token) = ((!after.is_empty()).then(|| format!("{prefix}{after}")), None);
        for _ in 0..PAGES_MAX {
            let delimiter = Some("/".into());
            let options = PaginatedListOptions { offset: offset.take(), page_token, delimiter, ..Default::default() };
            let filter = Some(prefix.as_str()).filter(|it| !it.is_empty());
            let page = self.request(|| async { Ok(self.store.list_paginated(filter, options.clone()).await?) })?;
            listing.directories.extend(page.result.common_prefixes.iter().filter_map(bare));
            for object in &page.result.objects {
                listing.objects.extend(bare(&object.location).map(|name| Object { name, bytes: object.size }));
            }
            page_token = page.page_token.filter(|token| !token.is_empty());
            let Some(token) = &page_token else { return Ok(listing) };
            if !tokens.insert(token.clone()) {
                return Err(self.error(&Failure::cut_listing(), ""));
            }
        }
        Err(io::Error::other(format!("the listing has more than {PAGES_MAX} pages")))
    }

    fn exists(&self, name: &str) -> io::Result<bool> {
        let key = self.key(name)?;
        self.request(|| async {
            match self.has(&key).await {
                // Credentials that may list `name/` but not `name` are for a directory with that name.
                Err(failure) if failure.kind == ErrorKind::PermissionDenied => {
                    self.list_first(&format!("{key}/")).await.map(|_| false)
                }
                other => other,
            }
        })
    }

    fn read(&self, name: &str, bytes_max: u64, into: &mut dyn Sink) -> io::Result<()> {
        self.download(&self.key(name)?, bytes_max, into)
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        self.write(&self.key(name)?, &Content::Memory(bytes), Existing::Replace)
    }

    fn upload(&self, name: &str, file: &File, existing: Existing) -> io::Result<()> {
        self.write(&self.key(name)?, &Content::File { file, bytes: file.metadata()?.len() }, existing)
    }

    fn delete(&self, names: &[String]) -> io::Result<()> {
        let keys = names.iter().map(|name| self.key(name)).collect::<io::Result<Vec<Path>>>()?;
        // Each batch has its own retries, and a failure does not repeat the batches before it.
        keys.chunks(DELETE_KEYS_MAX).try_for_each(|batch| {
            let is_deleted = self.request(|| async {
                match delete_all(&self.store, batch.to_vec()).await {
                    // Servers without bulk deletion reject it in many ways.
                    Err(failure) if !failure.is_outage() => Ok(false),
                    other => other.map(|()| true),
                }
            })?;
            let mut rest = batch.chunks(DELETE_SINGLY_KEYS_MAX).filter(|_| !is_deleted);
            rest.try_for_each(|keys| self.request(|| delete_all(&self.without_bulk_delete, keys.to_vec())))
        })
    }

    fn patient(&self, patience: Duration, notify: Option<fn(&str)>) -> Option<Arc<dyn Backend>> {
        Some(Arc::new(Bucket { patience: Some(patience), notify, ..self.clone() }))
    }

    fn with_stall_limit(&self, limit: Duration) -> Option<Arc<dyn Backend>> {
        let built = clients(&self.shared.builder, self.shared.transport.with_stall_limit(limit));
        let (store, without_bulk_delete) = built.expect("`new` has built clients from the same settings");
        Some(Arc::new(Bucket { store, without_bulk_delete, ..self.clone() }))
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
