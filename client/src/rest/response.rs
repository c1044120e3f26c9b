//! Reads the body of a response into memory, up to a limit.

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;

use super::deadline::Deadline;
use super::error::{BoxError, Error};

/// The limit for a successful response. Without streaming lists, an informer lists again in one unpaged request, and Kubernetes'
/// supported maximum of 150,000 pods is 1 to 3 GiB of JSON.
pub(super) const SUCCESS_MIB_MAX: usize = 4096;
/// The limit for an error response.
pub(super) const ERROR_MIB_MAX: usize = 1;
/// A response that breaks off before this has not failed for its size.
const LARGE_BYTES: usize = 1 << 20;

/// Why a body was not read.
#[derive(Debug, thiserror::Error)]
pub(super) enum BodyError {
    #[error("the response body exceeds the limit of {0} MiB")]
    TooLarge(usize),
    #[error("the response broke off after {received} bytes")]
    Broken { received: usize, source: BoxError },
}

/// Reports progress to `deadline`, which the caller enforces.
pub(super) async fn read<B>(body: B, mib_max: usize, deadline: Option<&Deadline>) -> Result<Bytes, BodyError>
where
    B: Body<Data = Bytes, Error: Into<BoxError>>,
{
    let bytes_max = mib_max.saturating_mul(1 << 20);
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(BodyError::TooLarge(mib_max));
    }
    let (mut body, mut chunks, mut received) = (std::pin::pin!(body), Vec::new(), 0);
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| BodyError::Broken { received, source: error.into() })?;
        let Ok(chunk) = frame.into_data() else { continue };
        received += chunk.len();
        if received > bytes_max {
            return Err(BodyError::TooLarge(mib_max));
        }
        if let Some(deadline) = deadline {
            deadline.received(chunk.len());
        }
        chunks.push(chunk);
    }
    Ok(if chunks.len() == 1 { chunks.remove(0) } else { chunks.concat().into() })
}

/// Whether a response may have failed for its size. kube-apiserver cuts off a list that takes more than a minute to send.
pub(super) fn was_too_large(error: &Error) -> bool {
    let (Error::Unanswered { source, .. } | Error::Unreadable { source, .. }) = error else { return false };
    matches!(source.downcast_ref(), Some(BodyError::TooLarge(_) | BodyError::Broken { received: LARGE_BYTES.., .. }))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fairlead_http::server::{Handler, Server};
    use futures::stream::{self, StreamExt as _};
    use http::header::CONTENT_LENGTH;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;
    use crate::rest::{Client, Options, Resource};
    use fairlead_errors::chain;

    /// A body of unknown length. Its chunks share one MiB of memory.
    fn mebibytes(count: usize) -> impl Body<Data = Bytes, Error = Infallible> {
        let chunks = stream::repeat(Bytes::from(vec![b' '; 1 << 20])).take(count);
        StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk))))
    }

    /// The error of a GET whose response has an endless body, and the number of requests that were sent.
    async fn endless_response(code: u16, length: Option<u64>) -> (Error, usize) {
        let requests = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&requests);
        let service = move |_| {
            count.fetch_add(1, Ordering::Relaxed);
            let mut response = http::Response::builder().status(code).body(mebibytes(usize::MAX)).unwrap();
            response.headers_mut().extend(length.map(|length| (CONTENT_LENGTH, length.into())));
            std::future::ready(Ok::<_, Infallible>(response))
        };
        let pipe = move || {
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            fairlead_task::spawn(Server::default().serve_http2(Box::new(theirs), Handler::new(service.clone())));
            Ok(ours)
        };
        let client = Client::piped(Arc::new(pipe), Options::default()).unwrap();
        let error = client.api(&Resource::cluster("", "v1", "nodes", "Node")).get("a").await.unwrap_err();
        (error, requests.load(Ordering::Relaxed))
    }

    #[tokio::test]
    async fn a_body_of_unknown_length_is_read_up_to_the_limit() {
        assert_eq!(read(mebibytes(2), 2, None).await.unwrap().len(), 2 << 20);
        assert!(matches!(read(mebibytes(3), 2, None).await, Err(BodyError::TooLarge(2))));
    }

    #[tokio::test(start_paused = true)]
    async fn an_oversized_response_fails_without_a_retry() {
        let (error, requests) = endless_response(200, Some((4 << 30) + 1)).await;
        let expected =
            "cannot read the response to GET /api/v1/nodes/a: the response body exceeds the limit of 4096 MiB";
        assert_eq!((&*chain(&error), requests), (expected, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn an_oversized_error_response_keeps_its_status_code() {
        let (error, requests) = endless_response(404, None).await;
        assert!(error.is_not_found() && chain(&error).ends_with("exceeds the limit of 1 MiB"), "{error:?}");
        assert_eq!(requests, 1);
    }
}
