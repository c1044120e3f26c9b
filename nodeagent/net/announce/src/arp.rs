//! The election's messages as ARP packets, and the socket that carries them on one interface.
//!
//! A probe has the sender address 0.0.0.0 (RFC 5227), so it changes no neighbour's cache. What it adds for other nodes follows the
//! ARP packet, where other receivers see padding. Nodes of different releases must agree on that format.

use std::io::{self, Read as _};
use std::net::Ipv4Addr;

use nix::libc;
use socket2::{Domain, SockAddr, SockAddrStorage, Socket, Type};

use crate::election::{Extension, Frame, Message, Priority};
use crate::identity::ClusterId;

/// The EtherType of ARP, and the start of a packet for IPv4 over Ethernet.
const HEADER: [u8; 8] = [8, 6, 0, 1, 8, 0, 6, 4];
const REQUEST: [u8; 2] = [0, 1];
const MAGIC: [u8; 4] = *b"FLD1";
/// Begins an [`Extension`]: one byte of flags, and the aliases. A frame still fits into the 128 bytes that release 0.5.0 reads.
const EXTENSION_MAGIC: [u8; 4] = *b"FLD2";
const LEAVING: u8 = 1;
const RECEIVE_BUFFER_BYTES: usize = 2 << 20;
/// The most frames that one call reads.
const FRAMES_MAX: usize = 4096;

/// A broadcast frame.
pub(crate) fn encode(Frame { sender, address, message, cluster, extension }: Frame) -> Vec<u8> {
    let source = if message == Message::Announcement { address } else { Ipv4Addr::UNSPECIFIED };
    let mut frame =
        [&[0xff; 6][..], &sender, &HEADER, &REQUEST, &sender, &source.octets(), &[0; 6], &address.octets()].concat();
    let (kind, priority) = match message {
        Message::Announcement => return frame,
        Message::Probe(priority) => (0, priority),
        Message::Request(priority) => (1, priority),
        Message::Holding(priority) => (2, priority),
        Message::Released => (3, Priority::default()),
        Message::Withdrawn(service) => (4, Priority { service, ..Priority::default() }),
    };
    frame.extend(MAGIC.into_iter().chain([kind]));
    frame.extend([priority.nodes, priority.service, priority.score].into_iter().flat_map(u64::to_be_bytes));
    frame.extend([cluster.created, cluster.current, cluster.previous].into_iter().flat_map(u64::to_be_bytes));
    if extension != Extension::default() {
        frame.extend(EXTENSION_MAGIC.into_iter().chain([if extension.is_leaving { LEAVING } else { 0 }]));
        frame.extend(extension.aliases.as_flattened());
    }
    frame
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*first)
}

fn extension(bytes: &[u8]) -> Option<Extension> {
    let rest = &mut bytes.strip_prefix(&EXTENSION_MAGIC)?;
    let [flags] = take(rest)?;
    Some(Extension { is_leaving: flags & LEAVING != 0, aliases: [take(rest)?, take(rest)?, take(rest)?, take(rest)?] })
}

/// `None` for another program's probe, and for what is not ARP.
pub(crate) fn decode(frame: &[u8]) -> Option<Frame> {
    let rest = &mut frame.get(12..)?.strip_prefix(&HEADER)?.get(REQUEST.len()..)?;
    let (sender, source) = (take(rest)?, Ipv4Addr::from(take::<4>(rest)?));
    let (_, target) = (take::<6>(rest)?, Ipv4Addr::from(take::<4>(rest)?));
    if !source.is_unspecified() {
        let (cluster, extension) = Default::default();
        return Some(Frame { sender, address: source, message: Message::Announcement, cluster, extension });
    }
    let [kind] = take(rest).filter(|magic| *magic == MAGIC).and_then(|_| take(rest))?;
    let mut number = || take(rest).map(u64::from_be_bytes);
    let priority = Priority { nodes: number()?, service: number()?, score: number()? };
    let cluster = ClusterId { created: number()?, current: number()?, previous: number()? };
    let message = match kind {
        0 => Message::Probe(priority),
        1 => Message::Request(priority),
        2 => Message::Holding(priority),
        3 => Message::Released,
        4 => Message::Withdrawn(priority.service),
        _ => return None,
    };
    Some(Frame { sender, address: target, message, cluster, extension: extension(rest).unwrap_or_default() })
}

/// Sends and receives the ARP packets of one Ethernet interface.
#[derive(Debug)]
pub(crate) struct Link(Socket);

impl Link {
    pub(crate) fn open(index: u32) -> io::Result<Link> {
        // Without a protocol it receives nothing until it is bound, so no pod's packet can get in.
        let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
        // In a user namespace only the default size is allowed.
        _ = nix::sys::socket::setsockopt(&socket, nix::sys::socket::sockopt::RcvBufForce, &RECEIVE_BUFFER_BYTES);
        let mut storage = SockAddrStorage::zeroed();
        #[allow(unsafe_code, reason = "no library that we use can construct the address of a packet socket")]
        // SAFETY: `sockaddr_ll` is a socket address of this platform, all zeros are a valid one, and the length is its own.
        let address = unsafe {
            let link = storage.view_as::<libc::sockaddr_ll>();
            link.sll_family = libc::AF_PACKET as u16;
            link.sll_protocol = (libc::ETH_P_ARP as u16).to_be();
            link.sll_ifindex = index.cast_signed();
            SockAddr::new(storage, size_of::<libc::sockaddr_ll>() as libc::socklen_t)
        };
        socket.bind(&address)?;
        Ok(Link(socket))
    }

    pub(crate) fn send(&self, frame: Frame) -> io::Result<()> {
        self.0.send(&encode(frame)).map(drop)
    }

    /// What has arrived since the last call.
    pub(crate) fn receive(&self) -> impl Iterator<Item = Frame> {
        let mut frame = [0; 128];
        let next = move || (&self.0).read(&mut frame).ok().map(|length| decode(&frame[..length]));
        std::iter::from_fn(next).take(FRAMES_MAX).flatten()
    }
}
