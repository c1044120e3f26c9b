//! Forwards an agent's TCP connections to one of the servers, and moves to another when that one fails.
//!
//! TLS passes through unopened, so a stale address in the list receives no secret. Connections are closed when the choice changes,
//! because their clients would otherwise wait long for a server that has vanished. One that refuses connections has not vanished:
//! it is stopping, and closes its connections itself once it has responded.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use fairlead_task::SpawnBoxed as _;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SERVERS_MAX: usize = 16;
/// Further connections wait in the listener's backlog.
const CONNECTIONS_MAX: usize = 1024;
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The time for a server's machine to refuse or accept a connection, where it is only one of several choices.
const RESPOND_WITHIN: Duration = Duration::from_millis(500);
/// How long connections to a stopping server are kept.
const DRAIN_MAX: Duration = Duration::from_secs(10);
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) struct Balancer {
    /// `HOST:PORT`, the most recently listed first. A server that is down is not listed by the others, and stays here.
    servers: RefCell<Vec<String>>,
    current: watch::Sender<String>,
}

impl Balancer {
    pub(crate) fn new(servers: Vec<String>) -> Balancer {
        Balancer { current: watch::Sender::new(servers.first().cloned().unwrap_or_default()), servers: servers.into() }
    }

    pub(crate) fn servers(&self) -> Vec<String> {
        self.servers.borrow().clone()
    }

    /// Checks the current server, and changes to the first other that responds if it does not.
    /// `probe` returns the servers that a healthy server lists.
    pub(crate) async fn check(&self, probe: impl AsyncFn(&str) -> Result<Vec<String>, String>) {
        let current = self.current.borrow().clone();
        let error = match probe(&current).await {
            Ok(listed) => return self.learn(listed),
            Err(error) => error,
        };
        let (others, probe) = (self.servers(), &probe);
        let others = others.iter().filter(|server| **server != current);
        let mut probes: FuturesUnordered<_> =
            others.map(|server| async move { (server, probe(server).await) }).collect();
        while let Some((server, result)) = probes.next().await {
            if let Ok(listed) = result {
                tracing::warn!(from = current, to = server, error, "a server failed its health check; failing over");
                replace(&self.current, &current, server);
                return self.learn(listed);
            }
        }
        tracing::warn!(server = current, error, "no server responds");
    }

    /// Closes all connections, so that their clients open new ones.
    pub(crate) fn reconnect(&self) {
        self.current.send_modify(|_| {});
    }

    fn learn(&self, mut listed: Vec<String>) {
        let mut servers = self.servers.borrow_mut();
        servers.retain(|server| !listed.contains(server));
        listed.append(&mut servers);
        listed.truncate(SERVERS_MAX);
        *servers = listed;
    }

    /// Never returns.
    pub(crate) async fn serve(&self, listener: TcpListener) {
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
    let first = changes.borrow_and_update().clone();
    let Ok((address, mut server)) = connect(&current, first.clone(), servers).await else { return };
    if address != first && *current.borrow() == address {
        changes.mark_unchanged();
    }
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
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn listen() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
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
            balancer.check(async |_| Ok(vec![b.clone(), a.clone()])).await;
            let (mut client, mut accepted) = greeted_by(&first).await;
            balancer.check(async |_| Err("down".to_owned())).await;
            accepted.write_u8(8).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), 8);

            balancer.check(async |server| if server == b { Ok(vec![b.clone()]) } else { Err("down".to_owned()) }).await;
            assert!(client.read_u8().await.is_err());
            greeted_by(&second).await;
            assert_eq!(balancer.servers(), [b.clone(), a.clone()]);
        };
        tokio::select! {
            () = balancer.serve(front) => unreachable!(),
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
            () = balancer.serve(front) => unreachable!(),
            result = timeout(Duration::from_secs(120), test) => result.unwrap(),
        }
    }
}
