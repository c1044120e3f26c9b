//! Deletes stale flows from connection tracking.
//!
//! UDP has no end of connection, so a client that keeps its source port would stay with an endpoint that is gone, or without
//! translation if it began before the Service. A connection that an avoided endpoint has not answered is deleted too, so that its
//! next SYN goes to another one. An established connection survives any suspicion. It ends only when its endpoint is unreachable
//! and the API no longer lists it as serving.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

use fairlead_nft::conntrack::{self, Flow};
use fairlead_nft::{Family, Protocol, addresses};
use fairlead_services::Unreachable;

use crate::challenge;
use crate::service::{Address, Frontend};

/// Which flows of an address are stale. The endpoints are sorted.
#[derive(Debug, PartialEq)]
pub(crate) enum Stale {
    /// All that were translated, because the address is no longer served.
    Translated,
    AllBut(Vec<SocketAddr>),
    /// The connections to unreachable endpoints that are not `serving`, and the unanswered ones to those that are `avoided`.
    Lost {
        serving: Vec<SocketAddr>,
        avoided: Vec<SocketAddr>,
    },
}

impl Stale {
    /// For an address that `owner` serves.
    pub(crate) fn of(protocol: Protocol, owner: Option<&Frontend>) -> Stale {
        match (protocol, owner.map(|owner| &owner.backends)) {
            (Protocol::Udp, None) => Stale::Translated,
            (Protocol::Udp, Some(backends)) => Stale::AllBut(backends.serving.clone()),
            (_, None) => Stale::Lost { serving: Vec::new(), avoided: Vec::new() },
            (_, Some(it)) => Stale::Lost { serving: it.suspected.clone(), avoided: it.avoided.clone() },
        }
    }

    fn includes(&self, flow: &Flow, is_answered: bool, unreachable: &Unreachable) -> bool {
        let is_in = |endpoints: &[SocketAddr]| endpoints.binary_search(&flow.backend).is_ok();
        match self {
            Stale::AllBut(serving) => !is_in(serving),
            _ if flow.backend == flow.destination => false,
            Stale::Translated => true,
            Stale::Lost { serving, avoided } => {
                unreachable.contains(flow.backend.ip()) && (!is_in(serving) || !is_answered && is_in(avoided))
            }
        }
    }
}

pub(crate) type Suspects = BTreeMap<Address, Stale>;

/// Returns the number of deleted flows. `unreachable` is what the suspects were derived with. Established TCP connections
/// to the endpoints in `spared` stay.
pub(crate) async fn delete_stale(
    mut suspects: Suspects,
    unreachable: Unreachable,
    spared: BTreeSet<SocketAddr>,
) -> io::Result<usize> {
    if unreachable == Unreachable::default() {
        suspects.retain(|_, stale| !matches!(stale, Stale::Lost { .. }));
    }
    if suspects.is_empty() {
        return Ok(0);
    }
    let local = addresses::local()?;
    let deleted = conntrack::take(move |flow: &Flow, is_answered| {
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
        let Some(protocol) = protocols.into_iter().find(|each| each.number() == flow.protocol) else { return false };
        if is_answered && protocol == Protocol::Tcp && spared.contains(&flow.backend) {
            return false;
        }
        let (ip, port) = (flow.destination.ip(), flow.destination.port());
        let find = |at| suspects.get(&Address { family: Family::of(ip), ip: at, protocol, port });
        let stale = find(Some(ip)).or_else(|| find(None).filter(|_| !ip.is_loopback() && local.contains(&ip)));
        stale.is_some_and(|stale| stale.includes(flow, is_answered, &unreachable))
    })
    .await?;
    let ended = deleted.iter().filter(|(flow, is_answered)| *is_answered && flow.protocol == Protocol::Tcp.number());
    if let Err(error) = challenge::send(ended.map(|(flow, _)| *flow).collect()).await {
        tracing::warn!(%error, "cannot notify the clients of connections that have lost their endpoint");
    }
    Ok(deleted.len())
}
