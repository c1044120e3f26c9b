//! Forwards TCP connections to one of the servers, and moves to another when that one fails.
//!
//! TLS passes through unopened, so a stale address in the list receives no secret. Connections are closed when the choice changes,
//! because their clients would otherwise wait long for a server that has vanished. One that refuses connections has not vanished:
//! it is stopping, and closes its connections itself once it has responded.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use fairlead_sync::Mutex;
use fairlead_task::SpawnBoxed as _;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::probe::{Connect, Fault, Prober};
use crate::source;

pub(crate) const SERVERS_MAX: usize = 16;
/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 1024;
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The time for a server's machine to refuse or accept a connection, where it is only one of several choices.
const RESPOND_WITHIN: Duration = Duration::from_millis(500);
/// How long connections to a stopping server are kept.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// A health check fails after this time.
const CHECK_WITHIN: Duration = Duration::from_secs(5);
/// If the current server has not responded by then, the others are checked beside it.
const SUSPECT_AFTER: Duration = Duration::from_millis(1500);
/// How much later than another server the current one may respond. After an election in the store, all respond at once.
const GRACE: Duration = Duration::from_millis(300);

/// Chooses a server, and forwards connections to it.
#[derive(Debug)]
pub struct Balancer {
    /// `HOST:PORT`, the most recently listed first. A server that is down is not listed by the others, and stays here.
    servers: Mutex<Vec<String>>,
    current: watch::Sender<String>,
    prober: Prober,
    /// Whether no server has responded to the last check.
    is_cut_off: AtomicBool,
    /// Whether it adds the servers that the cluster lists.
    learns: bool,
}

impl Balancer {
    /// Begins with the first of `servers`, which are `HOST:PORT`.
    pub fn new(servers: Vec<String>) -> Balancer {
        let current = watch::Sender::new(servers.first().cloned().unwrap_or_default());
        Balancer {
            current,
            servers: Mutex::new(servers),
            prober: Prober::default(),
            is_cut_off: false.into(),
            learns: true,
        }
    }

    /// Like [`Balancer::new`], but only [`Balancer::reset`] changes its servers.
    pub(crate) fn restricted_to(servers: Vec<String>) -> Balancer {
        Balancer { learns: false, ..Balancer::new(servers) }
    }

    /// The known servers, the current one first.
    pub fn servers(&self) -> Vec<String> {
        let (current, mut servers) = (self.current.borrow().clone(), self.servers.lock().clone());
        servers.retain(|server| *server != current);
        servers.insert(0, current);
        servers.truncate(SERVERS_MAX);
        servers
    }

    /// Checks the current server. If it fails, or is clearly slower than another one, changes to the first other that responds.
    /// A server that rejects the credentials is used only while no other accepts them.
    #[fairlead_task::compiled_once]
    pub async fn check(&self, connect: Connect<'_>) {
        self.check_with(|server| self.prober.probe(server, connect)).await;
    }

    /// `probe` returns the servers that a healthy server lists.
    async fn check_with<F: Future<Output = Result<Vec<String>, Fault>>>(&self, probe: impl Fn(String) -> F) {
        let probe = |server: String| {
            let response = timeout(CHECK_WITHIN, probe(server.clone()));
            response.map(|result| (server, result.unwrap_or_else(|_| Err(silent()))))
        };
        let mut others = self.servers();
        let current = others.remove(0);
        let own = pin!(probe(current.clone()).map(|(_, result)| result));
        let own = own.shared();
        let is_well = async {
            match own.clone().await {
                Ok(listed) => listed,
                Err(_) => std::future::pending().await,
            }
        };
        let replacement = async {
            drop(timeout(SUSPECT_AFTER, own.clone()).await);
            let (mut probes, mut rejecting) = (others.into_iter().map(&probe).collect::<FuturesUnordered<_>>(), None);
            while let Some((server, result)) = probes.next().await {
                match result {
                    Ok(listed) => {
                        let own = timeout(GRACE, own.clone()).await.unwrap_or_else(|_| Err(silent()));
                        return (own, Some((server, listed)));
                    }
                    Err(Fault::Rejects(_)) => rejecting = rejecting.or(Some((server, Vec::new()))),
                    Err(Fault::Down(_)) => {}
                }
            }
            // The node agent can renew its certificate through a server that rejects it.
            match own.clone().await {
                Err(Fault::Rejects(_)) => (Ok(Vec::new()), None),
                own => (own, rejecting),
            }
        };
        let outcome = tokio::select! {
            biased;
            listed = is_well => (Ok(listed), None),
            outcome = replacement => outcome,
        };
        match outcome {
            (Ok(listed), _) => self.learn(listed),
            (Err(Fault::Rejects(error) | Fault::Down(error)), Some((server, listed))) => {
                if replace(&self.current, &current, &server) {
                    tracing::warn!(
                        from = current,
                        to = server,
                        error,
                        "a server failed its health check; failing over"
                    );
                }
                self.learn(listed);
            }
            (Err(Fault::Rejects(error) | Fault::Down(error)), None) => {
                if !self.is_cut_off.swap(true, Ordering::Relaxed) {
                    tracing::warn!(server = current, error, "no server responds");
                }
                return;
            }
        }
        if self.is_cut_off.swap(false, Ordering::Relaxed) {
            tracing::info!(server = *self.current.borrow(), "a server responds again");
        }
    }

    /// Closes all connections, so that their clients open new ones.
    pub fn reconnect(&self) {
        self.prober.reconnect();
        self.current.send_modify(|_| {});
    }

    /// Adds servers that the cluster lists. At most 16 are known; those that have not been listed for longest are dropped.
    pub(crate) fn learn(&self, mut listed: Vec<String>) {
        if !self.learns {
            return;
        }
        let mut servers = self.servers.lock();
        servers.retain(|server| !listed.contains(server));
        listed.append(&mut servers);
        listed.truncate(SERVERS_MAX);
        *servers = listed;
    }

    /// Forgets all other servers than these, and leaves the current one if it is not among them.
    pub fn reset(&self, servers: Vec<String>) {
        let current = self.current.borrow().clone();
        if let Some(first) = servers.first().filter(|_| !servers.contains(&current)) {
            replace(&self.current, &current, first);
        }
        *self.servers.lock() = servers;
    }

    /// Never returns.
    #[fairlead_task::compiled_once]
    pub async fn serve(&self, listener: &TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = connections.join_next() => {}
                accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                    Ok((client, _)) => drop(connections.spawn_boxed(forward(client, self.current.clone(), self.servers()))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection to the apiserver");
                        sleep(Duration::from_millis(100)).await;
                    }
                },
            }
        }
    }
}

fn silent() -> Fault {
    Fault::Down("it does not respond".to_owned())
}

/// Changes the current server, unless that has happened meanwhile.
fn replace(current: &watch::Sender<String>, failed: &str, server: &String) -> bool {
    current.send_if_modified(|current| {
        let is_failed = current == failed;
        if is_failed {
            current.clone_from(server);
        }
        is_failed
    })
}

fn is_refused(result: &io::Result<TcpStream>) -> bool {
    result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Connects to `address`. If that refuses, the first other server that accepts becomes the current one.
async fn connect(
    current: &watch::Sender<String>,
    address: String,
    servers: Vec<String>,
) -> io::Result<(String, TcpStream)> {
    let result = timeout(CONNECT_WITHIN, TcpStream::connect(&address)).await?;
    if is_refused(&result) {
        for server in servers.into_iter().filter(|server| *server != address) {
            if let Ok(Ok(stream)) = timeout(RESPOND_WITHIN, TcpStream::connect(&server)).await {
                if replace(current, &address, &server) {
                    tracing::info!(from = address, to = server, "a server refuses connections; failing over");
                }
                return Ok((server, stream));
            }
        }
    }
    Ok((address, result?))
}

/// A failure closes the client's connection, which the client reports.
async fn forward(mut client: TcpStream, current: watch::Sender<String>, servers: Vec<String>) {
    let mut changes = current.subscribe();
    let (first, connected) = loop {
        let first = changes.borrow_and_update().clone();
        // A server that has vanished lets the attempt wait, and nothing has been sent to it yet.
        tokio::select! {
            biased;
            connected = connect(&current, first.clone(), servers.clone()) => break (first, connected),
            _ = changes.changed() => {}
        }
    };
    let Ok((address, mut server)) = connected else { return };
    if address != first && *current.borrow() == address {
        changes.mark_unchanged();
    }
    let (Ok(local), Ok(peer)) = (server.local_addr(), server.peer_addr()) else { return };
    let copy = async {
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    };
    let abandoned = async {
        if changes.changed().await.is_ok()
            && timeout(RESPOND_WITHIN, TcpStream::connect(&address)).await.is_ok_and(|result| is_refused(&result))
        {
            sleep(DRAIN_MAX).await;
        }
    };
    tokio::select! {
        _ = copy => {}
        () = abandoned => {}
        () = source::replaced(local.ip(), peer) => {}
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    #[tokio::test(start_paused = true)]
    async fn check_leaves_a_server_that_hangs_but_not_one_that_is_as_slow_as_the_others() {
        const NEVER: u64 = 1_000_000;
        // The milliseconds after which `a` and `b` respond, the choice, and the duration of the check.
        for (times, expected, duration) in [
            ([1400, 0], "a", 1400),
            ([NEVER, 0], "b", 1800),
            ([4100, 4000], "a", 4100),
            ([4000, NEVER], "a", 4000),
            ([NEVER, NEVER], "a", 6500),
        ] {
            let (balancer, begun) = (Balancer::new(vec!["a".into(), "b".into()]), tokio::time::Instant::now());
            let probe = |server: String| async move {
                tokio::time::sleep_until(begun + Duration::from_millis(times[usize::from(server == "b")])).await;
                Ok(Vec::new())
            };
            balancer.check_with(probe).await;
            assert_eq!((&*balancer.servers()[0], begun.elapsed().as_millis()), (expected, duration), "{times:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn check_uses_a_server_that_rejects_the_node_only_if_no_other_accepts_it() {
        // What `a`, `b` and `c` do, and the choice.
        for (behaviors, expected) in [
            (["slow", "rejects", "hangs"], "a"),
            (["hangs", "rejects", "slow"], "c"),
            (["rejects", "rejects", "slow"], "c"),
            (["rejects", "rejects", "hangs"], "a"),
            (["hangs", "rejects", "hangs"], "b"),
        ] {
            let balancer = Balancer::new(vec!["a".into(), "b".into(), "c".into()]);
            let probe = |server: String| async move {
                match behaviors["abc".find(&server).unwrap()] {
                    "rejects" => return Err(Fault::Rejects("401".to_owned())),
                    "slow" => sleep(Duration::from_secs(3)).await,
                    _ => std::future::pending().await,
                }
                Ok(Vec::new())
            };
            balancer.check_with(probe).await;
            assert_eq!(balancer.servers()[0], expected, "{behaviors:?}");
        }
    }

    #[tokio::test]
    async fn connections_move_to_a_learned_server_only_when_the_current_one_fails() {
        let ((front, address), (first, a), (second, b)) = (listen().await, listen().await, listen().await);
        let balancer = Balancer::new(vec![a.clone()]);
        let greeted_by = async |server: &TcpListener| {
            let mut client = TcpStream::connect(&address).await.unwrap();
            let (mut accepted, _) = server.accept().await.unwrap();
            accepted.write_u8(7).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 7);
            (client, accepted)
        };
        let test = async {
            balancer.check_with(|_| ready(Ok(vec![b.clone(), a.clone()]))).await;
            let (mut client, mut accepted) = greeted_by(&first).await;
            balancer.check_with(|_| ready(Err(silent()))).await;
            accepted.write_u8(8).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 8);

            balancer.check_with(|server| ready(if server == b { Ok(vec![b.clone()]) } else { Err(silent()) })).await;
            assert!(client.read_u8().await.is_err());
            greeted_by(&second).await;
            assert_eq!(balancer.servers(), [b.clone(), a.clone()]);
        };
        tokio::select! {
            () = balancer.serve(&front) => unreachable!(),
            result = timeout(Duration::from_secs(120), test) => result.unwrap(),
        }
    }

    #[tokio::test]
    async fn a_stopping_server_keeps_its_connections_and_new_ones_go_to_another_at_once() {
        let ((front, address), (first, a), (second, b)) = (listen().await, listen().await, listen().await);
        let balancer = Balancer::new(vec![a, b.clone()]);
        let test = async {
            let mut old = TcpStream::connect(&address).await.unwrap();
            let (mut stopping, _) = first.accept().await.unwrap();
            // Closes the listener, and keeps its port from other tests.
            let first = first.into_std().unwrap();
            rustix::net::shutdown(&first, rustix::net::Shutdown::Read).unwrap();
            let mut new = TcpStream::connect(&address).await.unwrap();
            let (mut other, _) = second.accept().await.unwrap();
            sleep(Duration::from_millis(50)).await;
            for (server, client) in [(&mut stopping, &mut old), (&mut other, &mut new)] {
                server.write_u8(7).await.unwrap();
                assert_eq!(client.read_u8().await.unwrap(), 7);
            }
            assert_eq!(*balancer.current.borrow(), b);
        };
        tokio::select! {
            () = balancer.serve(&front) => unreachable!(),
            result = timeout(Duration::from_secs(120), test) => result.unwrap(),
        }
    }
}
