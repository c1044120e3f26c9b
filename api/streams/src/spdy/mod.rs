//! SPDY/3.1 as Kubernetes uses it: clients open streams, servers accept them, and either side half-closes or resets them.
//!
//! Settings, priorities and window updates are ignored, because the Go implementation neither sends nor honours them.
//!
//! A client pings only while it has nothing to read. A Go server closes its socket as soon as it has written everything, and a frame
//! that arrives after that makes its kernel discard what is still unsent.

mod dictionary;
mod headers;

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use fairlead_sync::Mutex;
use futures::future::{BoxFuture, FutureExt as _};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::Io;
use crate::link::{CHUNK, Duplex, Frame, Link, Outbox, PING_PERIOD};
use headers::{Decoder, Encoder, Headers};

/// Streams that may be open on one connection. A forwarded TCP connection takes two.
pub(crate) const STREAMS_MAX: usize = 1024;
const CONTROL_FRAME_MAX: usize = 64 * 1024;
/// Responses to the peer's control frames that may wait to be sent.
const RESPONSES_MAX: usize = 256;

const CONTROL: u32 = 0x8000_0000;
const VERSION: u32 = 3;
const FLAG_FIN: u8 = 1;

const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const HEADERS: u16 = 8;

const REFUSED_STREAM: u32 = 3;
const CANCEL: u32 = 5;

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Client,
    Server,
}

impl Role {
    /// Clients number their pings odd and servers even.
    fn ping_id(self) -> u32 {
        if self == Role::Client { 1 } else { 2 }
    }
}

struct Entry {
    /// `None` once the peer has finished its side.
    sender: Option<mpsc::Sender<Bytes>>,
    reset: CancellationToken,
}

#[derive(Clone)]
struct Streams {
    link: Link,
    table: Arc<Mutex<HashMap<u32, Entry>>>,
}

impl Streams {
    fn add(&self, id: u32) -> Duplex {
        let (sender, duplex) = self.link.stream(id, Arc::new(Registration { id, streams: self.clone() }));
        let mut table = self.table.lock();
        if !self.link.ended.is_cancelled() {
            table.insert(id, Entry { sender: Some(sender), reset: duplex.writer.reset.clone() });
        }
        duplex
    }

    fn finish(&self, id: u32) {
        if let Some(entry) = self.table.lock().get_mut(&id) {
            entry.sender = None;
        }
    }
}

/// Removes a stream when both its halves are dropped, and stops a peer that may still send on it.
struct Registration {
    id: u32,
    streams: Streams,
}

impl Drop for Registration {
    fn drop(&mut self) {
        let entry = self.streams.table.lock().remove(&self.id);
        if entry.is_some_and(|entry| entry.sender.is_some()) {
            self.streams.link.send(Frame::Reset(self.id, CANCEL), None);
        }
    }
}

/// A stream that the peer has opened.
pub(crate) struct Incoming {
    pub(crate) id: u32,
    headers: Headers,
    pub(crate) duplex: Duplex,
}

impl Incoming {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// One connection.
pub(crate) struct Session {
    streams: Streams,
    incoming: mpsc::Receiver<Incoming>,
    next_id: u32,
}

impl Session {
    /// Nothing is sent or received unless the returned future is polled.
    pub(crate) fn new<'a>(
        io: impl Io + 'a,
        role: Role,
        idle_timeout: Option<Duration>,
    ) -> (Session, BoxFuture<'a, ()>) {
        let (link, outbox) = Link::new();
        let streams = Streams { link, table: Arc::default() };
        let (accepted, incoming) = mpsc::channel(16);
        let session = Session { streams: streams.clone(), incoming, next_id: 1 };
        let connection = async move {
            let (input, output) = tokio::io::split(io);
            let responses = Arc::new(Semaphore::new(RESPONSES_MAX));
            let receiver =
                Receiver { streams: &streams, role, decoder: Decoder::new(), accepted, responses, last_id: 0 };
            streams.link.drive(receiver.run(BufReader::new(input)), send(output, outbox, role), idle_timeout).await;
            streams.table.lock().clear();
        };
        (session, connection.boxed())
    }

    pub(crate) fn link(&self) -> Link {
        self.streams.link.clone()
    }

    /// Opens a stream, and waits until the peer has accepted it: the Go implementation discards data that arrives earlier.
    pub(crate) async fn open(&mut self, headers: &[(&str, &str)]) -> io::Result<Duplex> {
        let id = self.next_id;
        self.next_id += 2;
        let mut duplex = self.streams.add(id);
        let headers = headers.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        self.streams.link.send(Frame::Open(id, headers), None);
        if duplex.reader.accepted().await { Ok(duplex) } else { Err(io::Error::other("the stream was refused")) }
    }

    /// The next stream that the peer opens; `None` when the connection has ended. Cancel safe.
    pub(crate) async fn accept(&mut self) -> Option<Incoming> {
        self.incoming.recv().await
    }
}

struct Receiver<'a> {
    streams: &'a Streams,
    role: Role,
    decoder: Decoder,
    accepted: mpsc::Sender<Incoming>,
    responses: Arc<Semaphore>,
    last_id: u32,
}

impl Receiver<'_> {
    async fn run(mut self, mut input: impl AsyncBufRead + Unpin) -> io::Result<()> {
        loop {
            if self.role == Role::Client {
                let Ok(filled) = timeout(PING_PERIOD, input.fill_buf()).await else {
                    // A full queue shows that the peer does not read, which no further ping would change.
                    if let Ok(permit) = Arc::clone(&self.responses).try_acquire_owned() {
                        self.streams.link.send(Frame::Ping, Some(permit));
                    }
                    continue;
                };
                filled?;
            }
            let first = match input.read_u32().await {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                first => first?,
            };
            let second = input.read_u32().await?;
            let (is_last, length) = ((second >> 24) as u8 & FLAG_FIN != 0, (second & 0x00ff_ffff) as usize);
            if first & CONTROL == 0 {
                self.data(&mut input, first, length).await?;
                if is_last {
                    self.streams.finish(first);
                }
                continue;
            }
            if (first & !CONTROL) >> 16 != VERSION || length > CONTROL_FRAME_MAX {
                return Err(invalid("SPDY control frame of another version, or too large"));
            }
            let mut payload = vec![0; length];
            input.read_exact(&mut payload).await?;
            self.control(first as u16, is_last, &payload).await?;
        }
    }

    async fn data(&mut self, input: &mut (impl AsyncRead + Unpin), id: u32, mut length: usize) -> io::Result<()> {
        while length > 0 {
            let mut piece = vec![0; length.min(CHUNK)];
            length -= input.read_exact(&mut piece).await?;
            self.streams.link.touch();
            self.deliver(id, piece.into()).await;
        }
        Ok(())
    }

    /// Data for a stream that is closed or no longer read is discarded.
    async fn deliver(&mut self, id: u32, piece: Bytes) {
        let sender = self.streams.table.lock().get(&id).and_then(|entry| entry.sender.clone());
        if let Some(sender) = sender {
            drop(sender.send(piece).await);
        }
    }

    async fn control(&mut self, kind: u16, is_last: bool, mut payload: &[u8]) -> io::Result<()> {
        if !matches!(kind, SYN_STREAM | SYN_REPLY | RST_STREAM | PING | HEADERS) {
            return Ok(());
        }
        let number = payload.try_get_u32().map_err(invalid)?;
        let id = number & !CONTROL;
        match kind {
            SYN_STREAM => {
                // The associated stream, the priority and the slot come first.
                let headers = self.decoder.decode(payload.get(6..).unwrap_or_default())?;
                self.accept(id, headers).await?;
            }
            RST_STREAM => {
                if let Some(entry) = self.streams.table.lock().remove(&id) {
                    entry.reset.cancel();
                }
            }
            PING if number % 2 != self.role.ping_id() % 2 => {
                self.streams.link.touch();
                self.respond(Frame::Pong(number)).await;
            }
            PING => {}
            _ => {
                // Unused, but each block advances the compression state.
                self.decoder.decode(payload)?;
                if kind == SYN_REPLY {
                    self.deliver(id, Bytes::new()).await;
                }
            }
        }
        if is_last && kind != PING {
            self.streams.finish(id);
        }
        Ok(())
    }

    async fn accept(&mut self, id: u32, headers: Headers) -> io::Result<()> {
        if id <= self.last_id {
            return Err(invalid("SPDY stream IDs must increase"));
        }
        self.last_id = id;
        if self.role == Role::Client || self.streams.table.lock().len() >= STREAMS_MAX {
            self.respond(Frame::Reset(id, REFUSED_STREAM)).await;
            return Ok(());
        }
        self.respond(Frame::Accept(id)).await;
        drop(self.accepted.send(Incoming { id, headers, duplex: self.streams.add(id) }).await);
        Ok(())
    }

    async fn respond(&mut self, frame: Frame) {
        self.streams.link.send(frame, Arc::clone(&self.responses).acquire_owned().await.ok());
    }
}

fn encode(first: u32, flags: u8, payload: &[&[u8]]) -> Vec<u8> {
    let length: usize = payload.iter().map(|part| part.len()).sum();
    let mut frame = Vec::with_capacity(8 + length);
    frame.extend(first.to_be_bytes());
    frame.extend((u32::from(flags) << 24 | length as u32).to_be_bytes());
    payload.iter().for_each(|part| frame.extend_from_slice(part));
    frame
}

async fn send(mut output: impl AsyncWrite + Unpin, mut outbox: Outbox, role: Role) -> io::Result<()> {
    let control = |kind: u16, payload: &[&[u8]]| encode(CONTROL | VERSION << 16 | u32::from(kind), 0, payload);
    let mut encoder = Encoder::new()?;
    loop {
        let frame = if role == Role::Client { outbox.next_queued().await } else { outbox.next().await };
        let bytes = match frame {
            Frame::Data(id, data) => encode(id, 0, &[&data]),
            Frame::Finish(id) => encode(id, FLAG_FIN, &[]),
            Frame::Open(id, headers) => control(SYN_STREAM, &[&id.to_be_bytes(), &[0; 6], &encoder.encode(&headers)?]),
            Frame::Accept(id) => control(SYN_REPLY, &[&id.to_be_bytes(), &encoder.encode(&[])?]),
            Frame::Reset(id, status) => control(RST_STREAM, &[&id.to_be_bytes(), &status.to_be_bytes()]),
            Frame::Ping => control(PING, &[&role.ping_id().to_be_bytes()]),
            Frame::Pong(id) => control(PING, &[&id.to_be_bytes()]),
            Frame::Close => return output.shutdown().await,
        };
        output.write_all(&bytes).await?;
        output.flush().await?;
    }
}
