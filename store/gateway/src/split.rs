//! Finds the JSON objects in a byte stream, however it is cut into chunks.
//!
//! Only strings and brackets are followed here; the syntax within an object is checked when it is parsed.

use std::time::Duration;

use bytes::{Buf as _, Bytes};
use futures::StreamExt as _;
use futures::stream::BoxStream;

use crate::error::{Code, Error};

/// Nested objects and arrays in a request: the most that `serde_json` parses. A nested Txn takes three levels.
const DEPTH_MAX: usize = 127;

/// Time for a client to send the request of a call that takes only one.
const SINGLE_REQUEST_TIME_MAX: Duration = Duration::from_secs(60);

/// What a client sends.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, Error>>;

/// The objects that a client sends.
pub(crate) struct Objects {
    chunks: Chunks,
    unread: Bytes,
    splitter: Splitter,
    is_body: bool,
}

impl Objects {
    /// The objects in an HTTP request body, each of at most `bytes_max`.
    pub(crate) fn of_body(chunks: Chunks, bytes_max: usize) -> Objects {
        Objects { chunks, unread: Bytes::new(), splitter: Splitter::new(bytes_max), is_body: true }
    }

    /// The objects in the messages of a WebSocket.
    pub(crate) fn of_websocket(chunks: Chunks, bytes_max: usize) -> Objects {
        Objects { is_body: false, ..Objects::of_body(chunks, bytes_max) }
    }

    /// The next object; `None` at the end of the input.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            if let Some(object) = self.splitter.take(&mut self.unread)? {
                return Ok(Some(object));
            }
            match self.chunks.next().await {
                Some(chunk) => self.unread = chunk?,
                None => return self.splitter.finish().map(|()| None),
            }
        }
    }

    /// The first object. As in etcd, no input means an empty request, and what follows the object is ignored.
    pub(crate) async fn single(mut self) -> Result<Bytes, Error> {
        let read = async {
            let Some(object) = self.next().await? else { return Ok(Bytes::from_static(b"{}")) };
            // An HTTP/1.1 connection can be used again only if the body has been read to its end.
            let mut ignored = 0;
            while self.is_body
                && ignored <= self.splitter.bytes_max
                && let Some(chunk) = self.chunks.next().await
            {
                ignored += chunk?.len();
            }
            Ok(object)
        };
        let late = |_| Error::new(Code::DEADLINE_EXCEEDED, "timed out waiting for the request body");
        tokio::time::timeout(SINGLE_REQUEST_TIME_MAX, read).await.map_err(late)?
    }
}

#[derive(Clone, Copy)]
enum Position {
    OutsideString,
    InString,
    AfterBackslash,
}

struct Splitter {
    bytes_max: usize,
    /// The start of an object that is not complete yet.
    partial: Vec<u8>,
    depth: usize,
    position: Position,
}

impl Splitter {
    fn new(bytes_max: usize) -> Splitter {
        Splitter { bytes_max, partial: Vec::new(), depth: 0, position: Position::OutsideString }
    }

    /// Consumes `input` up to the end of the next object, or all of it.
    fn take(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, Error> {
        if self.depth == 0 {
            input.advance(input.len() - input.trim_ascii_start().len());
            if let Some(first) = input.first().filter(|first| **first != b'{') {
                let found = first.escape_ascii();
                return Err(Error::invalid(format!("invalid JSON: a request must start with '{{', not '{found}'")));
            }
        }
        let allowed = input.len().min(self.bytes_max - self.partial.len());
        match self.find_end(&input[..allowed])? {
            Some(end) if self.partial.is_empty() => Ok(Some(input.split_to(end))),
            Some(end) => {
                self.partial.extend_from_slice(&input.split_to(end));
                Ok(Some(std::mem::take(&mut self.partial).into()))
            }
            None if allowed < input.len() => {
                let message = format!("JSON request is larger than max ({} bytes)", self.bytes_max);
                Err(Error::new(Code::RESOURCE_EXHAUSTED, message))
            }
            None => {
                self.partial.extend_from_slice(&std::mem::take(input));
                Ok(None)
            }
        }
    }

    fn find_end(&mut self, bytes: &[u8]) -> Result<Option<usize>, Error> {
        for (at, byte) in bytes.iter().enumerate() {
            match (self.position, byte) {
                (Position::InString, b'"') => self.position = Position::OutsideString,
                (Position::InString, b'\\') => self.position = Position::AfterBackslash,
                (Position::AfterBackslash, _) | (Position::OutsideString, b'"') => self.position = Position::InString,
                (Position::OutsideString, b'{' | b'[') if self.depth == DEPTH_MAX => {
                    return Err(Error::invalid(format!("invalid JSON: nested deeper than {DEPTH_MAX} levels")));
                }
                (Position::OutsideString, b'{' | b'[') => self.depth += 1,
                (Position::OutsideString, b'}' | b']') => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        return Ok(Some(at + 1));
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    fn finish(&self) -> Result<(), Error> {
        if self.depth == 0 { Ok(()) } else { Err(Error::invalid("unexpected EOF")) }
    }
}

/// The objects in `bytes`, read `chunk` bytes at a time, up to the first error.
#[cfg(any(test, fuzzing))]
pub(crate) fn in_chunks(bytes: &[u8], chunk: usize, bytes_max: usize) -> Vec<Result<Bytes, Error>> {
    use futures::FutureExt as _;

    let chunks: Vec<_> = bytes.chunks(chunk).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
    let mut objects = Objects::of_body(futures::stream::iter(chunks).boxed(), bytes_max);
    let mut found = Vec::new();
    while !matches!(found.last(), Some(Err(_)))
        && let Some(next) = objects.next().now_or_never().expect("the input is ready").transpose()
    {
        found.push(next);
    }
    found
}
