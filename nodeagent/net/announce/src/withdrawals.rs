//! The addresses that this node has withdrawn, and when it says so. No I/O and no clock.
//!
//! A node that was off the link has missed the withdrawal, so it is repeated whenever one claims the address for the old Service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use crate::election::Message;
use crate::identity::Membership;

/// In how many ticks a withdrawal is sent at first, because a frame can be lost.
const REPEATS: u32 = 10;
/// How many addresses are remembered. The one with the oldest Service is forgotten first.
const ADDRESSES_MAX: usize = 1024;

#[derive(Debug)]
struct Withdrawal {
    interface: u32,
    version: u64,
    /// In how many more ticks it is sent.
    remaining: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Withdrawals {
    addresses: BTreeMap<Ipv4Addr, Withdrawal>,
    /// This node's [`Priority::nodes`](crate::election::Priority::nodes).
    nodes: u64,
}

impl Withdrawals {
    pub(crate) fn is_empty(&self) -> bool {
        self.addresses.is_empty()
    }

    pub(crate) fn interfaces(&self) -> impl Iterator<Item = u32> {
        self.addresses.values().map(|it| it.interface)
    }

    pub(crate) fn insert(&mut self, address: Ipv4Addr, interface: u32, version: u64) {
        self.addresses.insert(address, Withdrawal { interface, version, remaining: REPEATS });
    }

    /// Follows the caches, and forgets the addresses that are `open` again. Each is first sent [`REPEATS`] times.
    pub(crate) fn update(&mut self, open: &BTreeSet<Ipv4Addr>, nodes: u64) {
        self.nodes = nodes;
        self.addresses.retain(|address, it| it.remaining > 0 || !open.contains(address));
        let sent = self.addresses.iter().filter(|(_, it)| it.remaining == 0);
        let mut sent: Vec<_> = sent.map(|(address, it)| (it.version, *address)).collect();
        sent.sort_unstable();
        for (_, address) in sent.iter().take(sent.len().saturating_sub(ADDRESSES_MAX)) {
            self.addresses.remove(address);
        }
    }

    /// Takes a message of another machine.
    pub(crate) fn hear(&mut self, address: Ipv4Addr, interface: u32, message: Message, sender: Membership) {
        let (Message::Request(other) | Message::Holding(other)) = message else { return };
        let Some(withdrawal) = self.addresses.get_mut(&address).filter(|it| it.interface == interface) else { return };
        if sender == Membership::Foreign {
            // That cluster's holder would obey the withdrawal while its agent restarts and has no identity.
            if matches!(message, Message::Holding(_)) {
                self.addresses.remove(&address);
            }
        } else if other.service <= withdrawal.version && other.nodes <= self.nodes {
            // A sender with newer Nodes may know better, as after a restore has brought the Service back.
            withdrawal.remaining = withdrawal.remaining.max(1);
        }
    }

    /// What to send now, and on which interface.
    pub(crate) fn tick(&mut self) -> Vec<(u32, Ipv4Addr, Message)> {
        let mut due = Vec::new();
        for (address, withdrawal) in self.addresses.iter_mut().filter(|(_, it)| it.remaining > 0) {
            withdrawal.remaining -= 1;
            due.push((withdrawal.interface, *address, Message::Withdrawn(withdrawal.version)));
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::election::Priority;

    /// Each address is its Service's version as a number, and the Nodes have the version 5.
    fn sent(versions: impl IntoIterator<Item = u32>) -> Withdrawals {
        let mut withdrawals = Withdrawals::default();
        versions.into_iter().for_each(|version| withdrawals.insert(version.into(), 1, version.into()));
        (0..REPEATS).for_each(|_| assert!(!withdrawals.tick().is_empty()));
        withdrawals.update(&BTreeSet::new(), 5);
        assert!(withdrawals.tick().is_empty());
        withdrawals
    }

    fn answers(withdrawals: &mut Withdrawals, address: u32, message: Message, sender: Membership) -> bool {
        withdrawals.hear(address.into(), 1, message, sender);
        withdrawals.tick() == [(1, Ipv4Addr::from(address), Message::Withdrawn(address.into()))]
    }

    #[test]
    fn only_a_stale_claim_from_this_cluster_is_answered() {
        let priority = |nodes, service| Priority { nodes, service, score: 0 };
        let (stale, withdrawals) = (Message::Holding(priority(5, 7)), &mut sent([7]));
        assert!(answers(withdrawals, 7, stale, Membership::Own));
        assert!(answers(withdrawals, 7, Message::Request(priority(4, 6)), Membership::Own));
        assert!(answers(withdrawals, 7, Message::Holding(priority(0, 0)), Membership::Unknown));
        assert!(!answers(withdrawals, 7, Message::Holding(priority(5, 8)), Membership::Own));
        assert!(!answers(withdrawals, 7, Message::Holding(priority(6, 7)), Membership::Own));
        assert!(!answers(withdrawals, 7, stale, Membership::Foreign));
        assert!(withdrawals.is_empty());
    }

    #[test]
    fn the_oldest_addresses_and_those_that_are_open_again_are_forgotten() {
        let (claim, withdrawals) = (Message::Holding(Priority::default()), &mut sent(1..=ADDRESSES_MAX as u32 + 1));
        withdrawals.update(&BTreeSet::from([Ipv4Addr::from(3_u32)]), 5);
        assert_eq!(
            [1, 2, 3].map(|address| answers(withdrawals, address, claim, Membership::Own)),
            [false, true, false]
        );
    }
}
