//! A TCP relay on loopback, as a link that can be cut or as a load balancer.

use fairlead_task::SpawnBoxed as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Dropping it closes its connections and refuses new ones.
pub(super) struct Relay {
    pub(super) port: u16,
    /// The port that new connections are led to. Old ones stay.
    pub(super) target: watch::Sender<u16>,
    _task: JoinSet<()>,
}

impl Relay {
    pub(super) async fn to(port: u16) -> Relay {
        let (listener, target) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::Sender::new(port));
        let (port, current, mut task) = (listener.local_addr().unwrap().port(), target.subscribe(), JoinSet::new());
        task.spawn_boxed(async move {
            let mut connections = JoinSet::new();
            loop {
                let (mut client, _) = listener.accept().await.unwrap();
                let target = *current.borrow();
                connections.spawn_boxed(async move {
                    let mut server = TcpStream::connect(("127.0.0.1", target)).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Relay { port, target, _task: task }
    }
}
