//! Uploads, whole or in parts.
//!
//! A write whose response is lost may have taken effect, so that its repetition fails. The object is then read back,
//! and the write has succeeded if the content is ours.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{MultipartId, ObjectStore, ObjectStoreExt, PutMode, PutResult};
use tokio::time::timeout;

use super::failure::Retry;
use super::{Bucket, Failure};
use crate::{Existing, Sink, already_exists};

/// Larger content is uploaded in parts, one at a time.
pub(crate) const PART_BYTES: u64 = 8 << 20;
/// S3's limit. Parts grow to stay within it.
const PARTS_MAX: u64 = 10_000;
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) enum Content<'a> {
    Memory(Bytes),
    File { file: &'a File, bytes: u64 },
}

impl Content<'_> {
    fn bytes(&self) -> u64 {
        match self {
            Content::Memory(all) => all.len() as u64,
            Content::File { bytes, .. } => *bytes,
        }
    }

    /// Up to `bytes_max` bytes. `offset` must not be beyond the end.
    fn read_at(&self, offset: u64, bytes_max: u64) -> io::Result<Bytes> {
        let length = usize::try_from(bytes_max.min(self.bytes() - offset)).map_err(io::Error::other)?;
        match self {
            Content::Memory(all) => Ok(all.slice(offset as usize..).split_to(length)),
            Content::File { file, .. } => {
                let mut buffer = vec![0; length];
                file.read_exact_at(&mut buffer, offset)?;
                Ok(buffer.into())
            }
        }
    }
}

/// Fails with `InvalidData` at the first write that differs from the content.
struct Comparison<'a> {
    content: &'a Content<'a>,
    offset: u64,
}

impl Write for Comparison<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.content.read_at(self.offset, bytes.len() as u64)? != bytes {
            return Err(ErrorKind::InvalidData.into());
        }
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sink for Comparison<'_> {
    fn discard(&mut self, bytes: u64) -> io::Result<()> {
        self.offset -= bytes;
        Ok(())
    }
}

/// Takes the result of a write with `If-None-Match`. Returns whether the server has no conditional writes.
fn is_unsupported(result: object_store::Result<PutResult>) -> Result<bool, Failure> {
    let Err(failure) = result.map_err(Failure::from) else { return Ok(false) };
    match failure.status {
        Some(StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED) => Err(already_exists().into()),
        Some(StatusCode::NOT_IMPLEMENTED | StatusCode::BAD_REQUEST) if !failure.is_outage() => Ok(true),
        _ => Err(failure),
    }
}

impl Bucket {
    pub(super) fn write(&self, key: &Path, content: &Content, existing: Existing) -> io::Result<()> {
        if content.bytes() > PART_BYTES {
            return self.write_in_parts(key, content, existing);
        }
        let bytes = content.read_at(0, PART_BYTES)?;
        match existing {
            Existing::Replace => self.request(|| self.replace(key, bytes.clone())),
            Existing::Keep => self.commit(key, content, existing, || self.create(key, bytes.clone())),
        }
    }

    async fn replace(&self, key: &Path, bytes: Bytes) -> Result<(), Failure> {
        self.store.put(key, bytes.into()).await?;
        Ok(())
    }

    async fn create(&self, key: &Path, bytes: Bytes) -> Result<(), Failure> {
        let result = self.store.put_opts(key, bytes.clone().into(), PutMode::Create.into()).await;
        if is_unsupported(result)? { self.replace(key, bytes).await } else { Ok(()) }
    }

    fn write_in_parts(&self, key: &Path, content: &Content, existing: Existing) -> io::Result<()> {
        self.request(|| self.check_writable(key, existing))?;
        let id = self.request(|| async { Ok(self.store.create_multipart(key).await?) })?;
        let result = self.send_parts(key, &id, content, existing);
        if result.is_err() {
            // If this fails too, the parts are left to the bucket's lifecycle rule.
            let once = Bucket { patience: None, ..self.clone() };
            let stalled = |_| Failure::stalled(ABORT_TIMEOUT);
            let abort =
                || async { Ok(timeout(ABORT_TIMEOUT, self.store.abort_multipart(key, &id)).await.map_err(stalled)??) };
            let _ = once.request(abort);
        }
        result
    }

    fn send_parts(&self, key: &Path, id: &MultipartId, content: &Content, existing: Existing) -> io::Result<()> {
        let part_bytes = PART_BYTES.max(content.bytes().div_ceil(PARTS_MAX));
        let mut parts = Vec::new();
        for offset in (0..content.bytes().div_ceil(part_bytes)).map(|part| part * part_bytes) {
            let (index, bytes) = (parts.len(), content.read_at(offset, part_bytes)?);
            parts
                .push(self.request(|| async { Ok(self.store.put_part(key, id, index, bytes.clone().into()).await?) })?);
        }
        let conditional =
            self.shared.builder.clone().with_http_connector(self.shared.transport.keeping_existing()).build();
        let conditional = conditional.map_err(io::Error::other)?;
        self.commit(key, content, existing, || async {
            if existing == Existing::Replace
                || is_unsupported(conditional.complete_multipart(key, id, parts.clone()).await)?
            {
                self.store.complete_multipart(key, id, parts.clone()).await?;
            }
            Ok(())
        })
    }

    /// Some servers ignore the condition of a write.
    async fn check_writable(&self, key: &Path, existing: Existing) -> Result<(), Failure> {
        if existing == Existing::Keep && self.has(key).await? { Err(already_exists().into()) } else { Ok(()) }
    }

    /// Makes the request by which the object appears, and which may fail if it is repeated.
    fn commit<F: Future<Output = Result<(), Failure>>>(
        &self,
        key: &Path,
        content: &Content,
        existing: Existing,
        write: impl Fn() -> F,
    ) -> io::Result<()> {
        let may_be_written = Cell::new(false);
        let result = self.request(|| async {
            self.check_writable(key, existing).await?;
            write()
                .await
                .inspect_err(|failure| may_be_written.set(may_be_written.get() || failure.retry != Retry::Never))
        });
        match result {
            Err(error) if may_be_written.get() => self.read_back(key, content, error),
            other => other,
        }
    }

    /// Returns the write's `error` unless the object has the content.
    fn read_back(&self, key: &Path, content: &Content, error: io::Error) -> io::Result<()> {
        let is_there = error.kind() == ErrorKind::AlreadyExists;
        // After another error, the patience may have been used up.
        let reader = Bucket { patience: self.patience.filter(|_| is_there), ..self.clone() };
        let mut comparison = Comparison { content, offset: 0 };
        match reader.download(key, content.bytes(), &mut comparison) {
            Ok(()) if comparison.offset == content.bytes() => Ok(()),
            Err(cause) if is_there && cause.kind() != ErrorKind::InvalidData => {
                Err(io::Error::other(format!("a response was lost, and reading the object back failed: {cause}")))
            }
            _ => Err(error),
        }
    }
}
