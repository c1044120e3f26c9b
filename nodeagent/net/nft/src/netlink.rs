//! A blocking client for netfilter's and the generic netlink protocol: one request at a time, and its attributes.
//!
//! Source of the numbers: `linux/netlink.h`, `linux/genetlink.h` and `linux/netfilter/nfnetlink.h`.

use std::io;
use std::ops::ControlFlow;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// Request flag: respond with all matching objects.
pub const DUMP: u16 = 0x300;
/// Request flag: acknowledge success.
pub const ACK: u16 = 0x4;
/// Attribute flag: the value consists of attributes.
pub const NESTED: u16 = 0x8000;
const REQUEST: u16 = 0x1;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const HEADER: usize = 16;
/// The kernel fills no datagram beyond 32 KiB.
const DATAGRAM_MAX: usize = 64 * 1024;
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Socket(OwnedFd);

impl Socket {
    pub(crate) fn open() -> io::Result<Socket> {
        Socket::of(Some(netlink::NETFILTER))
    }

    pub(crate) fn routing() -> io::Result<Socket> {
        Socket::of(None)
    }

    pub(crate) fn of(protocol: Option<rustix::net::Protocol>) -> io::Result<Socket> {
        let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, protocol)?;
        set_socket_timeout(&socket, Timeout::Recv, Some(TIMEOUT))?;
        Ok(Socket(socket))
    }

    /// Sends a request with [`DUMP`] or [`ACK`] and passes the payload of each response to `each`. If that breaks, the socket
    /// must not be used again.
    pub(crate) fn request(
        &self,
        (kind, flags, family): (u16, u16, u8),
        attributes: &[u8],
        each: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        self.exchange((kind, flags, [family, 0, 0, 0]), attributes, each)
    }

    pub(crate) fn exchange(
        &self,
        (kind, flags, header): (u16, u16, [u8; 4]),
        attributes: &[u8],
        mut each: impl FnMut(&[u8]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let length = (HEADER + 4 + attributes.len()) as u32;
        let (kind, flags) = (kind.to_ne_bytes(), (flags | REQUEST).to_ne_bytes());
        let request = [&length.to_ne_bytes()[..], &kind, &flags, &[0; 8], &header, attributes].concat();
        rustix::io::retry_on_intr(|| rustix::net::send(&self.0, &request, SendFlags::empty()))?;
        let mut buffer = vec![0; DATAGRAM_MAX];
        loop {
            let (length, _) =
                rustix::io::retry_on_intr(|| rustix::net::recv(&self.0, &mut buffer[..], RecvFlags::empty()))?;
            for (kind, payload) in messages(&buffer[..length]) {
                if kind == ERROR || kind == DONE {
                    return match payload.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code)) {
                        0 => Ok(()),
                        code => Err(io::Error::from_raw_os_error(code.saturating_neg())),
                    };
                }
                if each(payload).is_break() {
                    return Ok(());
                }
            }
        }
    }
}

/// A socket for one family of generic netlink, in version 1.
#[derive(Debug)]
pub struct Generic {
    socket: Socket,
    family: u16,
}

impl Generic {
    /// Looks the family up by its name.
    pub fn open(name: &std::ffi::CStr) -> io::Result<Generic> {
        const GENL_ID_CTRL: u16 = 16;
        const CTRL_CMD_GETFAMILY: u8 = 3;
        const CTRL_ATTR_FAMILY_ID: u16 = 1;
        const CTRL_ATTR_FAMILY_NAME: u16 = 2;
        let control = Generic { socket: Socket::of(Some(netlink::GENERIC))?, family: GENL_ID_CTRL };
        let found =
            control.request(CTRL_CMD_GETFAMILY, ACK, &attribute(CTRL_ATTR_FAMILY_NAME, name.to_bytes_with_nul()))?;
        let id = find(&found, CTRL_ATTR_FAMILY_ID).and_then(<[u8]>::first_chunk).ok_or(io::ErrorKind::InvalidData)?;
        Ok(Generic { family: u16::from_ne_bytes(*id), ..control })
    }

    /// Sends a command with [`DUMP`] or [`ACK`], and returns the attributes of all responses.
    pub fn request(&self, command: u8, flags: u16, attributes: &[u8]) -> io::Result<Vec<u8>> {
        let mut all = Vec::new();
        self.socket.exchange((self.family, flags, [command, 1, 0, 0]), attributes, |payload| {
            all.extend(payload.get(4..).unwrap_or_default());
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }
}

/// The type and payload of each message in a datagram.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(*bytes.first_chunk()?) as usize;
        let payload = bytes.get(HEADER..length)?;
        let kind = u16::from_ne_bytes([bytes[4], bytes[5]]);
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, payload))
    })
}

/// The type and value of each attribute.
pub fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let [a, b, c, d] = *bytes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((u16::from_ne_bytes([c, d]) & 0x3fff, value))
    })
}

/// The value of the first attribute of a type.
pub fn find(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == wanted).map(|(_, value)| value)
}

/// The value of an attribute in a message's payload.
pub(crate) fn field(payload: &[u8], wanted: u16) -> Option<&[u8]> {
    find(payload.get(4..)?, wanted)
}

/// Encodes an attribute.
pub fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&(value.len() as u16 + 4).to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}
