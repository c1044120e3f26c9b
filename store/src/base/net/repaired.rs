//! The stream below the HTTP library, for what that library has no setting for.
//!
//! Incoming header blocks pass through `authority`, and runs of small DATA frames through `small_frames`. Everything else is copied
//! once. Incoming DATA frames are shown to `read_ahead`, and outgoing frames to `resets`. A client that does not finish the HTTP/2
//! preface times out.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use fairlead_http::http2::{self, Extent};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;
use tokio_util::io::poll_read_buf;

use super::authority::Filter;
use super::frame::{DATA, HEADER_BYTES as FRAME_HEADER_BYTES, HEADERS, Header, PREFACE};
use super::read_ahead::ReadAhead;
use super::resets::Resets;
use super::{Remote, small_frames};

/// Bytes read from the socket at once.
const READ_BYTES: usize = 16 * 1024;

/// The server's side of a connection.
pub(super) struct Repaired<S> {
    inner: S,
    state: State,
    input: BytesMut,
    /// A frame that was looked at, on its way out.
    output: BytesMut,
    /// Runs until the first frame is complete, or the connection is known to be HTTP/1.
    opening: Option<Pin<Box<Sleep>>>,
    /// Nothing is passed on while it is full.
    read_ahead: Option<Arc<ReadAhead>>,
    authorities: Filter,
    remote: Remote,
    /// Once the connection is known to be HTTP/2.
    resets: Option<Resets>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Preface,
    FrameHeader,
    /// So many bytes of a frame that nobody looks into.
    Payload(usize),
    /// Not HTTP/2, or invalid so that the HTTP library closes the connection.
    Through,
}

impl<S> Repaired<S> {
    pub(super) fn new(inner: S, remote: Remote) -> Self {
        Self {
            inner,
            state: State::Preface,
            input: BytesMut::new(),
            output: BytesMut::new(),
            opening: None,
            read_ahead: None,
            authorities: Filter::default(),
            remote,
            resets: None,
        }
    }

    /// Starts with `input`, which was read from the connection before.
    pub(super) fn after(self, input: BytesMut) -> Self {
        Self { input, ..self }
    }

    /// Fails reads unless the client starts HTTP/1 or completes its first HTTP/2 frame within `limit`.
    pub(super) fn opening_within(self, limit: Duration) -> Self {
        Self { opening: Some(Box::pin(tokio::time::sleep(limit))), ..self }
    }

    /// Yields whenever `read_ahead` is full. Whoever polls the connection must make room.
    pub(super) fn bounded_by(self, read_ahead: Arc<ReadAhead>) -> Self {
        Self { read_ahead: Some(read_ahead), ..self }
    }

    /// Moves what can be moved to `buf`. Whether anything was.
    fn advance(&mut self, buf: &mut ReadBuf<'_>) -> bool {
        let before = buf.filled().len();
        while buf.remaining() > 0 {
            if !self.output.is_empty() {
                pass(&mut self.output, usize::MAX, buf);
                continue;
            }
            match self.state {
                State::Through if self.input.is_empty() => break,
                State::Through => {
                    pass(&mut self.input, usize::MAX, buf);
                }
                State::Preface => match starts_with_preface(&self.input) {
                    None => break,
                    Some(false) => (self.state, self.opening) = (State::Through, None),
                    Some(true) => {
                        self.output = self.input.split_to(PREFACE.len());
                        self.resets = Some(Resets::new(self.remote));
                        self.state = State::FrameHeader;
                    }
                },
                State::FrameHeader => {
                    let Some(header) = Header::parse(&self.input) else { break };
                    if header.kind == DATA {
                        let merged = small_frames::merge(&mut self.input);
                        if let Some(read_ahead) = &self.read_ahead {
                            read_ahead.count(merged.as_ref().map_or(header.length, BytesMut::len));
                        }
                        if let Some(merged) = merged {
                            self.output = merged;
                            continue;
                        }
                    }
                    if header.kind != HEADERS {
                        self.state = State::Payload(FRAME_HEADER_BYTES + header.length);
                        continue;
                    }
                    match http2::extent(&self.input) {
                        Extent::Incomplete(_) => break,
                        Extent::Bytes(bytes) => self.output = self.authorities.apply(self.input.split_to(bytes)),
                        _ => self.state = State::Through,
                    }
                }
                State::Payload(0) => (self.state, self.opening) = (State::FrameHeader, None),
                State::Payload(_) if self.input.is_empty() => break,
                State::Payload(left) => self.state = State::Payload(left - pass(&mut self.input, left, buf)),
            }
        }
        buf.filled().len() > before
    }
}

/// Moves at most `most` bytes; how many.
fn pass(from: &mut BytesMut, most: usize, to: &mut ReadBuf<'_>) -> usize {
    let count = from.len().min(most).min(to.remaining());
    to.put_slice(&from[..count]);
    from.advance(count);
    count
}

/// `None`: too little has come to tell.
fn starts_with_preface(input: &[u8]) -> Option<bool> {
    let known = input.len().min(PREFACE.len());
    match input[..known] == PREFACE[..known] {
        false => Some(false),
        true => (known == PREFACE.len()).then_some(true),
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Repaired<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.read_ahead.as_ref().is_some_and(|read_ahead| read_ahead.is_full()) {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        while !this.advance(buf) {
            if buf.remaining() == 0 {
                break;
            }
            if this.opening.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the client did not start HTTP in time",
                )));
            }
            this.input.reserve(READ_BYTES);
            let came = ready!(poll_read_buf(Pin::new(&mut this.inner), cx, &mut this.input))?;
            if let Some(resets) = &mut this.resets {
                resets.received();
            }
            if came == 0 {
                // The end: what is left of a frame can only be passed on.
                this.state = State::Through;
                this.advance(buf);
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Repaired<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[io::IoSlice::new(buf)])
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.inner).poll_write_vectored(cx, bufs))?;
        if let Some(resets) = &mut this.resets {
            resets.sent(bufs, written);
        }
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::base::net::frame::{CONTINUATION, END_HEADERS, PADDED, PRIORITY, encode};

    async fn assert_becomes(sent: &[u8], expected: &[u8]) {
        for step in [1, 7, 100_000] {
            let (mut writer, reader) = tokio::io::duplex(step);
            let (mut reader, mut received) = (Repaired::new(reader, Remote::Unix), Vec::new());
            tokio::try_join!(async move { writer.write_all(sent).await }, reader.read_to_end(&mut received)).unwrap();
            assert_eq!(received, expected, "in steps of {step}");
        }
    }

    #[tokio::test]
    async fn an_invalid_authority_is_removed_however_its_block_is_framed() {
        let (block, data) = (b"\x83\x41\x0ahttp://h:1\x86", encode(DATA, 1, 1, &[7; 3000]));
        let expected = [PREFACE, &encode(HEADERS, END_HEADERS, 1, b"\x83\x86"), &data].concat();
        for frames in [
            encode(HEADERS, END_HEADERS, 1, block),
            encode(HEADERS, END_HEADERS | PADDED | PRIORITY, 1, &[&[2, 0, 0, 0, 0, 1][..], block, &[0, 0]].concat()),
            [encode(HEADERS, 0, 1, &block[..5]), encode(CONTINUATION, END_HEADERS, 1, &block[5..])].concat(),
        ] {
            assert_becomes(&[PREFACE, &frames, &data].concat(), &expected).await;
        }
    }

    #[tokio::test]
    async fn malformed_input_and_http1_pass_unchanged() {
        let mut http2 = PREFACE.to_vec();
        http2.extend(encode(HEADERS, END_HEADERS, 1, &[0x41, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff]));
        let padded = [PREFACE, &encode(HEADERS, END_HEADERS | PADDED, 1, &[200, 1])].concat();
        http2.extend(encode(HEADERS, 0, 1, b"\x41\x01#").repeat(2));
        http2.extend([0, 0, 9, 1]);
        for bytes in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"", b"PRI * nonsense", &http2, &padded] {
            assert_becomes(bytes, bytes).await;
        }
    }
}
