//! Makes the client of a deleted TCP flow notice that its connection has ended, even if it only reads.
//!
//! A reset needs the connection's sequence number, which connection tracking does not reveal. But a client answers any SYN on an
//! established connection with an ACK (RFC 5961, section 4). That ACK begins a new flow, and whatever serves the address now resets
//! the connection. The segment is a SYN-ACK that connection tracking does not see. It is sent once, and over IPv4 only.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::time::Duration;

use fairlead_nft::conntrack::Flow;
use fairlead_nft::{Item, Name, text};
use socket2::{Domain, Protocol, Socket, Type};

/// `IPPROTO_RAW`: the packets include their IP header.
const RAW: i32 = 255;
const TCP: u8 = 6;
const SYN_ACK: u8 = 0x12;
/// How long the socket's buffer may stay full. The remaining clients are then left out.
const SEND_WITHIN: Duration = Duration::from_secs(1);

/// The chain that exempts the segments from connection tracking. That would class them as invalid, which many firewalls drop.
pub(crate) fn untracked() -> Item {
    let rule = text!("tcp flags == syn | ack tcp sequence 0 tcp ackseq 0 tcp window 0 notrack");
    Item::base_chain(&Name::new("challenges"), text!("type filter hook output priority -300"), vec![rule])
}

/// The kernel fills in the length and the checksum of the IP header.
fn packet(from: SocketAddrV4, to: SocketAddrV4) -> Vec<u8> {
    let addresses = [from.ip().octets(), to.ip().octets()].concat();
    let ports = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    let segment =
        |checksum: u16| [&ports[..], &[0; 8], &[0x50, SYN_ACK, 0, 0], &checksum.to_be_bytes(), &[0; 2]].concat();
    let summed = [&addresses[..], &[0, TCP, 0, 20], &segment(0)].concat();
    let sum: u32 = summed.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
    let (folded, carry) = (sum as u16).overflowing_add((sum >> 16) as u16);
    [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, TCP, 0, 0][..], &addresses, &segment(!(folded + u16::from(carry)))].concat()
}

pub(crate) async fn send(flows: Vec<Flow>) -> io::Result<()> {
    if flows.is_empty() {
        return Ok(());
    }
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(RAW)))?;
    socket.set_write_timeout(Some(SEND_WITHIN))?;
    let work = move || {
        for flow in flows {
            // Any other error concerns one client, such as one without a route.
            if let (SocketAddr::V4(service), SocketAddr::V4(client)) = (flow.destination, flow.source)
                && let Err(error) = socket.send_to(&packet(service, client), &SocketAddrV4::new(*client.ip(), 0).into())
                && error.kind() == io::ErrorKind::WouldBlock
            {
                return Err(error);
            }
        }
        Ok(())
    };
    fairlead_task::spawn_blocking(work).await?
}
