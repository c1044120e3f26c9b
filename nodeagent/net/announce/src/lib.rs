//! Makes the addresses of LoadBalancer Services reachable from the nodes' subnet: one node answers ARP for each.
//!
//! All nodes compute the same ranking from their informers, and `decisions` decides by that and by ARP whether this one serves
//! an address. The holder puts it on `lo`, so the kernel answers, and the Service proxy forwards what arrives. The address has a
//! lifetime that the agent renews, so it outlasts a restart of the agent. `docs/cluster/cloud-controllers.md` describes the behaviour.

#[cfg(test)]
mod announce_test;
mod announcer;
mod arp;
mod decisions;
#[cfg(test)]
mod decisions_test;
mod election;
#[cfg(test)]
mod election_test;
mod guard;
mod hand_over;
mod holder;
mod identity;
mod isolation;
mod kernel;
#[cfg(test)]
mod link_test;
mod owner;
mod record;

pub use announcer::{run, run_with_record};
pub use hand_over::hand_over;
pub use kernel::remove_addresses;

/// The name of this crate's table in the `inet` family.
pub const TABLE: &str = "fairlead-announce";

/// Parses bytes as an Ethernet frame with ARP, for the fuzzer.
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub fn fuzz_arp(bytes: &[u8]) {
    if let Some(frame) = arp::decode(bytes) {
        assert_eq!(arp::decode(&arp::encode(frame)), Some(frame));
    }
}
