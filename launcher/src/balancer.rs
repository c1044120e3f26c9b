//! Forwards an agent's TCP connections to one of the servers, and moves to another when that one fails.
//!
//! TLS passes through unopened, so a stale address in the list receives no secret. Connections are closed when the choice changes,
//! because their clients would otherwise wait long for a server that has vanished.

use std::cell::RefCell;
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
                self.current.send_replace(server.clone());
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
                    Ok((client, _)) => drop(connections.spawn_boxed(forward(client, self.current.subscribe()))),
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection to the apiserver");
                        sleep(Duration::from_millis(100)).await;
                    }
                },
            }
        }
    }
}

/// A failure closes the client's connection, which the client reports.
async fn forward(mut client: TcpStream, mut current: watch::Receiver<String>) {
    let address = current.borrow_and_update().clone();
    let copy = async {
        let mut server = timeout(CONNECT_WITHIN, TcpStream::connect(address)).await??;
        server.set_nodelay(true)?;
        client.set_nodelay(true)?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await
    };
    tokio::select! {
        _ = copy => {}
        _ = current.changed() => {}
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
}
