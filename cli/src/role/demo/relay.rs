//! The links from apiservers to members, and from the other components to apiservers.
//!
//! Each client connects to a relay of its own, which acts as a load balancer: it prefers healthy servers, closes a connection
//! when its link is cut, and rejects connections while it reaches no server. A write is then known not to have been sent.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use fairlead_chaos_tests::cluster::process::Port;
use fairlead_store_cli::demo::Faults;
use fairlead_task::SpawnBoxed as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::role::dev::node::splice;

/// For each relay; more are closed at once.
const CONNECTIONS_MAX: usize = 1024;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// A server's name and address.
pub(crate) type Server = (String, SocketAddr);

struct Route {
    client: String,
    /// In order of preference.
    servers: Vec<Server>,
}

impl Route {
    /// The healthy servers that the client reaches, or else all that it reaches.
    fn usable(&self, faults: &Faults) -> Vec<SocketAddr> {
        let is_reached = |name: &String| {
            !faults.stopped.contains(name) && !faults.cut.contains(&(self.client.clone(), name.clone()))
        };
        let (healthy, unhealthy): (Vec<&Server>, _) = (self.servers.iter().filter(|(name, _)| is_reached(name)))
            .partition(|(name, _)| !faults.paused.contains(name) && !faults.without_store.contains(name));
        (if healthy.is_empty() { unhealthy } else { healthy }).into_iter().map(|(_, address)| *address).collect()
    }
}

/// Dropping it closes every relay.
#[derive(Default)]
pub(crate) struct Relays {
    faults: watch::Sender<Faults>,
    links: Vec<(String, String)>,
    tasks: JoinSet<()>,
}

impl Relays {
    /// Starts a relay, and returns its address.
    pub(crate) async fn add(&mut self, client: &str, servers: Vec<Server>) -> anyhow::Result<SocketAddr> {
        let port = Port::reserve()?;
        let address = SocketAddr::from(port.address());
        let listener = TcpListener::bind(address).await.with_context(|| format!("listen on {address}"))?;
        self.links.extend(servers.iter().map(|(server, _)| (client.to_owned(), server.clone())));
        let route = Arc::new(Route { client: client.to_owned(), servers });
        self.tasks.spawn_boxed(relay(port, listener, route, self.faults.subscribe()));
        Ok(address)
    }

    /// Every pair of a client and a server.
    pub(crate) fn links(&self) -> impl Iterator<Item = (&str, &str)> {
        self.links.iter().map(|(client, server)| (client.as_str(), server.as_str()))
    }

    pub(crate) fn faults(&self) -> Faults {
        self.faults.borrow().clone()
    }

    pub(crate) fn set_faults(&self, faults: Faults) {
        self.faults.send_replace(faults);
    }
}

async fn until(faults: &watch::Receiver<Faults>, holds: impl FnMut(&Faults) -> bool) {
    if faults.clone().wait_for(holds).await.is_err() {
        std::future::pending::<()>().await;
    }
}

async fn relay(port: Port, mut listener: TcpListener, route: Arc<Route>, faults: watch::Receiver<Faults>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            () = until(&faults, |faults| route.usable(faults).is_empty()) => {
                drop(listener);
                until(&faults, |faults| !route.usable(faults).is_empty()).await;
                listener = loop {
                    match TcpListener::bind(port.address()).await {
                        Ok(listener) => break listener,
                        Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                    }
                };
            }
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) if connections.len() < CONNECTIONS_MAX => {
                    connections.spawn_boxed(forward(client, Arc::clone(&route), faults.clone()));
                }
                Ok(_) => {}
                Err(_) => tokio::time::sleep(RETRY_DELAY).await,
            },
        }
    }
}

async fn forward(client: TcpStream, route: Arc<Route>, faults: watch::Receiver<Faults>) {
    let usable = route.usable(&faults.borrow());
    let Ok(server) = TcpStream::connect(usable.as_slice()).await else { return };
    let Ok(address) = server.peer_addr() else { return };
    tokio::select! {
        _ = splice(client, server) => {}
        () = until(&faults, |faults| !route.usable(faults).contains(&address)) => {}
    }
}
