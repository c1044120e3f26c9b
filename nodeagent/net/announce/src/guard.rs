//! The rules that leave only a Service's own ports open at an announced address. No I/O.
//!
//! The kernel takes the address for one of the node's, so it would also lead to node ports, host ports and the node's servers.
//!
//! A client can keep sending to a former holder. What arrives from the link is therefore translated only while the address is on
//! `lo`, and is otherwise forwarded to the machine that answers ARP for it. That needs no agent, so it also holds after an expiry.
//!
//! A segment of a connection through another node would be reset here. It is dropped instead until the address is settled.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use fairlead_nft::{Item, Name, Ruleset, text};

use crate::owner::Balancer;

/// Each address comes with the index of the interface to its subnet, and with whether its ports are open.
pub(crate) fn ruleset<'a>(
    balancers: impl IntoIterator<Item = (&'a Balancer, u32, bool)>,
    settled: &BTreeSet<Ipv4Addr>,
) -> Ruleset {
    let (addresses, ports, links) = (Name::new("announced"), Name::new("service-ports"), Name::new("links"));
    let (closed, unsettled) = (Name::new("closed"), Name::new("unsettled"));
    let chain = |name, hook, open: Option<_>| {
        // The proxy's challenge to a client on this node, whose own address is the announced one.
        let challenge = text!("iif \"lo\" tcp flags & (syn | ack) == syn | ack accept");
        let rules =
            [text!("ct direction reply accept"), text!("meta l4proto 1 accept"), challenge].into_iter().chain(open);
        let rules = [text!("meta nfproto != ipv4 accept"), text!("ip daddr != @", addresses, " accept")]
            .into_iter()
            .chain(rules)
            .chain([text!("drop")]);
        Item::base_chain(&Name::new(name), text!("type filter hook ", hook), rules.collect())
    };
    let mut items = vec![
        Item::set(&addresses, text!("type ipv4_addr")),
        Item::set(&ports, text!("type ipv4_addr . inet_proto . inet_service")),
        Item::set(&links, text!("type ipv4_addr . iface_index")),
        Item::set(&closed, text!("type ipv4_addr")),
        Item::set(&unsettled, text!("type ipv4_addr . iface_index")),
        Item::base_chain(
            &Name::new("not-settled"),
            text!("type filter hook prerouting priority -160"),
            vec![text!("ip daddr . iif @", unsettled, " ct state new tcp flags & syn == 0 drop")],
        ),
        Item::base_chain(
            &Name::new("own-before-nat"),
            text!("type filter hook output priority -150"),
            vec![text!("ip daddr @", closed, " drop")],
        ),
        Item::base_chain(
            &Name::new("not-held"),
            text!("type filter hook prerouting priority -300"),
            vec![text!("ip daddr . iif @", links, " fib daddr type != local notrack")],
        ),
        chain(
            "before-nat",
            "prerouting priority -150",
            Some(text!("ip daddr . meta l4proto . th dport @", ports, " accept")),
        ),
        // What the proxy has translated no longer has the address.
        chain("untranslated", "input priority 0", None),
    ];
    for (Balancer { address, ports: open, .. }, interface, is_open) in balancers {
        items.push(Item::element(&addresses, text!(address)));
        items.push(Item::element(&links, text!(address, " . ", interface)));
        items.extend((!settled.contains(address)).then(|| Item::element(&unsettled, text!(address, " . ", interface))));
        items.extend((!is_open).then(|| Item::element(&closed, text!(address))));
        let keys = open.iter().map(|(protocol, port)| text!(address, " . ", protocol.number(), " . ", port));
        items.extend(keys.filter(|_| is_open).map(|key| Item::element(&ports, key)));
    }
    items.into_iter().collect()
}
