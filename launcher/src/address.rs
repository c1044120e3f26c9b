//! An agent's own address: the one from which it reaches the servers.
//!
//! That is never a server's address. If the machine has one, it is a floating or an announced one, which moves on.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fairlead_balancer::Balancer;
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::host;

pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(3);

fn servers(balancer: &Balancer) -> Vec<SocketAddr> {
    balancer.servers().into_iter().filter_map(|server| server.parse().ok()).collect()
}

fn is_own(source: IpAddr, servers: &[SocketAddr]) -> bool {
    !source.is_loopback() && servers.iter().all(|server| server.ip() != source)
}

/// The servers, each with the source address of its route.
fn routes(balancer: &Balancer) -> impl Iterator<Item = (SocketAddr, IpAddr)> {
    let servers = servers(balancer);
    let routes = servers.clone().into_iter().filter_map(|server| Some((server, host::source_address(server.ip())?)));
    routes.filter(move |(_, source)| is_own(*source, &servers))
}

/// The address to start with. It needs no running server.
pub(crate) fn guess(balancer: &Balancer) -> Option<IpAddr> {
    routes(balancer).map(|(_, source)| source).next()
}

/// The source addresses of successful connections to the servers.
pub(crate) async fn working(balancer: &Balancer) -> Vec<IpAddr> {
    let connect = async |(server, _): (SocketAddr, IpAddr)| {
        Some(timeout(PROBE_INTERVAL, TcpStream::connect(server)).await.ok()?.ok()?.local_addr().ok()?.ip())
    };
    join_all(routes(balancer).map(connect)).await.into_iter().flatten().collect()
}

/// Keeps an address that has worked for as long as the machine has it, and changes only to one that works. A route proves nothing:
/// while a VPN or a private link is down, the default route takes its place. Never returns.
pub(crate) async fn watch(
    mut current: Option<IpAddr>,
    working: impl AsyncFn() -> Vec<IpAddr>,
    on_change: impl Fn(IpAddr),
) {
    let mut has_worked = false;
    loop {
        if !has_worked || current.is_none_or(host::lacks) {
            let addresses = working().await;
            has_worked |= !addresses.is_empty();
            if let Some(&address) = addresses.first()
                && current.is_none_or(|current| !addresses.contains(&current))
            {
                tracing::warn!(%address, "this machine has a new address");
                current = Some(address);
                on_change(address);
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn the_floating_address_of_a_server_is_not_the_agents() {
        fairlead_nft::skip_without_root!();
        let machine = fairlead_nft::lab::Namespace::enter();
        machine.shell(
            "ip link add one up type veth peer name two; ip link set two up\n\
             ip address add 198.18.0.2/24 dev one; ip address add 198.18.0.9/32 dev one",
        );
        let listener = std::net::TcpListener::bind("198.18.0.9:0").unwrap();
        let floating = listener.local_addr().unwrap().to_string();
        assert_eq!(
            guess(&Balancer::new(vec![floating.clone(), "198.18.0.1:6443".into()])),
            Some([198, 18, 0, 2].into())
        );
        assert!(working(&Balancer::new(vec![floating])).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_lost_or_unproven_address_changes_and_only_to_one_that_works() {
        let [own, other, lost] = [[127, 0, 0, 1], [127, 0, 0, 2], [203, 0, 113, 77]].map(IpAddr::from);
        for (first, rounds, expected) in [
            (lost, vec![vec![lost], vec![], vec![lost]], vec![]),
            (lost, vec![vec![lost], vec![], vec![other]], vec![other]),
            (own, vec![vec![], vec![other], vec![own]], vec![other]),
            (own, vec![vec![other, own], vec![other]], vec![]),
        ] {
            let (left, changes) = (RefCell::new(rounds.iter()), RefCell::new(Vec::new()));
            let working = async || left.borrow_mut().next().cloned().unwrap_or_default();
            let watching = watch(Some(first), working, |address| changes.borrow_mut().push(address));
            timeout(PROBE_INTERVAL * 5, watching).await.unwrap_err();
            assert_eq!(changes.take(), expected, "{first}, then {rounds:?}");
        }
    }
}
