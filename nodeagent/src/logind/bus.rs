//! The little of D-Bus that logind needs: one call at a time, and the fact that a signal has come.
//!
//! Header fields of received messages are skipped. The system bus delivers only requested replies, and no signal's content is
//! trusted. Source: the D-Bus specification, "Message Protocol" and "Authentication Protocol".

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;

const SOCKET: &str = "/run/dbus/system_bus_socket";
const MESSAGE_MAX: u64 = 64 << 10;
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const RETURN: u8 = 2;
const ERROR: u8 = 3;

/// A bus name, an object path and an interface.
pub(super) type Object = [&'static str; 3];
const DAEMON: Object = ["org.freedesktop.DBus", "/org/freedesktop/DBus", "org.freedesktop.DBus"];

#[derive(Debug)]
pub(super) struct Message {
    kind: u8,
    is_big_endian: bool,
    body: Vec<u8>,
    pub(super) descriptor: Option<OwnedFd>,
}

impl Message {
    fn number(&self, bytes: &[u8]) -> u64 {
        let add = |sum: u64, byte: &u8| sum << 8 | u64::from(*byte);
        if self.is_big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rev().fold(0, add) }
    }

    /// A message without its body, and the lengths of its padded header fields and of its body.
    fn begin(head: &[u8; 16]) -> io::Result<(Message, usize, usize)> {
        let message = Message { kind: head[1], is_big_endian: head[0] == b'B', body: Vec::new(), descriptor: None };
        let (fields, body) = (message.number(&head[12..]).next_multiple_of(8), message.number(&head[4..8]));
        if fields + body > MESSAGE_MAX {
            return Err(io::Error::other(format!("a message is larger than {MESSAGE_MAX} bytes")));
        }
        Ok((message, fields as usize, body as usize))
    }

    /// The value of a property that is a boolean or a 64-bit number.
    pub(super) fn property(&self) -> io::Result<u64> {
        match &self.body[..] {
            [1, b'b', 0, _, value @ ..] | [1, b't', 0, _, _, _, _, _, value @ ..] => Ok(self.number(value)),
            _ => Err(io::Error::other("a property has an unexpected type")),
        }
    }
}

/// Reads any bytes as a message.
#[cfg(fuzzing)]
pub fn parse_message(bytes: &[u8]) {
    if let Some((head, body)) = bytes.split_first_chunk()
        && let Ok((message, ..)) = Message::begin(head)
    {
        drop(Message { body: body.into(), ..message }.property());
    }
}

fn put(bytes: &mut Vec<u8>, alignment: usize, value: &[u8]) {
    bytes.resize(bytes.len().next_multiple_of(alignment), 0);
    bytes.extend(value);
}

fn put_string(bytes: &mut Vec<u8>, text: &str) {
    put(bytes, 4, &[&(text.len() as u32).to_le_bytes(), text.as_bytes(), &[0]].concat());
}

fn encode(
    serial: u32,
    [name, path, interface]: Object,
    method: &str,
    strings: &[&str],
    number: Option<i32>,
) -> Vec<u8> {
    let (mut fields, mut body, mut signature) = (Vec::new(), Vec::new(), vec![b's'; strings.len()]);
    strings.iter().for_each(|text| put_string(&mut body, text));
    if let Some(number) = number {
        put(&mut body, 4, &number.to_le_bytes());
        signature.push(b'i');
    }
    for (code, type_, text) in [(1, b'o', path), (2, b's', interface), (3, b's', method), (6, b's', name)] {
        put(&mut fields, 8, &[code, 1, type_, 0]);
        put_string(&mut fields, text);
    }
    put(&mut fields, 8, &[&[8, 1, b'g', 0, signature.len() as u8], &signature[..], &[0]].concat());
    let mut message = vec![b'l', 1, 0, 1];
    message.extend([body.len() as u32, serial, fields.len() as u32].map(u32::to_le_bytes).concat());
    message.extend(fields);
    put(&mut message, 8, &body);
    message
}

/// A connection to the system bus.
pub(super) struct Bus {
    socket: UnixStream,
    serial: u32,
    has_signal: bool,
}

impl Bus {
    /// Subscribes to the signals that match `rule`.
    pub(super) async fn connect(rule: &str) -> io::Result<Bus> {
        let mut socket =
            UnixStream::connect(SOCKET).await.map_err(|error| io::Error::other(format!("{SOCKET}: {error}")))?;
        let user: String =
            rustix::process::geteuid().as_raw().to_string().chars().flat_map(|digit| ['3', digit]).collect();
        for (request, expected) in [(&*format!("\0AUTH EXTERNAL {user}\r\n"), "OK"), ("NEGOTIATE_UNIX_FD\r\n", "AGREE")]
        {
            socket.write_all(request.as_bytes()).await?;
            let mut line = String::new();
            while !line.ends_with('\n') && line.len() < 512 {
                line.push(socket.read_u8().await?.into());
            }
            if !line.starts_with(expected) {
                return Err(io::Error::other(format!("the system bus responds with {line:?}")));
            }
        }
        socket.write_all(b"BEGIN\r\n").await?;
        let mut bus = Bus { socket, serial: 0, has_signal: false };
        bus.call(DAEMON, "Hello", &[], None).await?;
        bus.call(DAEMON, "AddMatch", &[rule], None).await?;
        Ok(bus)
    }

    /// Returns the descriptor that came with the bytes, if any.
    async fn fill(&self, mut buffer: &mut [u8]) -> io::Result<Option<OwnedFd>> {
        let mut descriptor = None;
        while !buffer.is_empty() {
            let read = || {
                let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
                let mut control = RecvAncillaryBuffer::new(&mut space);
                let received =
                    recvmsg(&self.socket, &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)?;
                if let Some(RecvAncillaryMessage::ScmRights(mut rights)) = control.drain().next() {
                    descriptor = rights.next();
                }
                Ok(received.bytes)
            };
            match self.socket.async_io(Interest::READABLE, read).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => buffer = &mut buffer[count..],
            }
        }
        Ok(descriptor)
    }

    async fn receive(&self) -> io::Result<Message> {
        let mut head = [0; 16];
        let first = self.fill(&mut head).await?;
        let (message, fields, body) = Message::begin(&head)?;
        let mut rest = vec![0; fields + body];
        let descriptor = self.fill(&mut rest).await?.or(first);
        Ok(Message { body: rest.split_off(fields), descriptor, ..message })
    }

    /// The arguments are `strings`, and then `number`. After an error the connection must be dropped.
    pub(super) async fn call(
        &mut self,
        object: Object,
        method: &str,
        strings: &[&str],
        number: Option<i32>,
    ) -> io::Result<Message> {
        self.serial = self.serial.wrapping_add(1).max(1);
        self.socket.write_all(&encode(self.serial, object, method, strings, number)).await?;
        loop {
            let message = tokio::time::timeout(CALL_TIMEOUT, self.receive()).await??;
            match message.kind {
                RETURN => return Ok(message),
                ERROR => {
                    let text = String::from_utf8_lossy(message.body.get(4..).unwrap_or_default());
                    return Err(io::Error::other(format!("{method} failed: {}", text.trim_end_matches('\0'))));
                }
                _ => self.has_signal = true,
            }
        }
    }

    /// Returns once a signal has come since the last time.
    pub(super) async fn signal(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_signal) { Ok(()) } else { self.receive().await.map(drop) }
    }
}
