//! Percent-encodes the characters in request targets that nginx accepts and hyper rejects, as in `?query=up{job="x"}`.
//!
//! Nothing else is changed. Over HTTP/1 no header is interpreted: a read ends with a request's head, and hyper's own view of that
//! request says what follows. After an upgrade, trailers or anything unexpected, the rest of the connection passes as it is.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use fairlead_http::Stream;
use fairlead_sync::Mutex;
use http::HeaderMap;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::frames::Frames;

/// What the next byte belongs to.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Part {
    Method,
    Path,
    Query,
    Line,
    LineStart,
    AfterHead,
    /// With the bytes that remain.
    Body(u64),
    /// With the size so far.
    ChunkSize(u64),
    ChunkExtension(u64),
    /// With the bytes that remain, including the line end.
    Chunk(u64),
    Trailers,
    #[default]
    Opaque,
}

impl Part {
    /// `None` if the byte must be encoded.
    fn after(self, byte: u8) -> Option<Part> {
        Some(match (self, byte) {
            (Part::Path, b'<' | b'>' | b'`') | (Part::Query, b'<' | b'>' | b'"') => return None,
            (Part::Method, b' ') => Part::Path,
            (Part::Path, b'?') => Part::Query,
            (Part::Path | Part::Query, b' ') => Part::Line,
            (Part::Line, b'\n') => Part::LineStart,
            (Part::LineStart | Part::Trailers, b'\r') => self,
            (Part::LineStart, b'\n') => Part::AfterHead,
            (Part::LineStart, _) => Part::Line,
            (Part::Trailers, b'\n') => Part::Method,
            (Part::Trailers, _) | (Part::ChunkSize(_), b'\n') => Part::Opaque,
            (Part::ChunkSize(size), _) => match char::from(byte).to_digit(16) {
                Some(digit) => {
                    size.checked_mul(16).map_or(Part::Opaque, |size| Part::ChunkSize(size + u64::from(digit)))
                }
                None => Part::ChunkExtension(size),
            },
            (Part::ChunkExtension(0), b'\n') => Part::Trailers,
            (Part::ChunkExtension(size), b'\n') => Part::Chunk(size.saturating_add(2)),
            _ => self,
        })
    }

    /// Moves on to the end of a head or to a byte that must be encoded, and returns how many bytes precede that.
    fn pass(&mut self, bytes: &[u8]) -> usize {
        let mut at = 0;
        while let Some(byte) = bytes.get(at) {
            match self {
                Part::Opaque => return bytes.len(),
                Part::AfterHead => break,
                Part::Body(0) => *self = Part::Method,
                Part::Chunk(0) => *self = Part::ChunkSize(0),
                Part::Body(left) | Part::Chunk(left) => {
                    let count = (*left).min((bytes.len() - at) as u64);
                    *left -= count;
                    at += count as usize;
                }
                Part::Line if *byte != b'\n' => at += bytes[at..].iter().take_while(|byte| **byte != b'\n').count(),
                _ => {
                    let Some(next) = self.after(*byte) else { break };
                    (*self, at) = (next, at + 1);
                }
            }
        }
        at
    }

    /// Encodes the rest of the target that `bytes` begin with.
    fn encode(mut self, mut bytes: &[u8]) -> Bytes {
        let mut encoded = Vec::new();
        while let (Part::Path | Part::Query, [byte, rest @ ..]) = (self, bytes) {
            match self.after(*byte) {
                Some(next) => {
                    encoded.push(*byte);
                    self = next;
                }
                None => encoded.extend(format!("%{byte:02X}").bytes()),
            }
            bytes = rest;
        }
        encoded.extend(bytes);
        encoded.into()
    }
}

/// `None` if nothing in a path and query must be encoded.
pub(super) fn encode_target(target: &[u8]) -> Option<Vec<u8>> {
    let encoded = target.iter().any(|byte| b"<>`\"".contains(byte)).then(|| Part::Path.encode(target))?;
    (encoded != target).then(|| encoded.into())
}

/// Tells the stream what follows the head that hyper has just read.
#[derive(Clone, Default)]
pub(crate) struct Framing(Arc<Mutex<Part>>);

impl Framing {
    /// `length` is `None` for a chunked body.
    pub(crate) fn announce(&self, headers: &HeaderMap, length: Option<u64>) {
        if super::headers::upgrade(headers).is_none() {
            *self.0.lock() = length.map_or(Part::ChunkSize(0), Part::Body);
        }
    }
}

pub(crate) struct Escaping {
    stream: Stream,
    part: Part,
    framing: Framing,
    /// What remains of one read.
    held: Bytes,
    /// For HTTP/2, with what has been rewritten and not yet read.
    http2: Option<(Frames, Bytes)>,
}

impl Escaping {
    pub(crate) fn new(stream: Stream) -> (Escaping, Framing) {
        let framing = Framing::default();
        (Escaping { stream, part: Part::Method, framing: framing.clone(), held: Bytes::new(), http2: None }, framing)
    }

    pub(crate) fn http2(stream: Stream) -> Escaping {
        Escaping { http2: Some((Frames::new(), Bytes::new())), ..Escaping::new(stream).0 }
    }

    fn poll_http2(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        while let Some((frames, rewritten)) = self.http2.as_mut().filter(|_| buffer.remaining() > 0) {
            if !rewritten.is_empty() {
                buffer.put_slice(&rewritten.split_to(rewritten.len().min(buffer.remaining())));
            } else if !self.held.is_empty() {
                let (mut input, mut output) = (&self.held[..], Vec::with_capacity(self.held.len()));
                while !input.is_empty() && output.len() < buffer.remaining() {
                    frames.step(&mut input, &mut output).ok_or(io::ErrorKind::InvalidData)?;
                }
                (self.held, *rewritten) = (self.held.slice_ref(input), output.into());
            } else if buffer.filled().len() > start {
                break;
            } else {
                ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
                let end = start + frames.pass(buffer.filled().len() - start);
                self.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
                buffer.set_filled(end);
                if self.held.is_empty() {
                    break;
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    fn pass(&mut self, bytes: &[u8]) -> usize {
        if self.part == Part::AfterHead {
            self.part = std::mem::take(&mut self.framing.0.lock());
        }
        self.part.pass(bytes)
    }
}

impl AsyncRead for Escaping {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.http2.is_some() {
            return self.poll_http2(context, buffer);
        }
        let start = buffer.filled().len();
        if self.held.is_empty() {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
            let end = start + self.pass(&buffer.filled()[start..]);
            self.held = Bytes::copy_from_slice(&buffer.filled()[end..]);
            buffer.set_filled(end);
        }
        while buffer.filled().len() == start && buffer.remaining() > 0 && !self.held.is_empty() {
            let held = std::mem::take(&mut self.held);
            let count = self.pass(&held[..held.len().min(buffer.remaining())]);
            buffer.put_slice(&held[..count]);
            self.held = if count == 0 { self.part.encode(&held) } else { held.slice(count..) };
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Escaping {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
