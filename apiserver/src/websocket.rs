//! WebSockets (RFC 6455), as far as a server needs them that only tells: the handshake, messages out, and what a client says of
//! its connection.
//!
//! ```text
//! handler ─▶ answer 101, its body a stream ─▶ filters ─▶ server: each piece of the body is a message
//! ```
//! The answer passes all filters as any other stream does: audit, metrics and the end of the process see its body.
//! Does not: take messages. What a client sends is read and dropped, but for pings and its goodbye.

use axum::body::Body;
use fairlead_api::status::Status;
use futures::{SinkExt as _, StreamExt as _};
use http::header::{
    CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use http_body_util::BodyExt as _;
use tokio::io::{self, AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

const VERSION: &str = "13";
/// The largest message that a client may send. A larger one closes the connection.
const INCOMING_BYTES_MAX: usize = 64 << 10;
/// Clients send little but pings, and every watch has this buffer.
const READ_BUFFER_BYTES: usize = 1 << 10;

/// In an answer's extensions: its connection becomes a WebSocket, and this is what each piece of its body is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Messages {
    Text,
    Binary,
}

/// Whether any value of a header has this word among others.
fn says(headers: &HeaderMap, name: http::HeaderName, word: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|each| each.trim().eq_ignore_ascii_case(word))
}

/// The answer's head, if a request wants its connection to become a WebSocket.
///
/// # Errors
/// What is wrong with the handshake.
pub(crate) fn accept(headers: &HeaderMap, messages: Messages) -> Result<Option<Response<()>>, Status> {
    if !says(headers, CONNECTION, "upgrade") || !says(headers, UPGRADE, "websocket") {
        return Ok(None);
    }
    let Some(key) = headers.get(SEC_WEBSOCKET_KEY).filter(|_| says(headers, SEC_WEBSOCKET_VERSION, VERSION)) else {
        return Err(Status::bad_request(format!("WebSocket handshake needs Sec-WebSocket-Key and version {VERSION}")));
    };
    let proof = derive_accept_key(key.as_bytes());
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    response.extensions_mut().insert(messages);
    let told = response.headers_mut();
    told.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    told.insert(UPGRADE, HeaderValue::from_static("websocket"));
    told.insert(SEC_WEBSOCKET_ACCEPT, HeaderValue::from_str(&proof).expect("base64 is a header's"));
    // Browsers insist on one of those that they offer; none has a meaning here.
    let offered = headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|offered| offered.to_str().ok());
    let first = offered.and_then(|offered| HeaderValue::from_str(offered.split(',').next()?.trim()).ok());
    told.extend(first.map(|first| (SEC_WEBSOCKET_PROTOCOL, first)));
    Ok(Some(response))
}

/// Sends the pieces of a body as messages until it ends, or the client goes.
///
/// # Errors
/// That the connection broke, or that the client does not speak the protocol.
pub(crate) async fn tell(
    connection: impl AsyncRead + AsyncWrite + Unpin,
    mut body: Body,
    messages: Messages,
) -> io::Result<()> {
    let config = WebSocketConfig::default()
        .read_buffer_size(READ_BUFFER_BYTES)
        .max_frame_size(Some(INCOMING_BYTES_MAX))
        .max_message_size(Some(INCOMING_BYTES_MAX));
    let mut socket = WebSocketStream::from_raw_socket(connection, Role::Server, Some(config)).await;
    let opcode = OpCode::Data(if messages == Messages::Text { Data::Text } else { Data::Binary });
    loop {
        let (sent, is_last) = tokio::select! {
            incoming = socket.next() => match incoming {
                // The library has queued the reply to a ping or a close.
                Some(Ok(message)) => (socket.flush().await, message.is_close()),
                Some(Err(Error::Protocol(ProtocolError::ResetWithoutClosingHandshake))) | None => return Ok(()),
                Some(Err(Error::Io(error))) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
                Some(Err(error)) => return Err(io::Error::other(error)),
            },
            frame = body.frame() => match frame.and_then(Result::ok).map(|frame| frame.into_data()) {
                Some(Ok(data)) => (socket.send(Message::Frame(Frame::message(data, opcode, true))).await, false),
                Some(Err(_)) => continue,
                None => (socket.close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })).await, true),
            },
        };
        sent.map_err(io::Error::other)?;
        if is_last {
            return socket.get_mut().shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use futures::stream;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    const CLOSE: u8 = 8;
    const PING: u8 = 9;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        all.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect()
    }

    #[test]
    fn the_handshake_is_that_of_the_standard() {
        const KEY: (&str, &str) = ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        const ASKS: [(&str, &str); 2] = [("connection", "keep-alive, Upgrade"), ("upgrade", "websocket")];
        let whole =
            headers(&[ASKS[0], ASKS[1], KEY, ("sec-websocket-version", "13"), ("sec-websocket-protocol", "a, b")]);
        let response = accept(&whole, Messages::Text).unwrap().unwrap();
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers()["sec-websocket-protocol"], "a");
        assert_eq!(response.extensions().get(), Some(&Messages::Text));
        assert!(accept(&headers(&[ASKS[1], KEY]), Messages::Text).unwrap().is_none(), "the connection stays");
        assert_eq!(accept(&headers(&[ASKS[0], ASKS[1], KEY]), Messages::Text).unwrap_err().code, 400, "no version");
    }

    /// What a client sends: masked, as it must be.
    fn masked(kind: u8, payload: &[u8]) -> Vec<u8> {
        let mask = [1, 2, 3, 4];
        let mut frame = vec![0x80 | kind, 0x80 | payload.len() as u8];
        frame.extend(mask);
        frame.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        frame
    }

    async fn read(client: &mut io::DuplexStream, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        client.read_exact(&mut bytes).await.unwrap();
        bytes
    }

    fn pieces() -> impl futures::Stream<Item = Result<Bytes, Infallible>> + Send {
        stream::iter([Ok(Bytes::from("{}\n")), Ok(Bytes::from(vec![b'x'; 70_000]))])
    }

    #[tokio::test]
    async fn each_piece_of_a_body_is_a_message_and_its_end_a_goodbye() {
        let (mut client, server) = io::duplex(1 << 20);
        tell(server, Body::from_stream(pieces()), Messages::Text).await.unwrap();
        assert_eq!(read(&mut client, 5).await, b"\x81\x03{}\n");
        assert_eq!(read(&mut client, 10).await, b"\x81\x7f\0\0\0\0\0\x01\x11\x70");
        assert_eq!(read(&mut client, 70_000).await, vec![b'x'; 70_000]);
        let mut rest = Vec::new();
        client.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, b"\x88\x02\x03\xe8");
    }

    #[tokio::test]
    async fn pings_are_answered_while_there_is_nothing_to_tell() {
        let (mut client, server) = io::duplex(1 << 20);
        let body = Body::from_stream(pieces().chain(stream::pending()));
        let telling = fairlead_task::spawn(tell(server, body, Messages::Binary));
        assert_eq!(read(&mut client, 5).await, b"\x82\x03{}\n");
        read(&mut client, 10 + 70_000).await;
        client.write_all(&[masked(1, b"nobody listens"), masked(PING, b"there?")].concat()).await.unwrap();
        assert_eq!(read(&mut client, 8).await, b"\x8a\x06there?");
        drop(client);
        telling.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_client_that_says_goodbye_or_nonsense_is_told_no_more() {
        for (said, answer, is_fine) in [
            (masked(CLOSE, b"\x03\xe9"), &b"\x88\x02\x03\xe9"[..], true),
            (Vec::new(), b"", true),
            (vec![0x81, 1, b'x'], b"", false),
            // The head of a frame of 1 MiB.
            (b"\x82\xff\0\0\0\0\0\x10\0\0mask".to_vec(), b"", false),
        ] {
            let (mut client, server) = io::duplex(1 << 10);
            client.write_all(&said).await.unwrap();
            client.shutdown().await.unwrap();
            let body = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
            assert_eq!(tell(server, body, Messages::Binary).await.is_ok(), is_fine, "{said:?}");
            let mut heard = Vec::new();
            client.read_to_end(&mut heard).await.unwrap();
            assert_eq!(heard, answer, "{said:?}");
        }
    }
}
