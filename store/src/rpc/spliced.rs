//! Large answers, sent in the pieces in which they were read and never gathered in one buffer.
//!
//! tonic encodes a message into one growing buffer, so that ten thousand keys of 1 KiB would be copied twice more and the
//! buffer's pages be new ones each time. A service that has its message in wire form answers an empty one and lays the
//! pieces beside it; [`restore`], below tonic, puts them in its place. Promises: on the wire there is no difference.
//! The last pieces may still be being read ([`Rest`]). If that fails, the call ends with the error after a part of the message.
//! Does not: compress.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::{BufMut, Bytes, BytesMut};
use fairlead_proto::served::etcdserverpb as pb;
use http::HeaderMap;
use http_body::Frame;
use prost::Message;
use tokio::sync::mpsc;
use tonic::{Response, Status};

use crate::state::mvcc;

/// Bytes of a message's head: its flag and its length.
const HEAD_BYTES: usize = 5;

/// A body that waits beside its response. Extensions must be cloneable.
#[derive(Clone)]
struct Beside(Arc<Mutex<Option<Sent>>>);

/// Records that are still being read.
pub(super) struct Rest {
    pieces: mpsc::Receiver<Result<Bytes, Status>>,
    /// Bytes that have yet to come.
    bytes: usize,
}

/// Returns the end of a response, and the function that reads it. That never waits for the client: all its pieces fit the queue.
pub(super) fn rest(postponed: mvcc::Postponed) -> (Rest, impl FnOnce(&mvcc::View<'_>) -> Result<(), ()>) {
    let (sender, pieces) = mpsc::channel(postponed.pieces_max() + 1);
    let rest = Rest { pieces, bytes: postponed.bytes() };
    let read = move |view: &mvcc::View<'_>| {
        let mut send =
            |piece| if sender.try_send(Ok(piece)).is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) };
        postponed.read(view, &mut send).map_err(|error| drop(sender.try_send(Err(error.into()))))
    };
    (rest, read)
}

/// The bytes of a range's records, whether they have been read or not.
pub(super) fn record_bytes(ranged: &mvcc::Spliced, rest: Option<&Rest>) -> usize {
    ranged.pieces.iter().map(Bytes::len).sum::<usize>() + rest.map_or(0, |rest| rest.bytes)
}

/// The answer to a range.
///
/// # Errors
/// Where it is longer than a message can be.
pub(super) fn range(
    header: pb::ResponseHeader,
    ranged: mvcc::Spliced,
    rest: Option<Rest>,
) -> Result<Response<pb::RangeResponse>, Status> {
    // A message's fields come in the order of their numbers: header, records, `more` and `count`.
    let before = pb::RangeResponse { header: Some(header), ..Default::default() };
    let after = pb::RangeResponse { more: ranged.more, count: ranged.count, ..Default::default() }.encode_to_vec();
    let bytes = before.encoded_len() + record_bytes(&ranged, rest.as_ref()) + after.len();
    let length = u32::try_from(bytes).map_err(|_| {
        Status::resource_exhausted(format!("a response of {bytes} bytes exceeds the maximum message size; set a limit"))
    })?;
    let mut head = BytesMut::with_capacity(HEAD_BYTES + before.encoded_len());
    head.put_u8(0);
    head.put_u32(length);
    head.put_slice(&before.encode_to_vec());
    let mut pieces = VecDeque::with_capacity(ranged.pieces.len() + 1);
    pieces.push_back(head.freeze());
    pieces.extend(ranged.pieces);
    pieces.retain(|piece| !piece.is_empty());
    let sent = Sent { pieces, rest, after: after.into(), has_ended: false };
    let mut response = Response::new(pb::RangeResponse::default());
    response.extensions_mut().insert(Beside(Arc::new(Mutex::new(Some(sent)))));
    Ok(response)
}

/// Gives a response the body that was laid beside it, where there is one.
pub(super) fn restore(mut response: http::Response<Body>) -> http::Response<Body> {
    match take(response.extensions_mut()) {
        Some(sent) => response.map(|_| Body::new(sent)),
        None => response,
    }
}

fn take(extensions: &mut http::Extensions) -> Option<Sent> {
    extensions.remove::<Beside>()?.0.lock().ok()?.take()
}

/// The answer as a client reads it.
#[cfg(test)]
pub(super) async fn gathered(mut response: Response<pb::RangeResponse>) -> pb::RangeResponse {
    let Some(sent) = take(response.extensions_mut()) else { return response.into_inner() };
    let sent = http_body_util::BodyExt::collect(sent).await.expect("it cannot fail");
    assert_eq!(sent.trailers().expect("a status")[Status::GRPC_STATUS], "0");
    let sent = sent.to_bytes();
    assert_eq!(sent[1..HEAD_BYTES], u32::try_from(sent.len() - HEAD_BYTES).expect("it is small").to_be_bytes());
    pb::RangeResponse::decode(&sent[HEAD_BYTES..]).expect("a whole message")
}

/// A message, and the status of the call.
struct Sent {
    pieces: VecDeque<Bytes>,
    rest: Option<Rest>,
    /// The fields after the records.
    after: Bytes,
    has_ended: bool,
}

impl Sent {
    fn poll_piece(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if let Some(piece) = self.pieces.pop_front() {
            return Poll::Ready(Ok(Some(piece)));
        }
        let Some(rest) = self.rest.as_mut().filter(|rest| rest.bytes > 0) else {
            return Poll::Ready(Ok(Some(std::mem::take(&mut self.after)).filter(|after| !after.is_empty())));
        };
        let piece = ready!(rest.pieces.poll_recv(context)).ok_or_else(|| Status::internal("a read panicked"))??;
        rest.bytes -= piece.len();
        Poll::Ready(Ok(Some(piece)))
    }
}

impl http_body::Body for Sent {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        let status = match ready!(self.poll_piece(context)) {
            Ok(Some(piece)) => return Poll::Ready(Some(Ok(Frame::data(piece)))),
            Ok(None) => Status::ok(""),
            Err(status) => status,
        };
        self.has_ended = true;
        let mut trailers = HeaderMap::new();
        if status.add_header(&mut trailers).is_err() {
            trailers.insert(Status::GRPC_STATUS, http::HeaderValue::from(status.code() as i32));
        }
        Poll::Ready(Some(Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.has_ended
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    fn header() -> pb::ResponseHeader {
        pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 }
    }

    #[tokio::test]
    async fn a_response_carries_the_message_that_was_laid_beside_it_and_ends_well() {
        let kvs: Vec<_> = [vec![1], vec![], vec![2; 300]].map(|kv| fairlead_proto::encoded::KeyValue(kv.into())).into();
        let whole = pb::RangeResponse { header: Some(header()), kvs: kvs.clone(), more: true, count: 9 };
        let field = pb::RangeResponse { kvs, ..Default::default() }.encode_to_vec();
        let pieces = vec![Bytes::new(), Bytes::copy_from_slice(&field[..5]), Bytes::copy_from_slice(&field[5..])];
        let response = range(header(), mvcc::Spliced { pieces, more: true, count: 9 }, None).unwrap();
        let (_, message, extensions) = response.into_parts();
        assert_eq!(message, pb::RangeResponse::default());

        let mut from_tonic = http::Response::new(Body::from("to be replaced"));
        *from_tonic.extensions_mut() = extensions;
        let sent = restore(from_tonic).into_body().collect().await.unwrap();
        assert_eq!(sent.trailers().unwrap()[Status::GRPC_STATUS], "0");
        let sent = sent.to_bytes();
        let expected = whole.encode_to_vec();
        assert_eq!(sent[..HEAD_BYTES], [&[0][..], &u32::try_from(expected.len()).unwrap().to_be_bytes()].concat());
        assert_eq!(sent[HEAD_BYTES..], expected);
    }

    #[tokio::test]
    async fn a_rest_that_fails_or_stops_short_ends_the_call_with_an_error() {
        for (last, code) in [(Some(Status::data_loss("damaged")), "15"), (None, "13")] {
            let (sender, pieces) = mpsc::channel(2);
            [Ok(Bytes::from("part"))].into_iter().chain(last.map(Err)).for_each(|it| sender.try_send(it).unwrap());
            drop(sender);
            let mut response = range(header(), mvcc::Spliced::default(), Some(Rest { pieces, bytes: 9 })).unwrap();
            let sent = take(response.extensions_mut()).unwrap().collect().await.unwrap();
            assert_eq!(sent.trailers().unwrap()[Status::GRPC_STATUS], code);
        }
    }

    #[tokio::test]
    async fn another_response_is_left_as_it_is() {
        let sent = restore(http::Response::new(Body::from("as it was"))).into_body().collect().await.unwrap();
        assert_eq!(sent.to_bytes(), "as it was");
    }
}
