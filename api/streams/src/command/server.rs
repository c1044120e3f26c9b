//! The server side of exec and attach.

use std::time::Duration;

use futures::StreamExt as _;
use http::{HeaderMap, Response};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::messages::{STATUS_START, decode_sizes, encode_outcome};
use super::{Options, Outcome, STREAM_CREATION_TIMEOUT, Streams, V4};
use crate::link::{Duplex, Frame};
use crate::spdy::{Role, Session};
use crate::upgrade::{Handshake, Rejection, is_spdy, offers_websocket};
use crate::{Io, websocket};

const V3: &str = "v3.channel.k8s.io";
const V5: &str = "v5.channel.k8s.io";
const OVER_SPDY: [&str; 4] = [V4, V3, "v2.channel.k8s.io", "channel.k8s.io"];
const OVER_WEBSOCKET: [&str; 5] = [V5, V4, "v4.base64.channel.k8s.io", "channel.k8s.io", "base64.channel.k8s.io"];

/// SPDY's stream types, in the order of WebSocket's channel numbers.
const STREAM_TYPES: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];

type Slots = [Option<Duplex>; 5];

/// Whether a proxy has to end a request's protocol itself. Kubelets and runtimes may not know the newest one over WebSocket, and
/// over SPDY they let a client take a connection that is cut for a command that has succeeded.
pub fn needs_translation(headers: &HeaderMap) -> bool {
    offers_websocket(headers, V5) || is_spdy(headers)
}

/// An accepted request for exec or attach.
#[derive(Debug)]
pub struct Server {
    handshake: Handshake,
    options: Options,
}

impl Server {
    /// Negotiates the protocol.
    ///
    /// # Errors
    /// If the request asks for no stream, no upgrade or no supported protocol.
    pub fn accept(headers: &HeaderMap, mut options: Options) -> Result<Server, Rejection> {
        options.stderr &= !options.tty;
        if !(options.stdin || options.stdout || options.stderr) {
            return Err(Rejection::bad_request("you must specify at least 1 of stdin, stdout, stderr"));
        }
        Ok(Server { handshake: Handshake::negotiate(headers, &OVER_SPDY, &OVER_WEBSOCKET)?, options })
    }

    /// The response that switches protocols.
    pub fn response<B: Default>(&self) -> Response<B> {
        self.handshake.response()
    }

    /// Calls `run` with the client's streams and reports its outcome. It is cancelled ten seconds after the client has left.
    pub async fn serve<F>(self, io: impl Io, idle_timeout: Option<Duration>, run: impl FnOnce(Streams) -> F)
    where
        F: Future<Output = Outcome>,
    {
        let Options { stdin, stdout, stderr, tty } = self.options;
        let protocol = self.handshake.protocol;
        if self.handshake.is_websocket {
            let (link, channels, connection) = websocket::channels(io, protocol, 5, idle_timeout);
            let (mut channels, wanted) = (channels.into_iter(), [stdin, stdout, stderr, true, tty]);
            let slots = wanted.map(|is_wanted| channels.next().filter(|_| is_wanted));
            // An empty message on the first outgoing channel signals that the connection is ready.
            let first = (1..=3).find(|&channel| wanted[channel as usize]).unwrap_or(3);
            link.send(Frame::Data(first, bytes::Bytes::new()), None);
            return link.serve(connection, self.execute(slots, run)).await;
        }
        let (session, connection) = Session::new(io, Role::Server, idle_timeout);
        let link = session.link();
        let wanted = [stdin, stdout, stderr, true, tty && matches!(protocol, V3 | V4)];
        let work = async {
            if let Ok(Some(slots)) = timeout(STREAM_CREATION_TIMEOUT, self.collect(session, wanted)).await {
                self.execute(slots, run).await;
            }
        };
        link.serve(connection, work).await;
    }

    async fn execute<F: Future<Output = Outcome>>(&self, slots: Slots, run: impl FnOnce(Streams) -> F) {
        let [stdin, stdout, stderr, error, resize] = slots;
        // Unused halves are dropped at once, so that data sent to them cannot block the connection.
        let error = error.map(|error| error.writer);
        // client-go stops sending input once the server finishes its side of that stream.
        let (stdin, _stdin_writer) = stdin.map(|stream| (stream.reader, stream.writer)).unzip();
        let sizes = resize.map_or_else(|| futures::stream::empty().boxed(), |resize| decode_sizes(resize.reader));
        let streams = Streams {
            stdin: stdin.map(|reader| Box::new(reader) as _),
            stdout: stdout.map(|stream| Box::new(stream.writer) as _),
            stderr: stderr.map(|stream| Box::new(stream.writer) as _),
            resize: self.options.tty.then_some(sizes),
        };
        let outcome = run(streams).await;
        let as_status = ["v4.", "v5."].iter().any(|version| self.handshake.protocol.starts_with(version));
        if let Some(mut error) = error {
            let message = encode_outcome(&outcome, as_status);
            let rest = if self.starts_status_early() { message.trim_prefix('{') } else { &message };
            // It fails only if the client has left.
            drop(error.write_all(rest.as_bytes()).await);
        }
    }

    /// Before v4 any byte on the error stream means failure. A WebSocket's client sees a cut, and may parse each message alone.
    fn starts_status_early(&self) -> bool {
        !self.handshake.is_websocket && self.handshake.protocol == V4
    }

    /// Accepts streams until all wanted ones are there; `None` if the connection ends first.
    async fn collect(&self, mut session: Session, wanted: [bool; 5]) -> Option<Slots> {
        let mut slots = Slots::default();
        while slots.iter().zip(wanted).any(|(slot, is_wanted)| is_wanted && slot.is_none()) {
            let mut stream = session.accept().await?;
            let index = STREAM_TYPES.iter().position(|name| stream.header("streamtype") == Some(name));
            if let Some(index) = index.filter(|&index| wanted[index]) {
                // Clients open this stream first, so they have the start by the time that they wait for output.
                if STREAM_TYPES[index] == "error" && self.starts_status_early() {
                    stream.duplex.writer.write_all(STATUS_START.as_bytes()).await.ok()?;
                }
                slots[index] = Some(stream.duplex);
            }
        }
        Some(slots)
    }
}
