//! Logs a warning for each stream and connection that this side ends with an error.
//!
//! The HTTP library resets streams without telling its caller, so the reason is read from the frames that it writes.

use std::error::Error;
use std::io::{self, IoSlice};

use super::Remote;
use super::frame::{ACK, GOAWAY, HEADER_BYTES, Header, PING, RST_STREAM};

/// How much of a GOAWAY frame is read.
const PAYLOAD_BYTES_MAX: usize = 128;

/// Follows the output of one HTTP/2 connection.
pub(super) struct Resets {
    remote: Remote,
    /// The start of the current frame.
    frame: Vec<u8>,
    bytes_to_skip: usize,
    is_silent_since_ping: bool,
}

impl Resets {
    pub(super) fn new(remote: Remote) -> Resets {
        Resets { remote, frame: Vec::new(), bytes_to_skip: 0, is_silent_since_ping: false }
    }

    pub(super) fn received(&mut self) {
        self.is_silent_since_ping = false;
    }

    /// Takes the first `written` bytes of `slices`.
    pub(super) fn sent(&mut self, slices: &[IoSlice<'_>], mut written: usize) {
        for slice in slices {
            let mut bytes = &slice[..slice.len().min(written)];
            written -= bytes.len();
            while !bytes.is_empty() {
                bytes = &bytes[self.consume(bytes)..];
            }
        }
    }

    /// Returns how many bytes it has used.
    fn consume(&mut self, bytes: &[u8]) -> usize {
        let skipped = self.bytes_to_skip.min(bytes.len());
        self.bytes_to_skip -= skipped;
        let taken = (self.bytes_wanted() - self.frame.len()).min(bytes.len() - skipped);
        self.frame.extend_from_slice(&bytes[skipped..skipped + taken]);
        if let Some(header) = Header::parse(&self.frame).filter(|_| self.frame.len() == self.bytes_wanted()) {
            self.report(header);
            self.bytes_to_skip = HEADER_BYTES + header.length - self.frame.len();
            self.frame.clear();
        }
        skipped + taken
    }

    fn bytes_wanted(&self) -> usize {
        let reset = Header::parse(&self.frame).filter(|header| matches!(header.kind, RST_STREAM | GOAWAY));
        HEADER_BYTES + reset.map_or(0, |header| header.length.min(PAYLOAD_BYTES_MAX))
    }

    fn report(&mut self, header: Header) {
        match (header.kind, &self.frame[HEADER_BYTES..]) {
            (PING, _) => self.is_silent_since_ping |= header.flags & ACK == 0,
            (RST_STREAM, [.., code @ 1..=u8::MAX]) => {
                tracing::warn!("remote-addr" = %self.remote, reason = describe(*code), "reset an HTTP/2 stream");
            }
            (GOAWAY, [_, _, _, _, _, _, _, code @ 1..=u8::MAX, detail @ ..]) => {
                closing(self.remote, format!("{} {}", describe(*code), detail.escape_ascii()).trim_end());
            }
            (GOAWAY, _) if self.is_silent_since_ping => {
                closing(self.remote, "no response to a ping within --grpc-keepalive-timeout");
            }
            _ => {}
        }
    }
}

/// RFC 9113 §7.
fn describe(code: u8) -> &'static str {
    match code {
        1 => "PROTOCOL_ERROR: the client sent a malformed frame, or a missing, invalid or forbidden header",
        2 => "INTERNAL_ERROR: the response failed",
        3 => "FLOW_CONTROL_ERROR: the client violated flow control",
        5 => "STREAM_CLOSED: the client sent on a closed stream",
        6 => "FRAME_SIZE_ERROR: the client sent a frame of an invalid size",
        7 => "REFUSED_STREAM: more than --max-concurrent-streams, or headers that are too large",
        8 => "CANCEL: the request was dropped before its response ended",
        9 => "COMPRESSION_ERROR: the client's headers cannot be decoded",
        11 => "ENHANCE_YOUR_CALM: the client exceeded a limit",
        _ => "an unknown HTTP/2 error",
    }
}

pub(super) fn closing(remote: Remote, reason: &str) {
    tracing::warn!("remote-addr" = %remote, reason, "closing connection");
}

/// Logs the error that ended a connection. It is no warning if the client left or was idle, or if a frame gave the reason.
pub(super) fn ended(remote: Remote, error: &(dyn Error + 'static)) {
    let causes = || std::iter::successors(Some(error), |&error| error.source());
    let is_ours = causes().any(|cause| {
        let kind = cause.downcast_ref::<io::Error>().map(io::Error::kind);
        matches!(kind, Some(io::ErrorKind::TimedOut | io::ErrorKind::InvalidData))
            || cause.downcast_ref::<hyper::Error>().is_some_and(|error| error.is_parse() || error.is_user())
    });
    let text = || causes().map(ToString::to_string).collect::<Vec<_>>().join(": ");
    if is_ours {
        closing(remote, &text());
    } else {
        tracing::debug!("remote-addr" = %remote, reason = text(), "connection ended");
    }
}
