//! Host names of store members. This is the C library's resolver, with two additions:
//!
//! - A name with a trailing dot is found in `/etc/hosts`, as in Go. glibc would ask only DNS.
//! - `localhost` is the loopback address when nothing resolves it (RFC 6761), as in a root without `/etc`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};

use futures::future::BoxFuture;
use tokio::net::TcpStream;

/// Returns the addresses of a name or an IP address without brackets. Blocks.
///
/// # Errors
/// The resolver's.
pub fn lookup_blocking(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let relative = host.strip_suffix('.');
    // Like the C library, this goes on to DNS if the file cannot be read.
    if let Some(name) = relative
        && let Ok(hosts) = std::fs::read("/etc/hosts")
    {
        let listed = find_in_hosts(&hosts, name);
        if !listed.is_empty() {
            return Ok(listed.into_iter().map(|address| SocketAddr::new(address, port)).collect());
        }
    }
    match (host, port).to_socket_addrs() {
        Err(_) if relative.unwrap_or(host).eq_ignore_ascii_case("localhost") => {
            Ok(vec![(Ipv4Addr::LOCALHOST, port).into()])
        }
        found => found.map(Iterator::collect),
    }
}

/// As [`lookup_blocking`], without blocking.
pub fn lookup(host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    let host = host.to_owned();
    Box::pin(async move {
        match host.parse() {
            Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
            Err(_) => tokio::task::spawn_blocking(move || lookup_blocking(&host, port)).await?,
        }
    })
}

/// Connects to the first address of [`lookup`] that accepts.
pub fn connect(host: &str, port: u16) -> BoxFuture<'static, io::Result<TcpStream>> {
    let addresses = lookup(host, port);
    Box::pin(async move { TcpStream::connect(addresses.await?.as_slice()).await })
}

/// The addresses that the content of a hosts file gives to `name`. Public for its fuzz target.
#[doc(hidden)]
pub fn find_in_hosts(hosts: &[u8], name: &str) -> Vec<IpAddr> {
    let address_in = |line: &str| {
        let mut fields = line.split('#').next()?.split_ascii_whitespace();
        let address = fields.next()?.parse().ok()?;
        fields.any(|listed| listed.eq_ignore_ascii_case(name)).then_some(address)
    };
    String::from_utf8_lossy(hosts).lines().filter_map(address_in).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosts_file_gives_every_address_of_a_name() {
        let hosts =
            b"# caf\xe9\n192.0.2.1\tn1.test n1 # n2.test\r\n2001:db8::1 N1.Test\r\nn2.test n1.test\n\n192.0.2.3";
        let find = |name| find_in_hosts(hosts, name).iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(find("n1.test"), "192.0.2.1 2001:db8::1");
        assert_eq!(find("n1"), "192.0.2.1");
        for absent in ["n2.test", "test", "192.0.2.3", ""] {
            assert_eq!(find(absent), "", "{absent}");
        }
    }

    #[test]
    fn localhost_resolves_with_a_trailing_dot() {
        let found = lookup_blocking("localhost.", 2379).unwrap();
        assert!(found.contains(&(Ipv4Addr::LOCALHOST, 2379).into()), "{found:?}");
    }
}
