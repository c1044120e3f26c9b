//! The sockets that wait for clients in the calling thread's network namespace. The cost does not grow with TCP connections.
//!
//! Source of the numbers: `linux/sock_diag.h` and `linux/inet_diag.h`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;

use crate::Protocol;
use crate::netlink::{DUMP, Socket, find};

const BY_FAMILY: u16 = 20;
const FAMILIES: [u8; 2] = [2, 10];
/// The state of a UDP socket without a peer.
const CLOSE: u32 = 7;
const LISTEN: u32 = 10;
/// The lengths of `inet_diag_sockid` and `inet_diag_msg`.
const ID: usize = 48;
const HEADER: usize = 72;
const MARK: u16 = 15;

/// A TCP socket that listens, or a UDP socket without a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listener {
    /// What it is bound to.
    pub address: SocketAddr,
    /// Its `SO_MARK`.
    pub mark: u32,
}

pub(crate) fn parse(payload: &[u8]) -> Option<Listener> {
    let (header, attributes) = payload.split_first_chunk::<HEADER>()?;
    let address = match header[0] == FAMILIES[0] {
        true => IpAddr::from(*header[8..].first_chunk::<4>()?),
        false => IpAddr::from(*header[8..].first_chunk::<16>()?).to_canonical(),
    };
    let mark = find(attributes, MARK).and_then(<[u8]>::first_chunk).map_or(0, |bytes| u32::from_ne_bytes(*bytes));
    Some(Listener { address: SocketAddr::new(address, u16::from_be_bytes([header[4], header[5]])), mark })
}

/// Those of TCP or UDP, in both families.
///
/// # Errors
/// If the kernel cannot be queried.
pub fn listeners(protocol: Protocol) -> io::Result<Vec<Listener>> {
    let states: u32 = 1 << if protocol == Protocol::Tcp { LISTEN } else { CLOSE };
    let (socket, mut all) = (Socket::of(Some(rustix::net::netlink::SOCK_DIAG))?, Vec::new());
    for family in FAMILIES {
        let request = [&states.to_ne_bytes()[..], &[0; ID]].concat();
        socket.exchange((BY_FAMILY, DUMP, [family, protocol.number(), 0, 0]), &request, |payload| {
            all.extend(parse(payload));
            ControlFlow::Continue(())
        })?;
    }
    Ok(all)
}
