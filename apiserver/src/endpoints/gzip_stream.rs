//! gzip for streaming lists.
//!
//! Guarantees: a client can decode each batch of events as soon as it has arrived, and an idle watch holds no compressor.
//!
//! Upstream ends a gzip member with each batch, but the decoders of kube-rs and httpx stop after the first member. Here the whole
//! response is one member. Each batch is deflated without reference to earlier ones, so only the checksum lasts between them.
//! Sources: RFC 1951 and 1952; apiserver 1.37 `pkg/endpoints/handlers/watch.go`.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use flate2::{Compress, CompressError, Compression, Crc, FlushCompress};
use futures::stream::{BoxStream, Stream, StreamExt as _};
use http::header::{CONTENT_ENCODING, VARY};
use http::{HeaderValue, Response};

/// A batch takes no further event once it has this size.
const BATCH_BYTES_MAX: usize = 128 << 10;
/// A smaller batch is not compressed. Most are one change, which every watcher would compress again.
const DEFLATE_BYTES_MIN: u16 = 8 << 10;
/// Deflate, without a name or a time, from an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

type Events = BoxStream<'static, Result<Bytes, Infallible>>;

/// A response with these events as its compressed body.
pub(super) fn response(events: Events) -> Response<Body> {
    let gzip = Gzip { events: Some(events), has_begun: false, checksum: Crc::new() };
    let mut response = Response::new(Body::from_stream(gzip));
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

struct Gzip {
    /// `None` after the trailer.
    events: Option<Events>,
    has_begun: bool,
    checksum: Crc,
}

impl Gzip {
    fn encode(&mut self, batch: &[u8]) -> Result<Bytes, CompressError> {
        let mut out = Vec::new();
        if !std::mem::replace(&mut self.has_begun, true) {
            out.extend(HEADER);
        }
        self.checksum.update(batch);
        if batch.len() < usize::from(DEFLATE_BYTES_MIN) {
            store(batch, false, &mut out);
            // As in a sync flush. Go's decoder holds data back until an empty block.
            store(&[], false, &mut out);
        } else {
            deflate(batch, &mut out)?;
        }
        if self.events.is_none() {
            store(&[], true, &mut out);
            out.extend(self.checksum.sum().to_le_bytes());
            out.extend(self.checksum.amount().to_le_bytes());
        }
        Ok(out.into())
    }
}

impl Stream for Gzip {
    type Item = Result<Bytes, CompressError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.events.is_none() {
            return Poll::Ready(None);
        }
        let mut batch = Vec::new();
        while let Some(events) = self.events.as_mut().filter(|_| batch.len() < BATCH_BYTES_MAX) {
            match events.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(event))) => batch.extend_from_slice(&event),
                Poll::Ready(None) => self.events = None,
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Pending => break,
            }
        }
        Poll::Ready(Some(self.encode(&batch)))
    }
}

/// Appends an uncompressed block.
fn store(data: &[u8], is_final: bool, out: &mut Vec<u8>) {
    let length = u16::try_from(data.len()).expect("it is below DEFLATE_BYTES_MIN");
    out.push(is_final.into());
    out.extend(length.to_le_bytes());
    out.extend((!length).to_le_bytes());
    out.extend_from_slice(data);
}

/// Appends compressed blocks that end with a sync flush, and so on a byte boundary.
fn deflate(data: &[u8], out: &mut Vec<u8>) -> Result<(), CompressError> {
    let mut compress = Compress::new(Compression::fast(), false);
    loop {
        out.reserve(data.len() / 2);
        let taken = usize::try_from(compress.total_in()).expect("it is part of a slice");
        compress.compress_vec(&data[taken..], out, FlushCompress::Sync)?;
        // The flush is complete once the compressor leaves room unused.
        if out.len() < out.capacity() && compress.total_in() == data.len() as u64 {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::write::GzDecoder;
    use futures::{FutureExt as _, stream};

    use super::*;

    #[tokio::test]
    async fn each_batch_can_be_decoded_on_arrival_by_a_decoder_of_one_member() {
        let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
        let events = stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok);
        let mut body = response(events.boxed()).into_body().into_data_stream();
        let mut decoder = GzDecoder::new(Vec::new());
        let noise = |length| (0..length).map(|_| rand::random()).collect::<Vec<u8>>();
        let limit = usize::from(DEFLATE_BYTES_MIN);
        for event in [noise(1), vec![b'a'; 1 << 20], noise(limit - 1), noise(limit), noise(300_000), noise(9)] {
            assert!(body.next().now_or_never().is_none(), "nothing is sent without an event");
            sender.send(Bytes::from(event.clone())).await.unwrap();
            let chunk = body.next().await.unwrap().unwrap();
            assert!(chunk.ends_with(&[0, 0, 0xff, 0xff]), "no sync flush after {} bytes", event.len());
            decoder.write_all(&chunk).unwrap();
            decoder.flush().unwrap();
            assert!(std::mem::take(decoder.get_mut()) == event, "{} bytes", event.len());
        }
        drop(sender);
        decoder.write_all(&body.next().await.unwrap().unwrap()).unwrap();
        assert!(body.next().await.is_none());
        assert!(decoder.finish().expect("the trailer matches").is_empty());
    }

    #[tokio::test]
    async fn events_that_are_ready_are_compressed_in_bounded_batches() {
        let events = stream::repeat(Ok(Bytes::from_static(&[b'a'; 1_024]))).take(4 * BATCH_BYTES_MAX / 1_024 - 1);
        let chunks: Vec<_> = response(events.boxed()).into_body().into_data_stream().collect().await;
        assert_eq!(chunks.len(), 4);
        assert!(chunks.iter().all(|chunk| chunk.as_ref().unwrap().len() < BATCH_BYTES_MAX / 20));
    }
}
