//! Requests with `grpc-encoding: gzip`: their messages are decompressed before a service sees them.
//!
//! The receive limit applies to a message after decompression too, and no more than the limit is ever inflated at once.
//! Does not: compress responses. Source: gRPC `doc/compression.md`; the error messages are those of Go's gRPC.

use std::io::Read as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use http::{HeaderMap, HeaderName};
use http_body::Frame;
use tonic::Status;

static ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");

/// Bytes before a message: its compressed flag and its length.
const PREFIX_BYTES: usize = 5;
const COMPRESSED: u8 = 1;

/// Removes `grpc-encoding: gzip` from `headers`, and returns whether it was there.
pub(super) fn take_encoding(headers: &mut HeaderMap) -> bool {
    headers.get(&ENCODING).is_some_and(|encoding| encoding == "gzip") && headers.remove(&ENCODING).is_some()
}

/// A request body with its messages decompressed.
pub(super) struct Decompressed {
    body: Body,
    input: BytesMut,
    bytes_max: usize,
}

impl Decompressed {
    /// `body` must already reject messages whose compressed size is above the limit: a message is buffered whole.
    pub(super) fn new(body: Body, bytes_max: usize) -> Decompressed {
        Decompressed { body, input: BytesMut::new(), bytes_max }
    }

    /// Takes the next message with its prefix, if all of it has arrived.
    fn take_message(&mut self) -> Option<BytesMut> {
        let [_, length @ ..] = *self.input.first_chunk::<PREFIX_BYTES>()?;
        let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
        (self.input.len() >= end).then(|| self.input.split_to(end))
    }
}

fn decompress(message: BytesMut, bytes_max: usize) -> Result<Bytes, Status> {
    if message[0] != COMPRESSED {
        return Ok(message.freeze());
    }
    let mut plain = vec![0; PREFIX_BYTES];
    let length = MultiGzDecoder::new(&message[PREFIX_BYTES..])
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut plain)
        .map_err(|error| Status::internal(format!("grpc: failed to decompress the received message: {error}")))?;
    let length = u32::try_from(length).ok().filter(|_| length <= bytes_max).ok_or_else(|| {
        Status::resource_exhausted(format!("grpc: received message after decompression larger than max {bytes_max}"))
    })?;
    plain[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    Ok(plain.into())
}

impl http_body::Body for Decompressed {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            // A few bytes from the socket can hold many large messages: let other tasks run between them.
            let budget = ready!(tokio::task::coop::poll_proceed(cx));
            if let Some(message) = self.take_message() {
                budget.made_progress();
                return Poll::Ready(Some(decompress(message, self.bytes_max).map(Frame::data).map_err(Into::into)));
            }
            drop(budget);
            match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()? {
                Some(frame) => self.input.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None if self.input.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err(Status::internal("unexpected EOF").into()))),
            }
        }
    }
}

/// Decompresses any bytes as a request body: what comes out is whole messages, none inflated beyond the limit.
#[cfg(any(test, fuzzing))]
pub(crate) fn fuzz(data: &[u8]) {
    use futures::FutureExt as _;
    use http_body_util::BodyExt as _;

    const BYTES_MAX: usize = 1_000;
    let mut body = Decompressed::new(Body::from(data.to_vec()), BYTES_MAX);
    while let Some(Some(Ok(frame))) = body.frame().now_or_never() {
        let message = frame.into_data().expect("only data comes out");
        let length = message.len() - PREFIX_BYTES;
        assert!(message[0] != COMPRESSED && length <= BYTES_MAX.max(data.len()));
        assert_eq!(message[1..PREFIX_BYTES], (length as u32).to_be_bytes());
    }
}
