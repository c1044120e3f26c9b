//! Network namespaces with real connections, for tests and benchmarks. They have no name and no way out, and end with their last user.
//!
//! Needs root and the programs `ip` and `nft`. Every function panics if it fails.

use std::fs::File;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::os::fd::AsRawFd as _;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns, unshare};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, UdpSocket};

use crate::Protocol;

/// How long a test waits for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The source ports of UDP requests that name none. They lie below the node ports and the kernel's ephemeral ports.
const UDP_SOURCE_PORTS: Range<u16> = 11_000..30_000;
/// How soon a port that is in use is tried again.
const BIND_RETRY_DELAY: Duration = Duration::from_millis(1);

/// Returns from a test, which is then counted as skipped, unless it runs as root.
#[macro_export]
macro_rules! skip_without_root {
    () => {
        if !$crate::lab::is_root() {
            // libtest shows a direct write, and `make test` counts the printed line.
            let line = b"SKIPPED, though counted as passed: a test that needs root\n";
            drop(::std::io::Write::write_all(&mut ::std::io::stderr(), line));
            return eprintln!("skipped: network namespaces need root");
        }
    };
}

/// Whether the process may create namespaces.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// A network namespace.
#[derive(Debug)]
pub struct Namespace(File);

/// The result of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A server of [`Namespace::serve`] responded.
    Reply {
        /// The server's name.
        server: String,
        /// The client's address as the server saw it.
        client: IpAddr,
    },
    /// The request failed with an error.
    Refused,
    /// Nothing came back in time.
    Silence,
}

fn current() -> File {
    File::open("/proc/thread-self/ns/net").expect("the thread's network namespace")
}

fn wildcard(like: IpAddr, port: u16) -> SocketAddr {
    SocketAddr::new(if like.is_ipv4() { IpAddr::from([0; 4]) } else { IpAddr::from([0; 16]) }, port)
}

/// The kernel would choose at random, and a repeated port would continue an earlier flow, with its NAT and its verdict.
fn unused_udp_port() -> u16 {
    static TAKEN: AtomicUsize = AtomicUsize::new(0);
    UDP_SOURCE_PORTS.start + (TAKEN.fetch_add(1, Relaxed) % UDP_SOURCE_PORTS.len()) as u16
}

/// Waits until the address is free. A child that another thread has forked holds a copy of every socket until its
/// `exec`, so a port can stay in use for a moment after it was closed.
fn bind_udp(address: SocketAddr) -> std::net::UdpSocket {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match std::net::UdpSocket::bind(address) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::sleep(BIND_RETRY_DELAY);
            }
            result => return result.expect("a free port"),
        }
    }
}

impl Namespace {
    /// Creates a namespace that forwards packets, and moves the calling thread into it. Threads and processes that the thread
    /// starts afterwards are in it too.
    pub fn enter() -> Namespace {
        unshare(CloneFlags::CLONE_NEWNET).expect("creating a network namespace needs root");
        for (setting, value) in
            [("ipv4/ip_forward", "1"), ("ipv6/conf/all/forwarding", "1"), ("ipv6/conf/default/accept_dad", "0")]
        {
            std::fs::write(format!("/proc/sys/net/{setting}"), value).expect(setting);
        }
        let namespace = Namespace(current());
        namespace.shell("ip link set lo up");
        namespace
    }

    /// Creates another namespace and stays in this one.
    pub fn another(&self) -> Namespace {
        self.inside(Namespace::enter)
    }

    /// Calls `work` inside the namespace. A socket stays in the namespace in which it was created.
    pub fn inside<T>(&self, work: impl FnOnce() -> T) -> T {
        let home = current();
        setns(&self.0, CloneFlags::CLONE_NEWNET).expect("setns");
        let result = work();
        setns(home, CloneFlags::CLONE_NEWNET).expect("setns");
        result
    }

    /// A path for `ip link ... netns`.
    pub fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    /// Runs a shell script that must succeed, and returns its output.
    pub fn shell(&self, script: &str) -> String {
        let output = self.inside(|| Command::new("sh").args(["-ec", script]).output()).expect("sh");
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Creates a namespace with these addresses, routed through this one over a veth pair whose near end is `link`.
    pub fn attach(&self, link: &str, addresses: &[&str]) -> Namespace {
        let peer = self.another();
        let mut near = format!(
            "link add {link} type veth peer name eth0 netns {}\nlink set {link} up\n\
             addr add 169.254.1.1/32 dev {link} scope link\naddr add fe80::1/64 dev {link}\n",
            peer.path()
        );
        let mut far = "link set eth0 up\nroute add default via 169.254.1.1 dev eth0 onlink\n\
                       route add ::/0 via fe80::1 dev eth0\n"
            .to_owned();
        for address in addresses {
            near += &format!("route replace {address} dev {link}\n");
            far += &format!("addr add {address} dev eth0\n");
        }
        self.shell(&format!("ip -batch - <<END\n{near}END"));
        peer.shell(&format!("ip -batch - <<END\n{far}END"));
        peer
    }

    /// Responds on TCP and UDP ports of both families with `name` and the client's address, until the runtime ends.
    pub fn serve(&self, name: &str, ports: &[u16]) {
        for port in ports {
            let address = wildcard(IpAddr::from([0; 16]), *port);
            let (tcp, udp) = self.inside(|| (std::net::TcpListener::bind(address), std::net::UdpSocket::bind(address)));
            let (tcp, udp) = (tcp.expect("a free port"), udp.expect("a free port"));
            tcp.set_nonblocking(true).and_then(|()| udp.set_nonblocking(true)).expect("sockets");
            let (tcp, udp) =
                (TcpListener::from_std(tcp).expect("a runtime"), UdpSocket::from_std(udp).expect("a runtime"));
            let name = name.to_owned();
            fairlead_task::spawn(async move {
                let reply = |client: SocketAddr| format!("{name} {}", client.ip().to_canonical());
                let mut buffer = [0; 16];
                loop {
                    tokio::select! {
                        Ok((mut stream, client)) = tcp.accept() => drop(stream.write_all(reply(client).as_bytes()).await),
                        Ok((_, client)) = udp.recv_from(&mut buffer) => drop(udp.send_to(reply(client).as_bytes(), client).await),
                        else => {}
                    }
                }
            });
        }
    }

    /// Sends a TCP or UDP request from `from_port` (0 for a new flow) and waits up to `wait` for the response.
    pub fn request(
        &self,
        protocol: Protocol,
        from_port: u16,
        to: SocketAddr,
        wait: Duration,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        let from = wildcard(to.ip(), from_port);
        let socket = self.inside(|| match protocol {
            Protocol::Tcp => {
                Ok(if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }.expect("a socket"))
            }
            _ if from_port == 0 => Err(bind_udp(wildcard(to.ip(), unused_udp_port()))),
            _ => Err(bind_udp(from)),
        });
        let exchange = async move {
            let mut reply = Vec::with_capacity(128);
            match socket {
                Ok(tcp) => {
                    tcp.bind(from)?;
                    tcp.connect(to).await?.read_to_end(&mut reply).await?
                }
                Err(udp) => {
                    udp.set_nonblocking(true)?;
                    let udp = UdpSocket::from_std(udp)?;
                    udp.connect(to).await?;
                    udp.send(b"?").await?;
                    udp.recv_buf(&mut reply).await?
                }
            };
            std::io::Result::Ok(String::from_utf8_lossy(&reply).into_owned())
        };
        async move {
            let Ok(result) = tokio::time::timeout(wait, exchange).await else { return Outcome::Silence };
            let Ok(reply) = result else { return Outcome::Refused };
            let (server, client) = reply.split_once(' ').expect("a reply of `serve`");
            Outcome::Reply { server: server.to_owned(), client: client.parse().expect("an address") }
        }
    }

    /// The kernel's content of an `inet` table, in an order that does not depend on its history.
    pub fn listing(&self, table: &str) -> Vec<String> {
        let (mut lines, mut block, mut position) = (Vec::new(), String::new(), 0);
        let text = self.shell(&format!("nft list table inet {table}")).replace(",\n", ",");
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && *line != "}") {
            if let Some(elements) = line.strip_prefix("elements = {") {
                let elements = elements.trim_end_matches('}').split(',');
                lines.extend(elements.map(|element| format!("{block} {}", element.trim())));
                continue;
            }
            if line.ends_with('{') {
                (block, position) = (line.to_owned(), 0);
            }
            position += 1;
            lines.push(format!("{block} {position}: {line}"));
        }
        lines.sort();
        lines
    }
}

/// Polls `condition` until it is true.
pub async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + PATIENCE;
    while !condition().await {
        assert!(tokio::time::Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
