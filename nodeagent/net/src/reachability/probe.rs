//! The probes, which the other machine's kernel answers: ICMP echo requests, and TCP connections for a machine that ignores those.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use fairlead_cni::{During as _, Result};
use fairlead_task::SpawnBoxed as _;
use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

/// The node agent's port, which firewalls must pass anyway. Nothing needs to listen there, since a reset is a response too.
pub(super) const NODE_PORT: u16 = 10250;
/// For a firewall that opens the node agent's port only to the servers.
pub(super) const DISCARD_PORT: u16 = 9;
const CONNECTIONS_MAX: usize = 128;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(700);
const ECHO_REQUEST: u16 = 8 << 8;
/// For the packets of several ticks. The kernel may grant less.
const BUFFER_BYTES: usize = 1 << 20;
const REPLIES_MAX: usize = 4096;

fn icmp_socket() -> io::Result<Socket> {
    Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))
}

#[derive(Debug)]
pub(super) struct Prober {
    /// The identifier of the echo requests. Each address then needs one entry in connection tracking.
    id: u16,
    replies: Socket,
    connections: JoinSet<Option<Ipv4Addr>>,
}

impl Prober {
    pub(super) fn open() -> Result<Prober> {
        let id = std::process::id() as u16;
        // Classic BPF that passes only the replies with `id`, so that other ICMP traffic cannot displace them.
        let filter = [
            SockFilter::new(0xb1, 0, 0, 0), // X = the length of the IP header
            SockFilter::new(0x50, 0, 0, 0), // A = the ICMP type
            SockFilter::new(0x15, 0, 3, 0), // drop unless it is an echo reply
            SockFilter::new(0x48, 0, 0, 4), // A = the identifier
            SockFilter::new(0x15, 0, 1, id.into()),
            SockFilter::new(0x06, 0, 0, 64),
            SockFilter::new(0x06, 0, 0, 0),
        ];
        let open = || {
            let socket = icmp_socket()?;
            socket.attach_filter(&filter)?;
            socket.set_recv_buffer_size(BUFFER_BYTES)?;
            io::Result::Ok(socket)
        };
        Ok(Prober { id, replies: open().during("open an ICMP socket")?, connections: JoinSet::new() })
    }

    /// Sends an echo request from a [`batch_socket`]. One that the kernel rejects, as for lack of a route, counts as missed.
    pub(super) fn ping(&self, socket: &Socket, address: Ipv4Addr) {
        let (sum, carry) = ECHO_REQUEST.overflowing_add(self.id);
        let request = [ECHO_REQUEST, !(sum + u16::from(carry)), self.id, 0].map(u16::to_be_bytes);
        drop(socket.send_to(request.as_flattened(), &SocketAddrV4::new(address, 0).into()));
    }

    /// Begins a connection, unless too many are in flight.
    pub(super) fn connect(&mut self, to: SocketAddrV4) {
        if self.connections.len() < CONNECTIONS_MAX {
            self.connections.spawn_boxed(async move {
                let socket = TcpSocket::new_v4().ok()?;
                // A reset then takes the place of the handshake's last segment, so the server accepts nothing and logs nothing.
                let options = SockRef::from(&socket);
                options.set_linger(Some(Duration::ZERO)).and_then(|()| options.set_tcp_quickack(false)).ok()?;
                let failure = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(to.into())).await.ok()?.err();
                failure.is_none_or(|error| error.kind() == io::ErrorKind::ConnectionRefused).then_some(*to.ip())
            });
        }
    }

    /// The addresses that have responded since the last call.
    pub(super) fn responses(&mut self) -> Vec<Ipv4Addr> {
        let mut header = [0; 20];
        let source = || {
            (&self.replies).read(&mut header).ok().filter(|length| *length == header.len())?;
            Some(Ipv4Addr::new(header[12], header[13], header[14], header[15]))
        };
        let mut sources = Vec::from_iter(std::iter::from_fn(source).take(REPLIES_MAX));
        while let Some(result) = self.connections.try_join_next() {
            sources.extend(result.ok().flatten());
        }
        sources
    }
}

/// A socket for one batch of echo requests. Those for a dead neighbour stay charged to it for seconds, and would block later ones.
pub(super) fn batch_socket() -> Result<Socket> {
    let socket = icmp_socket().and_then(|socket| socket.set_send_buffer_size(BUFFER_BYTES).map(|()| socket));
    socket.during("open an ICMP socket")
}
