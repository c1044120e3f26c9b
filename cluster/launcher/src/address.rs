//! An agent's own address: the one from which it reaches the servers.
//!
//! A route to an address of the machine itself proves nothing: that may be a floating or an announced one, which moves on. The
//! address of a proxy on the machine is found all the same, as the source of the routes to the servers behind it.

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

/// The servers on other machines, each with the source address of its route.
fn routes(balancer: &Balancer) -> impl Iterator<Item = (SocketAddr, IpAddr)> {
    let routes = servers(balancer).into_iter().filter_map(|server| Some((server, host::source_address(server.ip())?)));
    routes.filter(|(server, source)| !source.is_loopback() && *source != server.ip())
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

    #[tokio::test]
    async fn the_address_of_a_proxy_on_the_machine_is_the_agents_if_it_leads_to_the_servers() {
        fairlead_nft::skip_without_root!();
        let machine = fairlead_nft::lab::Namespace::enter();
        let server = machine.another();
        machine.shell(&format!(
            "ip link add one up type veth peer name two netns {}; ip address add 198.19.0.2/24 dev one",
            server.path()
        ));
        server.shell("ip link set two up; ip address add 198.19.0.1/24 dev two");
        let _listener = server.inside(|| std::net::TcpListener::bind("198.19.0.1:6443")).unwrap();
        let (proxy, own) = ("198.19.0.2:16443".to_owned(), IpAddr::from([198, 19, 0, 2]));
        let balancer = Balancer::new(vec![proxy.clone(), "198.19.0.1:6443".into()]);
        assert_eq!((guess(&balancer), working(&balancer).await), (Some(own), vec![own]));
        assert_eq!(guess(&Balancer::new(vec![proxy])), None, "alone, it could be a floating one");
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
