//! The addresses that a node cannot reach, which its Service proxy, ingress and DNS avoid while other endpoints remain.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

use fairlead_client::cache::Key;
use fairlead_client::typed::Lister;
use fairlead_typed::discovery_v1::EndpointSlice;

/// A set of IPv4 addresses. It is collected from ranges, which may overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unreachable {
    /// The last address of each range, by its first. They are disjoint.
    ranges: BTreeMap<Ipv4Addr, Ipv4Addr>,
}

impl FromIterator<RangeInclusive<Ipv4Addr>> for Unreachable {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<Ipv4Addr>>>(all: I) -> Unreachable {
        let mut sorted = Vec::from_iter(all.into_iter().map(RangeInclusive::into_inner));
        sorted.sort_unstable();
        let mut ranges = BTreeMap::new();
        for (first, last) in sorted {
            match ranges.last_entry().filter(|previous| *previous.get() >= first) {
                Some(mut previous) => _ = previous.insert(last.max(*previous.get())),
                None => _ = ranges.insert(first, last),
            }
        }
        Unreachable { ranges }
    }
}

impl Unreachable {
    /// Whether the address is in the set.
    pub fn contains(&self, address: IpAddr) -> bool {
        let IpAddr::V4(address) = address else { return false };
        self.ranges.range(..=address).next_back().is_some_and(|(_, last)| address <= *last)
    }

    /// The Services that have an endpoint in only one of the two sets. One can be listed several times.
    pub fn affected_services(&self, other: &Unreachable, slices: &Lister<EndpointSlice>) -> Vec<Key> {
        let differs = |text: &str| text.parse().is_ok_and(|address| self.contains(address) != other.contains(address));
        let is_affected = |slice: &EndpointSlice| slice.endpoints().iter().any(|it| it.addresses().iter().any(differs));
        slices.list().iter().filter(|slice| is_affected(slice)).filter_map(|slice| crate::service_of(slice)).collect()
    }
}
