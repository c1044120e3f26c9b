//! The checks that a packet can pass, and the header fields that each one reads. No I/O.

use fairlead_nft::{Family, Name, Text, text};
use fairlead_typed::networking_v1::NetworkPolicy;

/// What a connection is to a pod of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Direction {
    Egress,
    Ingress,
    /// Egress to this node's ingress proxy.
    ToProxy,
    /// Ingress from this node's ingress proxy.
    FromProxy,
}

impl Direction {
    pub(crate) fn is_egress(self) -> bool {
        matches!(self, Direction::Egress | Direction::ToProxy)
    }

    pub(crate) fn is_isolated_by(self, policy: &NetworkPolicy) -> bool {
        let types = policy.spec().policy_types();
        if self.is_egress() {
            types.contains("Egress") || types.is_empty() && !policy.spec().egress().is_empty()
        } else {
            types.contains("Ingress") || types.is_empty()
        }
    }
}

/// How many elements a set has room for. The kernel searches such a set faster than one that can grow, so a larger one replaces it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size(usize);

impl Size {
    pub(crate) const MIN: usize = 64;

    pub(crate) fn at_least(count: usize) -> Size {
        Size(count.max(Size::MIN).next_power_of_two())
    }

    pub(crate) fn name(self, prefix: Text) -> Name {
        Name::new(text!(prefix, "-", self.0))
    }

    pub(crate) fn declaration(self, element: Text) -> Text {
        text!("type ", element, "; size ", self.0)
    }
}

/// The packets of a connection's client, or those of its server. The latter are judged with addresses and ports swapped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Check {
    pub(crate) direction: Direction,
    pub(crate) is_reply: bool,
}

impl Check {
    pub(crate) fn all() -> impl Iterator<Item = Check> {
        let directions = [Direction::Egress, Direction::Ingress, Direction::ToProxy, Direction::FromProxy];
        directions.into_iter().flat_map(|direction| [false, true].map(|is_reply| Check { direction, is_reply }))
    }

    pub(crate) fn name(self) -> Text {
        let direction = match self.direction {
            Direction::Egress => "egress",
            Direction::Ingress => "ingress",
            Direction::ToProxy => "to-proxy",
            Direction::FromProxy => "from-proxy",
        };
        text!(direction, if self.is_reply { "-reply" } else { "" })
    }

    pub(crate) fn chain(self) -> Name {
        Name::new(text!("check-", self.name()))
    }

    pub(crate) fn pods_map(self, family: Family, size: Size) -> Name {
        size.name(text!(self.name(), "-pods-", family))
    }

    /// Whether the local pod has sent the packet.
    pub(crate) fn is_from_pod(self) -> bool {
        self.direction.is_egress() != self.is_reply
    }

    pub(crate) fn pod_field(self) -> &'static str {
        if self.is_from_pod() { " saddr " } else { " daddr " }
    }

    pub(crate) fn peer_field(self) -> &'static str {
        if self.is_from_pod() { " daddr " } else { " saddr " }
    }

    /// The field with the port that was connected to.
    pub(crate) fn port_field(self) -> &'static str {
        if self.is_reply { " sport " } else { " dport " }
    }
}
