//! Carries client connections from a loopback port of this process's namespace to the same port in a member's namespace.
//!
//! So a member in a namespace has the same client URL as any other. A connection to a member that is down is accepted and reset.

use std::io;
use std::net::SocketAddrV4;

use fairlead_task::SpawnBoxed as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::namespace::Namespace;

/// A running relay. Dropping it closes its listener and its connections.
pub(super) struct Relay {
    _task: JoinSet<()>,
}

impl Relay {
    pub(super) async fn start(address: SocketAddrV4, namespace: Namespace) -> io::Result<Relay> {
        let listener = TcpListener::bind(address).await?;
        let mut task = JoinSet::new();
        task.spawn_boxed(async move {
            let mut connections = JoinSet::new();
            loop {
                let mut client = match listener.accept().await {
                    Ok((client, _)) => client,
                    Err(error) => return tracing::error!(%address, %error, "the relay failed to accept a connection"),
                };
                while connections.try_join_next().is_some() {}
                let namespace = namespace.clone();
                connections.spawn_boxed(async move {
                    if let Err(error) = carry(&mut client, address, &namespace).await {
                        tracing::debug!(%address, %error, "relayed connection ended");
                        // With this option the socket is closed by RST.
                        client.set_zero_linger().ok();
                    }
                });
            }
        });
        Ok(Relay { _task: task })
    }
}

async fn carry(client: &mut TcpStream, address: SocketAddrV4, namespace: &Namespace) -> io::Result<()> {
    let mut member = namespace.socket().await?.connect(address.into()).await?;
    client.set_nodelay(true)?;
    member.set_nodelay(true)?;
    tokio::io::copy_bidirectional(client, &mut member).await.map(drop)
}
