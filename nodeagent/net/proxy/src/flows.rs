//! Deletes stale flows from connection tracking.
//!
//! UDP has no end of connection, so a client that keeps its source port would stay with an endpoint that is gone, or without
//! translation if it began before the Service. Other flows are deleted only if their endpoint is unreachable. The client's next
//! packet then goes to another endpoint, which accepts a repeated SYN and resets an established connection.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

use fairlead_nft::conntrack::{self, Flow};
use fairlead_nft::{Family, Protocol};

use crate::service::{Address, Frontend};

/// Which flows of an address are stale. The endpoints are sorted.
#[derive(Debug, PartialEq)]
pub(crate) enum Stale {
    /// All that were translated, because the address is no longer served.
    Translated,
    AllBut(Vec<SocketAddr>),
    Only(Vec<SocketAddr>),
}

impl Stale {
    /// For an address that `owner` serves. `None` if all its flows may stay.
    pub(crate) fn of(protocol: Protocol, owner: Option<&Frontend>) -> Option<Stale> {
        match (protocol, owner.map(|owner| &owner.backends)) {
            (Protocol::Udp, None) => Some(Stale::Translated),
            (Protocol::Udp, Some(backends)) => Some(Stale::AllBut(backends.serving.clone())),
            (_, backends) => backends.filter(|it| !it.avoided.is_empty()).map(|it| Stale::Only(it.avoided.clone())),
        }
    }
}

pub(crate) type Suspects = BTreeMap<Address, Stale>;

/// Returns the number of deleted flows.
pub(crate) async fn delete_stale(suspects: Suspects) -> io::Result<usize> {
    let mut local = BTreeMap::new();
    let mut is_local = move |ip: IpAddr| *local.entry(ip).or_insert_with(|| UdpSocket::bind((ip, 0)).is_ok());
    conntrack::delete(move |flow: &Flow| {
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let Some(protocol) = protocols.into_iter().find(|each| each.number() == flow.protocol) else { return false };
        let (ip, port) = (flow.destination.ip(), flow.destination.port());
        let find = |at| suspects.get(&Address { family: Family::of(ip), ip: at, protocol, port });
        match find(Some(ip)).or_else(|| find(None).filter(|_| !ip.is_loopback() && is_local(ip))) {
            Some(Stale::Translated) => flow.backend != flow.destination,
            Some(Stale::AllBut(serving)) => serving.binary_search(&flow.backend).is_err(),
            Some(Stale::Only(avoided)) => avoided.binary_search(&flow.backend).is_ok(),
            None => false,
        }
    })
    .await
}
