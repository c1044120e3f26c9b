//! Chooses pods' addresses from the node's pod CIDRs.
//!
//! An address is reused as late as possible, because a node that is out of date still sends the earlier pod's traffic there.
//! Addresses that were never used come first, and then the one that has been free for longest.

use std::collections::{BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;

use crate::{Error, Result};

/// The most addresses that are remembered. The others of a larger range are taken in turn.
const HISTORY_MAX: usize = 4096;

/// A node's pod CIDRs, at most one for each address family.
#[derive(Clone, Debug)]
pub struct Ranges {
    ranges: Vec<IpNet>,
    /// The addresses that were used, by when they were last seen in use, the earliest first.
    history: Vec<IpAddr>,
    /// How many addresses are skipped in a range that has no history.
    skipped: u32,
}

fn address_at(range: &IpNet, offset: u128) -> IpAddr {
    match range.network() {
        IpAddr::V4(base) => Ipv4Addr::from_bits(base.to_bits() + offset as u32).into(),
        IpAddr::V6(base) => Ipv6Addr::from_bits(base.to_bits() + offset).into(),
    }
}

fn offset_of(range: &IpNet, address: IpAddr) -> Option<u128> {
    let bits = |address| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    range.contains(&address).then(|| bits(address) - bits(range.network()))
}

pub(crate) fn gateway(range: &IpNet) -> IpAddr {
    address_at(range, 1)
}

impl Ranges {
    /// Parses CIDRs that are separated by commas.
    pub fn parse(cidrs: &str) -> Result<Self> {
        let parse = |text: &str| match text.trim().parse::<IpNet>() {
            Ok(range) => Ok(range.trunc()),
            Err(error) => Err(Error(format!("invalid pod CIDR {text:?}: {error}"))),
        };
        let ranges = cidrs.split(',').map(parse).collect::<Result<Vec<_>>>()?;
        if let Some(range) = ranges.iter().find(|range| range.max_prefix_len() - range.prefix_len() < 2) {
            return Err(Error(format!("the pod CIDR {range} has no address for a pod")));
        }
        if ranges.len() > ranges.iter().map(IpNet::max_prefix_len).collect::<HashSet<_>>().len() {
            return Err(Error(format!("the pod CIDRs {cidrs:?} have more than one range of an address family")));
        }
        Ok(Self { history: Vec::new(), skipped: 0, ranges })
    }

    /// Begins a range without a history this many addresses after its first, counting round. Pass a random number: pods of
    /// an earlier release or another machine may have used the range, and most likely its first addresses.
    pub fn skip(&mut self, addresses: u32) {
        self.skipped = addresses;
    }

    /// The ranges, in the order given.
    pub fn cidrs(&self) -> &[IpNet] {
        &self.ranges
    }

    /// The addresses that were used, the earliest first. Store it before a new address is used, for [`Ranges::remember`].
    pub fn history(&self) -> &[IpAddr] {
        &self.history
    }

    /// Notes that these addresses were in use, in this order, later than all others. They may be outside the ranges.
    pub fn remember(&mut self, used: impl IntoIterator<Item = IpAddr>) {
        self.history.extend(used);
        let mut seen = HashSet::new();
        self.history.reverse();
        self.history.retain(|address| seen.len() < HISTORY_MAX && seen.insert(*address));
        self.history.reverse();
    }

    /// A free address of each range. The network's, the gateway's and the broadcast address are left out.
    pub fn allocate(&mut self, taken: &HashSet<IpAddr>) -> Result<Vec<IpAddr>> {
        let used: HashSet<_> = self.history.iter().chain(taken).collect();
        let allocate = |range: &IpNet| {
            let end = (1u128 << (range.max_prefix_len() - range.prefix_len()).min(32)) - 1;
            let offsets = self.history.iter().filter_map(|address| offset_of(range, *address));
            let mut earlier = offsets.filter(|offset| (2..end).contains(offset));
            let last = earlier.clone().next_back().unwrap_or(1 + u128::from(self.skipped) % (end - 2));
            let unused = (last + 1..end).chain(2..=last).find(|offset| !used.contains(&address_at(range, *offset)));
            let free = unused.or_else(|| earlier.find(|offset| !taken.contains(&address_at(range, *offset))));
            let free = free.ok_or_else(|| Error(format!("no IP addresses available in range {range}")))?;
            Ok(address_at(range, free))
        };
        let addresses = self.ranges.iter().map(allocate).collect::<Result<Vec<_>>>()?;
        self.remember(taken.iter().collect::<BTreeSet<_>>().into_iter().chain(&addresses).copied());
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_reused_last_and_run_out() {
        let mut ranges = Ranges::parse("10.1.2.8/29, fd00::/64").unwrap();
        assert_eq!(format!("{:?}", ranges.allocate(&HashSet::new()).unwrap()), "[10.1.2.10, fd00::2]");
        let mut taken = HashSet::new();
        for last in [11, 12, 13, 14, 10] {
            let address = ranges.allocate(&taken).unwrap()[0];
            assert_eq!(address.to_string(), format!("10.1.2.{last}"));
            taken.insert(address);
        }
        assert!(ranges.allocate(&taken).unwrap_err().to_string().contains("no IP addresses available"));
        assert!(["10.0.0.0/31", "nonsense", "10.0.0.0/24,10.0.1.0/24"].iter().all(|text| Ranges::parse(text).is_err()));
    }

    #[test]
    fn after_a_reboot_the_addresses_of_long_lived_pods_come_last() {
        let next = |ranges: &mut Ranges, taken: &HashSet<IpAddr>| ranges.allocate(taken).unwrap()[0];
        let mut before = Ranges::parse("10.1.2.0/28").unwrap();
        let lasting = HashSet::from([(); 2].map(|()| next(&mut before, &HashSet::new())));
        // Short-lived pods use up the range, so that the lasting pods' addresses would be next in turn.
        let brief = Vec::from_iter((4..15).map(|_| next(&mut before, &lasting)));
        let (mut after, mut taken) = (Ranges::parse("10.1.2.0/28").unwrap(), HashSet::new());
        after.remember(before.history().iter().copied());
        for expected in &brief[..10] {
            assert_eq!(next(&mut after, &taken), *expected);
            taken.insert(*expected);
        }
        assert!(lasting.contains(&next(&mut after, &taken)));
    }

    #[test]
    fn only_a_range_without_a_history_begins_elsewhere() {
        let mut ranges = Ranges::parse("10.1.2.0/29,fd00::/64").unwrap();
        ranges.skip(9);
        ranges.remember(["fd00::2".parse().unwrap()]);
        let allocated = [(); 2].map(|()| ranges.allocate(&HashSet::new()).unwrap());
        assert_eq!(format!("{allocated:?}"), "[[10.1.2.6, fd00::3], [10.1.2.2, fd00::4]]");
    }

    #[test]
    fn a_history_is_bounded_and_cannot_yield_a_reserved_address() {
        let mut ranges = Ranges::parse("10.1.2.0/30").unwrap();
        ranges.remember((0..100_000).map(|n| Ipv4Addr::from_bits(n).into()));
        ranges.remember([0, 1, 3, 2].map(|last| IpAddr::from([10, 1, 2, last])));
        assert_eq!(ranges.history().len(), HISTORY_MAX);
        assert_eq!(ranges.allocate(&HashSet::new()).unwrap(), [IpAddr::from([10, 1, 2, 2])]);
    }
}
