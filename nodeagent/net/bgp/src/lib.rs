//! A BGP-4 speaker that announces a node's pod CIDR and learns those of the other nodes.
//!
//! It implements IPv4 unicast (RFC 4271) with four-octet AS numbers (RFC 6793), route reflection (RFC 4456) and graceful restart
//! (RFC 4724). It does not touch the kernel: the caller installs [`Table::routes`]. It never announces a learned route to another AS.

#[cfg(test)]
mod bgp_test;
mod message;
mod peer;
mod rib;
mod session;

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio_util::task::AbortOnDropHandle;

#[cfg(fuzzing)]
#[doc(hidden)]
pub use message::fuzz;
use rib::Rib;

/// How long a starting speaker waits for its neighbours' routes before its table counts as complete.
const SELECTION_DEFERRAL: Duration = Duration::from_secs(30);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A range of IPv4 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    /// The first address.
    pub network: Ipv4Addr,
    /// The number of fixed bits, at most 32.
    pub length: u8,
}

impl Prefix {
    fn contains(self, other: Prefix) -> bool {
        let differing = self.network.to_bits() ^ other.network.to_bits();
        self.length <= other.length && differing.leading_zeros() >= self.length.into()
    }
}

/// A speaker's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The node's address, which is also its BGP identifier and, for a reflector, its cluster ID.
    pub address: Ipv4Addr,
    /// The TCP port of this speaker and of its neighbours.
    pub port: u16,
    /// The AS number.
    pub asn: u32,
    /// The prefix to announce.
    pub pods: Prefix,
    /// Only routes within it are accepted.
    pub cluster: Prefix,
}

/// A speaker to have a session with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Neighbor {
    /// Its AS number.
    pub asn: u32,
    /// Whether this speaker reflects routes to and from it.
    pub is_client: bool,
}

/// What a speaker has learned.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Table {
    /// The next hop of the best path to each prefix.
    pub routes: BTreeMap<Prefix, Ipv4Addr>,
    /// False while a speaker that has started waits for its neighbours. The kernel's routes must stay meanwhile.
    pub is_complete: bool,
    /// For each neighbour, whether its session is established, or why not.
    pub sessions: BTreeMap<Ipv4Addr, Result<(), String>>,
}

/// What the tasks of a speaker share.
#[derive(Debug)]
struct Shared {
    config: Config,
    rib: watch::Sender<Rib>,
}

/// A neighbour's task, and the way to hand it a connection.
struct Running {
    neighbor: Neighbor,
    incoming: mpsc::Sender<TcpStream>,
    task: AbortOnDropHandle<()>,
}

/// A speaker whose port is bound.
#[derive(Debug)]
pub struct Speaker {
    config: Config,
    listener: TcpListener,
}

impl Speaker {
    /// Binds the port.
    ///
    /// # Errors
    /// If it is taken, or the node lacks the address.
    pub async fn bind(config: Config) -> io::Result<Speaker> {
        Ok(Speaker { config, listener: TcpListener::bind((config.address, config.port)).await? })
    }

    /// Keeps sessions with `neighbors` and publishes the result in `table`, until either channel closes.
    ///
    /// Dropping the future closes the sessions without a NOTIFICATION, so the neighbours keep this node's routes for the restart time.
    pub async fn run(self, mut neighbors: watch::Receiver<BTreeMap<Ipv4Addr, Neighbor>>, table: &watch::Sender<Table>) {
        let Speaker { config, listener } = self;
        let shared = Arc::new(Shared { config, rib: watch::Sender::new(Rib::new(config)) });
        let (mut changes, mut running) = (shared.rib.subscribe(), BTreeMap::<Ipv4Addr, Running>::new());
        let mut deferral = std::pin::pin!(tokio::time::sleep(SELECTION_DEFERRAL));
        neighbors.mark_changed();
        loop {
            tokio::select! {
                changed = neighbors.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let wanted = neighbors.borrow_and_update().clone();
                    let outdated = running.extract_if(.., |address, running| wanted.get(address) != Some(&running.neighbor));
                    for (_, Running { task, .. }) in Vec::from_iter(outdated) {
                        // On another thread it would go on until its next await, and could change its successor's routes.
                        task.abort();
                        drop(task.await);
                    }
                    shared.rib.send_modify(|rib| rib.set_neighbors(&wanted));
                    for (address, neighbor) in wanted {
                        running.entry(address).or_insert_with(|| {
                            let (incoming, accepted) = mpsc::channel(1);
                            let task = fairlead_task::spawn(peer::run(Arc::clone(&shared), address, neighbor, accepted));
                            Running { neighbor, incoming, task: AbortOnDropHandle::new(task) }
                        });
                    }
                }
                accepted = listener.accept() => match accepted {
                    Ok((stream, from)) => {
                        // A connection from any other address is closed unread.
                        if let IpAddr::V4(from) = from.ip() && let Some(running) = running.get(&from) {
                            drop(running.incoming.try_send(stream));
                        }
                    }
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
                },
                () = &mut deferral, if !shared.rib.borrow().is_complete => shared.rib.send_modify(|rib| rib.is_complete = true),
                _ = changes.changed() => {
                    let next = changes.borrow_and_update().table();
                    table.send_if_modified(|table| std::mem::replace(table, next.clone()) != next);
                }
                () = table.closed() => return,
            }
        }
    }
}
