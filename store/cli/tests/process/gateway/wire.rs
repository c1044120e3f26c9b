//! HTTP/1.1 and WebSocket clients that show the framing, which libraries hide.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;

use fairlead_test_support::wait::PATIENCE;
use serde_json::Value;

use crate::node::Node;

/// A running member with `args`.
pub(super) async fn member(args: &str) -> Node {
    let mut node = Node::new("http", &format!("--unsafe-no-fsync {args}"));
    node.start().await;
    node
}

/// A connection with one request.
pub(super) struct Exchange {
    stream: BufReader<TcpStream>,
    pub(super) status: u16,
    /// By their names in lower case.
    pub(super) headers: BTreeMap<String, String>,
}

/// Sends `line` (method and path) with `headers` (whole lines) and `body`, and reads the response's head.
pub(super) fn request(port: u16, line: &str, headers: &str, body: &str) -> Exchange {
    let mut exchange = Exchange::open(port, line, &format!("{headers}Content-Length: {}\r\n", body.len()));
    exchange.write(body.as_bytes());
    exchange.read_head();
    exchange
}

/// The JSON response to a request that must succeed.
#[track_caller]
pub(super) fn post(port: u16, path: &str, body: &str) -> Value {
    let mut exchange = request(port, &format!("POST /v3/{path}"), "", body);
    let response = exchange.json();
    assert_eq!(exchange.status, 200, "{path}: {response}");
    response
}

/// Opens a WebSocket.
pub(super) fn websocket(port: u16, path: &str, headers: &str) -> Exchange {
    // The key and its answer are the example in RFC 6455.
    let upgrade = "Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let mut socket = Exchange::open(port, &format!("GET /v3/{path}"), &format!("{upgrade}{headers}"));
    socket.read_head();
    assert_eq!((socket.status, socket.headers["sec-websocket-accept"].as_str()), (101, "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
    socket
}

pub(super) const TEXT: u8 = 1;
pub(super) const CLOSE: u8 = 8;
pub(super) const PING: u8 = 9;
pub(super) const PONG: u8 = 10;

impl Exchange {
    /// Sends the head of a request.
    pub(super) fn open(port: u16, line: &str, headers: &str) -> Exchange {
        let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut exchange = Exchange { stream: BufReader::new(stream), status: 0, headers: BTreeMap::new() };
        exchange.write(format!("{line} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n{headers}\r\n").as_bytes());
        exchange
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        self.stream.get_mut().write_all(bytes).unwrap();
    }

    pub(super) fn write_chunk(&mut self, text: &str) {
        self.write(format!("{:x}\r\n{text}\r\n", text.len()).as_bytes());
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.stream.read_line(&mut line).unwrap(), 0, "the connection was closed");
        line.trim_end().to_owned()
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.stream.read_exact(&mut bytes).unwrap();
        bytes
    }

    pub(super) fn read_head(&mut self) {
        self.status = self.line().split(' ').nth(1).unwrap().parse().unwrap();
        while let Some((name, value)) = self.line().split_once(": ") {
            self.headers.insert(name.to_ascii_lowercase(), value.to_owned());
        }
    }

    fn chunk(&mut self) -> Option<Vec<u8>> {
        let length = usize::from_str_radix(&self.line(), 16).unwrap();
        let chunk = self.bytes(length);
        // etcd 3.4 sends trailers after the last chunk.
        while !self.line().is_empty() {
            assert_eq!(length, 0, "a chunk is longer than its length");
        }
        (length > 0).then_some(chunk)
    }

    /// The next message of a stream, which must be one chunk and one line; `None` at the end.
    pub(super) fn streamed(&mut self) -> Option<Value> {
        let chunk = self.chunk()?;
        assert_eq!(chunk.iter().position(|byte| *byte == b'\n'), Some(chunk.len() - 1), "{}", chunk.escape_ascii());
        Some(serde_json::from_slice(&chunk).unwrap())
    }

    pub(super) fn body(&mut self) -> Vec<u8> {
        match self.headers.get("content-length") {
            Some(length) => self.bytes(length.parse().unwrap()),
            None => std::iter::from_fn(|| self.chunk()).flatten().collect(),
        }
    }

    pub(super) fn text(&mut self) -> String {
        String::from_utf8(self.body()).unwrap()
    }

    pub(super) fn json(&mut self) -> Value {
        let text = self.text();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
    }

    pub(super) fn send_frame(&mut self, kind: u8, payload: &str) {
        let length = u8::try_from(payload.len()).ok().filter(|length| *length < 126).unwrap();
        self.write(&[&[0x80 | kind, 0x80 | length, 0, 0, 0, 0], payload.as_bytes()].concat());
    }

    /// The kind and the payload of the next WebSocket frame.
    pub(super) fn frame(&mut self) -> (u8, Vec<u8>) {
        let head = self.bytes(2);
        let length = match head[1] {
            126 => self.bytes(2),
            127 => self.bytes(8),
            short => vec![short],
        };
        (head[0] & 0x0f, self.bytes(length.iter().fold(0, |sum, byte| sum << 8 | usize::from(*byte))))
    }

    /// The JSON in the next WebSocket frame.
    pub(super) fn message(&mut self) -> Value {
        let (kind, payload) = self.frame();
        assert!(kind == TEXT && payload.ends_with(b"}"), "{kind} {}", payload.escape_ascii());
        serde_json::from_slice(&payload).unwrap()
    }
}
