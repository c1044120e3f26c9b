//! Downloads. One that breaks resumes by range if the object is provably the same, and otherwise starts again.

use std::io::{self, ErrorKind};

use futures::StreamExt;
use http::StatusCode;
use object_store::path::Path;
use object_store::{GetOptions, GetResult, ObjectStore, ObjectStoreExt};

use super::retry::Retries;
use super::{Bucket, Failure};
use crate::{Sink, check_size};

#[derive(Default)]
struct Progress {
    written: u64,
    /// The ETag and the size of the object that the written bytes are from.
    version: Option<(String, u64)>,
}

fn version(object: &GetResult) -> Option<(String, u64)> {
    Some((object.meta.e_tag.clone()?, object.meta.size))
}

impl Bucket {
    pub(super) fn download(&self, key: &Path, bytes_max: u64, into: &mut dyn Sink) -> io::Result<()> {
        let (mut retries, mut progress, mut furthest) = (Retries::new(self.patience), Progress::default(), 0);
        while let Err(failure) = self.attempt(self.copy_rest(key, bytes_max, into, &mut progress)) {
            // Bytes that come again after a restart are no progress.
            if progress.written > furthest {
                furthest = progress.written;
                retries.reset();
            }
            self.pause(&mut retries, failure)?;
        }
        Ok(())
    }

    async fn copy_rest(
        &self,
        key: &Path,
        bytes_max: u64,
        into: &mut dyn Sink,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        let object = match self.resume(key, progress).await? {
            Some(rest) => rest,
            None => {
                let whole = self.get_whole(key).await?;
                check_size(whole.meta.size, bytes_max)?;
                if progress.written > 0 {
                    into.discard(progress.written)?;
                }
                *progress = Progress { written: 0, version: version(&whole) };
                whole
            }
        };
        let mut chunks = object.into_stream();
        while let Some(chunk) = chunks.next().await.transpose()? {
            into.write_all(&chunk)?;
            progress.written += chunk.len() as u64;
        }
        Ok(())
    }

    async fn get_whole(&self, key: &Path) -> Result<GetResult, Failure> {
        match self.store.get(key).await.map_err(Failure::from) {
            // A server may deny the read of a missing object if the credentials cannot list the whole bucket.
            Err(denied) if denied.kind == ErrorKind::PermissionDenied => match self.is_listed(key).await {
                Ok(false) => Err(Failure::of_response(StatusCode::NOT_FOUND, None, "<Code>NoSuchKey</Code>")),
                Err(failure) if failure.is_outage() => Err(failure),
                _ => Err(denied),
            },
            other => other,
        }
    }

    /// None if the download must start from the beginning.
    async fn resume(&self, key: &Path, progress: &Progress) -> Result<Option<GetResult>, Failure> {
        let Some((_, bytes)) = progress.version.as_ref().filter(|_| progress.written > 0) else { return Ok(None) };
        let options = GetOptions { range: Some((progress.written..*bytes).into()), ..Default::default() };
        match self.store.get_opts(key, options).await.map_err(Failure::from) {
            Ok(rest) => Ok(Some(rest).filter(|rest| version(rest) == progress.version)),
            Err(failure) if failure.is_outage() => Err(failure),
            // The server has no ranges, or the object has shrunk. Any other error comes again.
            Err(_) => Ok(None),
        }
    }
}
