//! The UDP and TCP listeners, and the loop that keeps the zone equal to the informers' state.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fairlead_client::cache::Key;
use fairlead_client::controller::Context;
use fairlead_services::{Unreachable, service_of, slices_of};
use fairlead_task::SpawnBoxed as _;
use fairlead_typed::core_v1::Service;
use fairlead_typed::discovery_v1::EndpointSlice;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::{Config, Error, name_servers};
use crate::forward::Forwarder;
use crate::records::{self, Records};
use crate::resolver::{Memo, Resolver};
use crate::upstream::{read_message, write_message};
use crate::wire::{self, Code, Query, Transport};
use crate::zone::Zone;

/// UDP queries that wait for an upstream resolver, per client. More are refused.
pub(crate) const FORWARDS_MAX: usize = 512;
/// TCP connections per client. More are closed.
const CONNECTIONS_MAX: usize = 128;
/// All clients together get this many times the limits of one.
const SHARES: usize = 4;
/// How long a TCP client may take to send a query, or to read a response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
const RESOLV_CONF_INTERVAL: Duration = Duration::from_secs(1);
const RECEIVE_BUFFER: usize = 1 << 20;
/// Leaves space for the names of the zone's own records.
const DOMAIN_MAX: usize = 200;

/// A DNS server with its sockets open.
#[derive(Debug)]
pub struct Server {
    sockets: Vec<(UdpSocket, TcpListener)>,
    addresses: Vec<SocketAddr>,
    /// With their aliases.
    own: Vec<SocketAddr>,
    domain: String,
    pub(crate) resolver: Arc<Resolver>,
    resolv_conf: Option<PathBuf>,
    unreachable: watch::Receiver<Unreachable>,
}

impl Server {
    /// Opens the sockets. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the domain is invalid, or an address is unspecified or cannot be bound.
    pub fn bind(config: Config) -> Result<Server, Error> {
        let domain = config.domain.trim_end_matches('.').to_ascii_lowercase();
        if !wire::is_valid_name(&domain) || domain.len() > DOMAIN_MAX {
            return Err(Error::Domain(config.domain));
        }
        let (mut sockets, mut addresses) = (Vec::new(), Vec::new());
        for address in config.listen {
            if address.ip().is_unspecified() {
                return Err(Error::Unspecified(address));
            }
            let (udp, tcp, bound) = open(address).map_err(|error| Error::Listen(address, error))?;
            sockets.push((udp, tcp));
            addresses.push(bound);
        }
        let own = [&addresses[..], &config.aliases].concat();
        let (looping, upstreams): (Vec<_>, _) = config.upstreams.into_iter().partition(|each| own.contains(each));
        for upstream in looping {
            tracing::warn!(%upstream, "not forwarding DNS queries to this server's own address");
        }
        let zone = Zone::new(&domain, addresses.iter().map(SocketAddr::ip));
        let resolver = Arc::new(Resolver::new(zone, Forwarder::new(upstreams, config.upstream_timeout)));
        let unreachable = watch::Sender::default().subscribe();
        Ok(Server { sockets, addresses, own, domain, resolver, resolv_conf: config.resolv_conf, unreachable })
    }

    /// Leaves these addresses out of a headless Service's records while it has others.
    #[must_use]
    pub fn avoiding(self, unreachable: watch::Receiver<Unreachable>) -> Server {
        Server { unreachable, ..self }
    }

    /// The addresses that it listens on, with the ports chosen for port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Serves until the context shuts down. Cluster names get SERVFAIL until the informers have synced.
    #[fairlead_task::compiled_once]
    pub async fn run(self, context: &Context) {
        let mut tasks = JoinSet::new();
        for (udp, tcp) in self.sockets {
            tasks.spawn_boxed(serve_udp(Arc::new(udp), self.resolver.clone()));
            tasks.spawn_boxed(serve_tcp(tcp, self.resolver.clone()));
        }
        if let Some(file) = self.resolv_conf {
            tasks.spawn_boxed(follow_upstreams(file, self.own, self.resolver.clone()));
        }
        let (zone, custom) = (
            follow(context, &self.domain, &self.resolver, self.unreachable),
            crate::custom::follow(context, &self.resolver),
        );
        let nodes = crate::nodes::follow(context, &self.domain, &self.resolver);
        context.shutdown().run_until_cancelled(futures::future::join3(zone, custom, nodes)).await;
        tasks.shutdown().await;
    }
}

fn open(address: SocketAddr) -> io::Result<(UdpSocket, TcpListener, SocketAddr)> {
    // A port that the kernel chose for TCP may be taken for UDP.
    let mut retries = if address.port() == 0 { 16 } else { 0 };
    loop {
        let tcp = std::net::TcpListener::bind(address)?;
        let bound = tcp.local_addr()?;
        match std::net::UdpSocket::bind(bound) {
            Ok(udp) => {
                socket2::SockRef::from(&udp).set_recv_buffer_size(RECEIVE_BUFFER)?;
                udp.set_nonblocking(true)?;
                tcp.set_nonblocking(true)?;
                return Ok((UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?, bound));
            }
            Err(error) if retries == 0 => return Err(error),
            Err(_) => retries -= 1,
        }
    }
}

/// A file that is missing or names no server, as while it is being rewritten, leaves the upstreams as they are.
async fn follow_upstreams(file: PathBuf, own: Vec<SocketAddr>, resolver: Arc<Resolver>) {
    let mut known = Vec::new();
    loop {
        if let Some(content) = std::fs::read(&file).ok().filter(|content| *content != known) {
            let mut upstreams = name_servers(&String::from_utf8_lossy(&content));
            upstreams.retain(|upstream| !own.contains(upstream));
            if !upstreams.is_empty() {
                resolver.forwarder.upstreams.send_replace(upstreams);
            }
            known = content;
        }
        tokio::time::sleep(RESOLV_CONF_INTERVAL).await;
    }
}

async fn follow(context: &Context, domain: &str, resolver: &Resolver, mut changes: watch::Receiver<Unreachable>) {
    let (services, slices) = (context.informer::<Service>(), context.informer::<EndpointSlice>());
    futures::join!(services.synced(), slices.synced());
    let (mut service_changes, mut slice_changes) = (services.every_change(), slices.every_change());
    let (services, slices) = (services.lister(), slices.lister());
    let mut unreachable = changes.borrow_and_update().clone();
    let update = |key: &Key, unreachable: &Unreachable| {
        let records = services.get(key).map_or_else(Records::default, |service| {
            records::of_service(domain, &service, &slices_of(&slices, key), unreachable)
        });
        resolver.zone_mut().replace(key, records);
    };
    for service in services.list() {
        update(&Key::of(&service), &unreachable);
        tokio::task::coop::consume_budget().await;
    }
    resolver.zone_mut().is_synced = true;
    loop {
        tokio::select! {
            Some(delta) = service_changes.next() => update(&delta.key(), &unreachable),
            Some(delta) = slice_changes.next() => {
                let mut keys: Vec<_> = delta.states().filter_map(|slice| service_of(slice)).collect();
                keys.dedup();
                keys.iter().for_each(|key| update(key, &unreachable));
            }
            Ok(()) = changes.changed() => {
                let earlier = std::mem::replace(&mut unreachable, changes.borrow_and_update().clone());
                let keys = BTreeSet::from_iter(unreachable.affected_services(&earlier, &slices));
                keys.iter().for_each(|key| update(key, &unreachable));
            }
            else => return,
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// Counts what each client has in flight, by references.
#[derive(Default)]
struct Clients(HashMap<IpAddr, Arc<()>>);

impl Clients {
    fn admit(&mut self, client: SocketAddr, most: usize) -> Option<Arc<()>> {
        if self.0.len() >= 2 * SHARES * most {
            self.0.retain(|_, slots| Arc::strong_count(slots) > 1);
        }
        let slots = self.0.entry(client.ip()).or_default();
        (Arc::strong_count(slots) <= most).then(|| slots.clone())
    }
}

async fn serve_udp(socket: Arc<UdpSocket>, resolver: Arc<Resolver>) {
    let (mut buffer, mut out, mut memo, mut forwards) = (vec![0; 4096], Vec::new(), Memo::default(), JoinSet::new());
    let mut clients = Clients::default();
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        let Some(query) = Query::parse(&buffer[..length], Transport::Udp) else { continue };
        if !resolver.respond(&query, &mut memo, &mut out) {
            while forwards.try_join_next().is_some() {}
            if forwards.len() < SHARES * FORWARDS_MAX
                && let Some(slot) = clients.admit(client, FORWARDS_MAX)
            {
                let (message, socket, resolver) = (buffer[..length].to_vec(), socket.clone(), resolver.clone());
                forwards.spawn_boxed(async move {
                    drop(socket.send_to(&resolver.forward(&message, Transport::Udp).await, client).await);
                    drop(slot);
                });
                continue;
            }
            query.reject(Code::Refused, &mut out);
        }
        // A client repeats a query whose response was lost.
        drop(socket.send_to(&out, client).await);
    }
}

async fn serve_tcp(listener: TcpListener, resolver: Arc<Resolver>) {
    let (mut connections, mut clients) = (JoinSet::new(), Clients::default());
    loop {
        tokio::select! {
            Some(_) = connections.join_next() => {}
            accepted = listener.accept(), if connections.len() < SHARES * CONNECTIONS_MAX => match accepted {
                Ok((stream, client)) => if let Some(slot) = clients.admit(client, CONNECTIONS_MAX) {
                    connections.spawn_boxed(serve_connection(stream, resolver.clone(), slot));
                },
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a DNS connection");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            },
        }
    }
}

async fn serve_connection(mut stream: TcpStream, resolver: Arc<Resolver>, _slot: Arc<()>) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut out = Vec::new();
    loop {
        let message = timeout(CLIENT_TIMEOUT, read_message(&mut stream)).await??;
        let Some(query) = Query::parse(&message, Transport::Tcp) else { return Ok(()) };
        if !resolver.respond(&query, &mut Memo::default(), &mut out) {
            out = resolver.forward(&message, Transport::Tcp).await;
        }
        timeout(CLIENT_TIMEOUT, write_message(&mut stream, &out)).await??;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn upstreams_follow_the_resolv_conf() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let resolver = Arc::new(Resolver::new(Zone::new("test", []), Forwarder::new(Vec::new(), Duration::ZERO)));
        resolver.set_stubs(Vec::new(), Vec::new());
        fairlead_task::spawn(follow_upstreams(file.path().into(), vec![([192, 0, 2, 9], 53).into()], resolver.clone()));
        for (text, last) in [("nameserver 192.0.2.1", 1), ("", 1), ("nameserver 192.0.2.9\nnameserver 192.0.2.2", 2)] {
            std::fs::write(&file, text).unwrap();
            tokio::time::sleep(RESOLV_CONF_INTERVAL * 2).await;
            assert_eq!(*resolver.forwarder.upstreams.borrow(), [([192, 0, 2, last], 53).into()]);
        }
    }
}
