//! `--grpc-keepalive-min-time`: closes an HTTP/2 connection whose client pings too often.
//!
//! As in Go's gRPC server, a ping that follows the previous one within the minimum time is a strike, unless the server
//! sent headers or data in between, which clears the strikes. The third strike gets GOAWAY `too_many_pings`, on which gRPC
//! clients double their keep-alive interval. Does not: treat a connection without streams more strictly.
//! Source: gRFC A8 (client-side keepalive, "Server Enforcement").

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::connection::Remote;
use super::frame::{ACK, DATA, GOAWAY, HEADER_BYTES, HEADERS, Header, PING, PREFACE};

const STRIKES_ALLOWED: u32 = 2;
const ENHANCE_YOUR_CALM: u32 = 0xb;

/// A server's side of a connection, with its client's pings counted.
pub(super) struct PingLimit<S> {
    inner: S,
    remote: Remote,
    min_time: Duration,
    /// The part of the HTTP/2 preface that has yet to arrive; `None` once the connection is known to be HTTP/1.
    preface: Option<&'static [u8]>,
    incoming: Cursor,
    outgoing: Cursor,
    last_stream: u32,
    /// The previous ping, unless headers or data were sent after it.
    last_ping: Option<Instant>,
    strikes: u32,
}

/// Finds the frame headers in a byte stream that is cut anywhere.
#[derive(Default)]
struct Cursor {
    header: Vec<u8>,
    payload_left: usize,
}

impl Cursor {
    /// Consumes `bytes` up to the end of the next header.
    fn next(&mut self, bytes: &mut &[u8]) -> Option<Header> {
        let skipped = self.payload_left.min(bytes.len());
        self.payload_left -= skipped;
        let taken = (HEADER_BYTES - self.header.len()).min(bytes.len() - skipped);
        self.header.extend_from_slice(&bytes[skipped..skipped + taken]);
        *bytes = &bytes[skipped + taken..];
        let header = Header::parse(&self.header)?;
        self.header.clear();
        self.payload_left = header.length;
        Some(header)
    }

    fn is_between_frames(&self) -> bool {
        self.header.is_empty() && self.payload_left == 0
    }
}

impl<S: AsyncWrite + Unpin> PingLimit<S> {
    /// Wraps a stream of which nothing has been read.
    pub(super) fn new(inner: S, remote: Remote, min_time: Duration) -> PingLimit<S> {
        let (incoming, outgoing) = Default::default();
        let preface = Some(PREFACE);
        PingLimit { inner, remote, min_time, preface, incoming, outgoing, last_stream: 0, last_ping: None, strikes: 0 }
    }

    fn received(&mut self, bytes: &[u8]) {
        let Some(expected) = self.preface else { return };
        let (start, mut frames) = bytes.split_at(expected.len().min(bytes.len()));
        self.preface = expected.strip_prefix(start);
        while self.preface.is_some()
            && let Some(header) = self.incoming.next(&mut frames)
        {
            if header.kind == HEADERS {
                self.last_stream = self.last_stream.max(header.stream);
            } else if header.kind == PING && header.flags & ACK == 0 {
                let is_early = self.last_ping.replace(Instant::now()).is_some_and(|at| at.elapsed() < self.min_time);
                self.strikes += u32::from(is_early);
            }
        }
    }

    fn sent(&mut self, mut bytes: &[u8]) {
        while self.preface.is_some()
            && let Some(header) = self.outgoing.next(&mut bytes)
        {
            if matches!(header.kind, DATA | HEADERS) {
                (self.last_ping, self.strikes) = (None, 0);
            }
        }
    }

    /// Best effort: the connection is closed next, and a client that does not read is not waited for.
    fn send_goaway(&mut self, cx: &mut Context<'_>) {
        if self.outgoing.is_between_frames() {
            let payload = [&self.last_stream.to_be_bytes()[..], &ENHANCE_YOUR_CALM.to_be_bytes(), b"too_many_pings"];
            let payload = payload.concat();
            let header = Header::new(GOAWAY, 0, 0, payload.len()).encode();
            drop(Pin::new(&mut self.inner).poll_write(cx, &[&header[..], &payload].concat()));
            drop(Pin::new(&mut self.inner).poll_flush(cx));
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for PingLimit<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
        this.received(&buf.filled()[before..]);
        if this.strikes <= STRIKES_ALLOWED {
            return Poll::Ready(Ok(()));
        }
        buf.set_filled(before);
        tracing::warn!(
            "remote-addr" = %this.remote,
            "closing connection: client pings more often than --grpc-keepalive-min-time allows"
        );
        this.send_goaway(cx);
        Poll::Ready(Err(io::Error::other("too many pings")))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PingLimit<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = ready!(Pin::new(&mut this.inner).poll_write(cx, buf))?;
        this.sent(&buf[..written]);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

    use super::*;
    use crate::base::net::frame::encode;

    const MIN_TIME: Duration = Duration::from_secs(5);

    struct Pair {
        client: DuplexStream,
        server: PingLimit<DuplexStream>,
    }

    impl Pair {
        async fn open(first_bytes: &[u8]) -> Pair {
            let (client, server) = duplex(4096);
            let mut pair = Pair { client, server: PingLimit::new(server, Remote::Unix, MIN_TIME) };
            pair.send(first_bytes).await.unwrap();
            pair
        }

        /// Passes `bytes` from the client to the server, one at a time.
        async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
            for byte in bytes {
                self.client.write_u8(*byte).await?;
                assert_eq!(self.server.read_u8().await?, *byte);
            }
            Ok(())
        }

        async fn ping(&mut self) -> io::Result<()> {
            self.send(&encode(PING, 0, 0, &[0; 8])).await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn third_early_ping_gets_goaway() {
        let mut pair = Pair::open(&[PREFACE, &encode(HEADERS, 0, 7, b"x")].concat()).await;
        for _ in 0..3 {
            pair.ping().await.unwrap();
        }
        pair.ping().await.unwrap_err();
        drop(pair.server);
        let mut received = Vec::new();
        pair.client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, encode(GOAWAY, 0, 0, b"\0\0\0\x07\0\0\0\x0btoo_many_pings"));
    }

    #[tokio::test(start_paused = true)]
    async fn spaced_pings_acks_and_pings_after_data_are_no_strikes() {
        let mut pair = Pair::open(PREFACE).await;
        for _ in 0..10 {
            tokio::time::sleep(MIN_TIME).await;
            pair.ping().await.unwrap();
            pair.send(&encode(PING, ACK, 0, &[0; 8])).await.unwrap();
        }
        for _ in 0..10 {
            pair.server.write_all(&encode(DATA, 0, 1, b"event")).await.unwrap();
            pair.ping().await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn http1_bytes_are_not_read_as_frames() {
        let mut pair = Pair::open(&[b'G'; PREFACE.len()]).await;
        for _ in 0..10 {
            pair.ping().await.unwrap();
        }
    }
}
