//! The addresses of the calling thread's network namespace, read from its interfaces.
//!
//! Binding to an address proves nothing, because with `ip_nonlocal_bind` every address can be bound.
//!
//! Source of the numbers: `linux/rtnetlink.h` and `linux/if_addr.h`.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::ControlFlow;

use crate::netlink::{DUMP, Socket, find};

const GET: u16 = 22;
/// The length of `ifaddrmsg`.
const HEADER: usize = 8;
const ADDRESS: u16 = 1;
const LOCAL: u16 = 2;
const LABEL: u16 = 3;

/// Marks a load balancer's address that this node announces for the time being.
pub const ANNOUNCED_LABEL: &str = "lo:fairlead";

/// An address, and whether it is an announced one.
pub(crate) fn parse(payload: &[u8]) -> Option<(IpAddr, bool)> {
    let attributes = payload.get(HEADER..)?;
    // On a point-to-point link, ADDRESS is the peer's.
    let bytes = find(attributes, LOCAL).or_else(|| find(attributes, ADDRESS))?;
    let address =
        <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    let label = find(attributes, LABEL).and_then(|label| label.strip_suffix(&[0]));
    Some((address.ok()?, label == Some(ANNOUNCED_LABEL.as_bytes())))
}

fn list() -> io::Result<Vec<(IpAddr, bool)>> {
    let mut all = Vec::new();
    Socket::routing()?.request((GET, DUMP, 0), &[0; HEADER - 4], |payload| {
        all.extend(parse(payload));
        ControlFlow::Continue(())
    })?;
    Ok(all)
}

/// The addresses of all interfaces, with the announced ones.
///
/// # Errors
/// If the kernel cannot be queried.
pub fn local() -> io::Result<BTreeSet<IpAddr>> {
    Ok(list()?.into_iter().map(|(address, _)| address).collect())
}

/// Whether the machine does not have the address as one of its own, which an announced one is not. A failed query proves no lack.
pub fn lacks(address: IpAddr) -> bool {
    let is_missing = || list().is_ok_and(|all| !all.contains(&(address, false)));
    // A dump can skip an address while others are added or removed.
    !address.is_loopback() && !address.is_unspecified() && is_missing() && is_missing()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lab::Namespace;

    #[test]
    fn an_address_is_the_machines_only_if_an_interface_has_it_for_good() {
        crate::skip_without_root!();
        Namespace::enter().shell(&format!(
            "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind; ip link add one type veth peer name two\n\
             ip address add 198.18.0.1 peer 198.18.0.2 dev one; ip address add fd00::1/64 dev one\n\
             ip address add 198.18.0.3/32 dev lo label {ANNOUNCED_LABEL}"
        ));
        for (text, is_lacking, is_local) in [
            ("198.18.0.1", false, true),
            ("fd00::1", false, true),
            ("127.0.0.2", false, false),
            ("198.18.0.2", true, false),
            ("198.18.0.3", true, true),
        ] {
            let address = text.parse().unwrap();
            assert_eq!((lacks(address), local().unwrap().contains(&address)), (is_lacking, is_local), "{text}");
        }
    }
}
