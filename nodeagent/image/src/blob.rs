//! Downloads a blob, and continues with a `Range` request where a response broke off. The caller verifies the digest.

use bytes::{Buf, Bytes};
use reqwest::header::CONTENT_RANGE;
use reqwest::{Response, StatusCode};

use crate::error::{Error, Result, failed};
use crate::manifest::Descriptor;
use crate::registry::{RETRY_DELAY, Repository, request_error};

/// How many requests in a row may bring no new byte.
const MAX_FRUITLESS_REQUESTS: u32 = 3;

pub(crate) struct Blob<'a> {
    repository: &'a Repository,
    descriptor: &'a Descriptor,
    response: Response,
    /// The offset of the response's next byte. It is behind `received` if the registry ignores `Range`.
    position: u64,
    received: u64,
}

/// The offset at which a response begins.
fn start(response: &Response) -> Option<u64> {
    if response.status() != StatusCode::PARTIAL_CONTENT {
        return Some(0);
    }
    response.headers().get(CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}

async fn request(repository: &Repository, blob: &Descriptor, offset: u64) -> Result<(Response, u64)> {
    let response = repository.get("blobs", blob.digest.as_str(), offset).await?;
    match start(&response) {
        Some(start) if start <= offset => Ok((response, start)),
        _ => failed(format!("the registry did not send the range from byte {offset}")),
    }
}

impl<'a> Blob<'a> {
    pub(crate) async fn open(repository: &'a Repository, descriptor: &'a Descriptor, limit: u64) -> Result<Self> {
        if descriptor.size > limit {
            return failed(format!("blob {} is larger than {limit} bytes", descriptor.digest));
        }
        let (response, position) = request(repository, descriptor, 0)
            .await
            .map_err(|error| error.during(format!("failed to fetch blob {}", descriptor.digest)))?;
        Ok(Self { repository, descriptor, response, position, received: 0 })
    }

    /// The next bytes, or `None` after as many as the descriptor declares.
    pub(crate) async fn chunk(&mut self) -> Result<Option<Bytes>> {
        let Descriptor { digest, size, .. } = self.descriptor;
        if self.received == *size {
            return Ok(None);
        }
        let mut result = self.read().await;
        for attempt in 0..MAX_FRUITLESS_REQUESTS {
            if result.is_ok() {
                break;
            }
            tokio::time::sleep(RETRY_DELAY * attempt).await;
            result = self.resume().await;
        }
        let describe = |error: Error| error.during(format!("failed to fetch blob {digest} at byte {}", self.received));
        let chunk = result.map_err(describe)?;
        if self.received > *size { failed("the blob is larger than its manifest declares") } else { Ok(Some(chunk)) }
    }

    async fn resume(&mut self) -> Result<Bytes> {
        (self.response, self.position) = request(self.repository, self.descriptor, self.received).await?;
        self.read().await
    }

    async fn read(&mut self) -> Result<Bytes> {
        while let Some(mut chunk) = self.response.chunk().await.map_err(request_error)? {
            let known = self.received - self.position;
            self.position += chunk.len() as u64;
            if self.position > self.received {
                chunk.advance(known as usize);
                self.received = self.position;
                return Ok(chunk);
            }
        }
        failed("the response ended early")
    }
}
