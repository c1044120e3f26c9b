//! The server side of WebSocket connections: numbered channels, and a tunnel for a byte stream.
//!
//! In the channel protocols each message starts with its channel: a byte, or with base64 a digit.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt as _, StreamExt as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::sleep;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};

use crate::Io;
use crate::link::{CHUNK, Duplex, Frame, GRACE, LINGER, Link, Outbox};

/// The largest message, as in Go's server. The Python client sends whatever it is given as one message.
const MESSAGE_MAX: usize = 32 * 1024 * 1024;
/// A message on this channel closes the channel that it names.
const CLOSE_CHANNEL: u8 = 255;

type Sink<T> = SplitSink<WebSocketStream<T>, Message>;
type Source<T> = SplitStream<WebSocketStream<T>>;

async fn open<T: Io>(io: T) -> (Sink<T>, Source<T>) {
    let config = WebSocketConfig::default()
        .read_buffer_size(CHUNK)
        .max_message_size(Some(MESSAGE_MAX))
        .max_frame_size(Some(MESSAGE_MAX));
    WebSocketStream::from_raw_socket(io, Role::Server, Some(config)).await.split()
}

fn normal_closure() -> Message {
    Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() }))
}

/// The channels `0..count` of a connection. Nothing is sent or received unless the returned future is polled.
pub(crate) fn channels<'a>(
    io: impl Io + 'a,
    protocol: &str,
    count: u32,
    idle_timeout: Option<Duration>,
) -> (Link, Vec<Duplex>, BoxFuture<'a, ()>) {
    let is_base64 = protocol.contains("base64");
    let (link, outbox) = Link::new();
    let (senders, channels): (Vec<_>, Vec<_>) = (0..count).map(|id| link.stream(id, Arc::new(()))).unzip();
    let handle = link.clone();
    let connection = async move {
        let (sink, source) = open(io).await;
        let receiving = receive(source, &link, senders.into_iter().map(Some).collect(), is_base64);
        link.drive(receiving, send(sink, outbox, is_base64), idle_timeout).await;
    };
    (handle, channels, connection.boxed())
}

async fn receive<T: Io>(
    mut source: Source<T>,
    link: &Link,
    mut senders: Vec<Option<mpsc::Sender<Bytes>>>,
    is_base64: bool,
) -> io::Result<()> {
    while let Some(message) = source.next().await {
        let message = match message.map_err(io::Error::other)? {
            message @ (Message::Binary(_) | Message::Text(_)) => message.into_data(),
            Message::Ping(_) => Bytes::new(),
            _ => continue,
        };
        link.touch();
        let (channel, mut data) = match *message {
            [] => continue,
            [CLOSE_CHANNEL, channel] => {
                senders.get_mut(usize::from(channel)).and_then(Option::take);
                continue;
            }
            [digit, ..] if is_base64 => {
                (digit.wrapping_sub(b'0'), Bytes::from(STANDARD.decode(&message[1..]).map_err(io::Error::other)?))
            }
            [channel, ..] => (channel, message.slice(1..)),
        };
        let Some(Some(sender)) = senders.get(usize::from(channel)) else { continue };
        // In pieces, so that the queue holds on to one large message at most.
        while !data.is_empty() && sender.send(data.split_to(data.len().min(CHUNK))).await.is_ok() {}
    }
    Ok(())
}

async fn send<T: Io>(mut sink: Sink<T>, mut outbox: Outbox, is_base64: bool) -> io::Result<()> {
    loop {
        let message = match outbox.next().await {
            Frame::Data(channel, data) if is_base64 => {
                Message::text(format!("{}{}", char::from(b'0' + channel as u8), STANDARD.encode(data)))
            }
            Frame::Data(channel, data) => Message::binary([&[channel as u8][..], &data[..]].concat()),
            Frame::Ping => Message::Ping(Bytes::new()),
            Frame::Close => return sink.send(normal_closure()).await.map_err(io::Error::other),
            _ => continue,
        };
        sink.send(message).await.map_err(io::Error::other)?;
    }
}

/// Carries the bytes of `inner` in binary messages, until either side closes.
pub(crate) async fn tunnel(websocket: impl Io, inner: impl Io) {
    let (mut sink, mut source) = open(websocket).await;
    let (mut input, mut output) = tokio::io::split(inner);
    let inward = async {
        while let Some(Ok(message)) = source.next().await {
            if let Message::Binary(data) = message
                && (output.write_all(&data).await.is_err() || output.flush().await.is_err())
            {
                break;
            }
        }
        drop(output.shutdown().await);
    };
    let outward = async {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = input.read(&mut buffer).await {
            if sink.send(Message::binary(buffer[..length].to_vec())).await.is_err() {
                return;
            }
        }
        drop(sink.send(normal_closure()).await);
    };
    let (mut inward, mut outward) = (std::pin::pin!(inward), std::pin::pin!(outward));
    tokio::select! {
        () = &mut inward => tokio::select! { () = outward => {}, () = sleep(GRACE) => {} },
        () = &mut outward => tokio::select! { () = inward => {}, () = sleep(LINGER) => {} },
    }
}
