//! nftables tables as values, kept in the kernel by transactions of `nft -f`.
//!
//! [`Text`] is built only from string literals and typed values, so the strings of an API object cannot become syntax. A
//! [`Ruleset`] is a collection of [`Item`]s. A [`Table`] sends the kernel what changed in its ruleset, and all of it after a
//! failure or when [`Table::verify`] finds it damaged. Everything acts on the network namespace of the calling thread.

pub mod addresses;
pub mod conntrack;
mod fingerprints;
pub mod firewall;
mod guard;
mod inventory;
#[cfg(any(test, feature = "lab"))]
pub mod lab;
pub mod netlink;
mod ruleset;
mod script;
pub mod sockets;
mod table;
mod text;

pub use guard::{Guard, exists};
pub use ruleset::{Item, Ruleset};
pub use table::{Commit, Error, Table, delete_table};
pub use text::{Family, Interface, Name, Protocol, Text, Token};

/// Parses bytes as the kernel's netlink messages, for the fuzzer.
#[cfg(any(test, fuzzing))]
pub fn fuzz_netlink(bytes: &[u8]) {
    for (_, payload) in netlink::messages(bytes) {
        let _ = (conntrack::parse(payload), addresses::parse(payload), sockets::parse(payload));
    }
}

#[cfg(test)]
mod table_test;
