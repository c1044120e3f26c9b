//! Host names for the store and its clients. This is the C library's resolver, corrected where etcd's would find more:
//!
//! - A name has all its addresses in `/etc/hosts`. Without `multi on` in `/etc/host.conf`, glibc stops at the first.
//! - A trailing dot makes no difference in that file. glibc would ask only DNS.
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
    // Like the C library, this goes on to DNS if the file cannot be read.
    let listed = std::fs::read("/etc/hosts").map(|hosts| find_in_hosts(&hosts, host)).unwrap_or_default();
    let listed = listed.into_iter().map(|address| SocketAddr::new(address, port)).collect();
    combine(host, port, listed, || (host, port).to_socket_addrs().map(Iterator::collect))
}

/// Combines the addresses of the hosts file with the C library's, whose order and choice of sources stand.
fn combine(
    host: &str,
    port: u16,
    listed: Vec<SocketAddr>,
    system: impl FnOnce() -> io::Result<Vec<SocketAddr>>,
) -> io::Result<Vec<SocketAddr>> {
    if host.ends_with('.') && !listed.is_empty() {
        return Ok(listed);
    }
    match system() {
        Ok(mut found) if found.iter().all(|address| listed.contains(address)) => {
            let missed: Vec<_> = listed.into_iter().filter(|address| !found.contains(address)).collect();
            found.extend(missed);
            Ok(found)
        }
        Err(_) if !listed.is_empty() => Ok(listed),
        Err(_) if is_same_name(host, "localhost") => Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]),
        found => found,
    }
}

fn is_same_name(left: &str, right: &str) -> bool {
    let [left, right] = [left, right].map(|name| name.trim_suffix('.'));
    left.eq_ignore_ascii_case(right)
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
        fields.any(|listed| is_same_name(listed, name)).then_some(address)
    };
    String::from_utf8_lossy(hosts).lines().filter_map(address_in).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosts_file_gives_every_address_of_a_name() {
        let hosts =
            b"# caf\xe9\n192.0.2.1\tn1.test n1 # n2.test\r\n2001:db8::1 N1.Test.\r\nn2.test n1.test\n\n192.0.2.3";
        let find = |name| find_in_hosts(hosts, name).iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" ");
        assert_eq!(find("n1.test"), "192.0.2.1 2001:db8::1");
        assert_eq!(find("n1."), "192.0.2.1");
        for absent in ["n2.test", "test", "192.0.2.3", ""] {
            assert_eq!(find(absent), "", "{absent}");
        }
    }

    #[test]
    fn the_hosts_file_completes_the_c_library() {
        let parse = |text: &str| -> Vec<SocketAddr> {
            text.split_whitespace().map(|address| SocketAddr::new(address.parse().unwrap(), 1)).collect()
        };
        // The name, its addresses in the file, the C library's, and the result.
        for (host, listed, system, expected) in [
            ("a", "::1 127.0.0.1", Some("::1"), Some("::1 127.0.0.1")),
            ("a", "::1 127.0.0.1", Some("127.0.0.1 ::1"), Some("127.0.0.1 ::1")),
            ("a", "127.0.0.1", Some("192.0.2.1"), Some("192.0.2.1")),
            ("a.", "127.0.0.1", Some("192.0.2.1"), Some("127.0.0.1")),
            ("a.", "", Some("192.0.2.1"), Some("192.0.2.1")),
            ("a", "::1", None, Some("::1")),
            ("a", "", None, None),
            ("localhost", "", Some("::1"), Some("::1")),
            ("LocalHost.", "", None, Some("127.0.0.1")),
        ] {
            let found = combine(host, 1, parse(listed), || system.map(parse).ok_or(io::ErrorKind::NotFound.into()));
            assert_eq!(found.ok(), expected.map(parse), "{host}: {listed}; {system:?}");
        }
    }
}
