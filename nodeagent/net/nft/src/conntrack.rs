//! Deletes entries of the kernel's connection tracking, which would otherwise keep old decisions of NAT and filter rules.
//!
//! Source of the numbers: `linux/netfilter/nfnetlink_conntrack.h`.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;

use crate::netlink::{ACK, DUMP, NESTED, Socket, attribute, field, find};

const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const ORIGINAL: u16 = 1;
const REPLY: u16 = 2;
const STATUS: u16 = 3;
const ID: u16 = 12;
const ZONE: u16 = 18;
/// A bit of the status.
const SEEN_REPLY: u32 = 2;

/// A tracked connection. Ports are 0 in protocols that have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flow {
    /// The protocol's number in the IP header.
    pub protocol: u8,
    /// The source of the first packet.
    pub source: SocketAddr,
    /// The destination of the first packet, before NAT.
    pub destination: SocketAddr,
    /// The destination after NAT.
    pub backend: SocketAddr,
}

/// The protocol, source and destination in a tuple.
fn tuple(tuple: &[u8]) -> Option<(u8, SocketAddr, SocketAddr)> {
    let (addresses, transport) = (find(tuple, 1)?, find(tuple, 2)?);
    let end = |v4, v6, port| {
        let address = match find(addresses, v4) {
            Some(bytes) => IpAddr::from(*bytes.first_chunk::<4>()?),
            None => IpAddr::from(*find(addresses, v6)?.first_chunk::<16>()?),
        };
        let port = find(transport, port).and_then(<[u8]>::first_chunk).map_or(0, |port| u16::from_be_bytes(*port));
        Some(SocketAddr::new(address, port))
    };
    Some((*find(transport, 1)?.first()?, end(1, 3, 2)?, end(2, 4, 3)?))
}

pub(crate) fn parse(payload: &[u8]) -> Option<Flow> {
    let (protocol, source, destination) = tuple(field(payload, ORIGINAL)?)?;
    let (_, backend, _) = tuple(field(payload, REPLY)?)?;
    Some(Flow { protocol, source, destination, backend })
}

/// Deletes the flows for which `is_stale` is true, and returns their number. It runs on a blocking thread.
///
/// # Errors
/// If the kernel has no netlink interface to connection tracking, or the process lacks `CAP_NET_ADMIN`.
pub async fn delete(mut is_stale: impl FnMut(&Flow) -> bool + Send + 'static) -> io::Result<usize> {
    Ok(take(move |flow, _| is_stale(flow)).await?.len())
}

/// Like [`delete`], but `is_stale` also learns whether the flow has been answered. Returns the deleted flows, each with that.
///
/// # Errors
/// As for [`delete`].
pub async fn take(mut is_stale: impl FnMut(&Flow, bool) -> bool + Send + 'static) -> io::Result<Vec<(Flow, bool)>> {
    let work = move || {
        let (socket, mut stale) = (Socket::open()?, Vec::new());
        socket.request((GET, DUMP, 0), &[], |payload| {
            let status = field(payload, STATUS).and_then(<[u8]>::first_chunk);
            let is_answered = status.is_none_or(|bits| u32::from_be_bytes(*bits) & SEEN_REPLY != 0);
            // A request without a tuple would delete every entry.
            if let (Some(flow), Some(original)) = (parse(payload), field(payload, ORIGINAL))
                && is_stale(&flow, is_answered)
            {
                let mut identity = attribute(ORIGINAL | NESTED, original);
                for kind in [ID, ZONE] {
                    identity.extend(field(payload, kind).map(|value| attribute(kind, value)).unwrap_or_default());
                }
                stale.push((payload[0], identity, (flow, is_answered)));
            }
            ControlFlow::Continue(())
        })?;
        for (family, identity, _) in &stale {
            match socket.request((DELETE, ACK, *family), identity, |_| ControlFlow::Continue(())) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(stale.into_iter().map(|(.., flow)| flow).collect())
    };
    fairlead_task::spawn_blocking(work).await?
}
