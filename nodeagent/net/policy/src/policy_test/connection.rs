//! A TCP connection of which the test holds both ends.

use std::time::Duration;

use fairlead_nft::lab::{Namespace, PATIENCE};
use socket2::SockRef;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

#[derive(Debug)]
pub(super) struct Connection {
    client: TcpStream,
    server: TcpStream,
    sent: u8,
}

impl Connection {
    /// The two functions set the options of the client's socket and of the server's.
    pub(super) async fn open(
        client: &Namespace,
        prepare_client: impl Fn(SockRef<'_>),
        server: &Namespace,
        prepare_server: impl Fn(SockRef<'_>),
        address: &str,
    ) -> Connection {
        let listening = server.inside(TcpSocket::new_v4).unwrap();
        prepare_server(SockRef::from(&listening));
        listening.bind(address.parse().unwrap()).unwrap();
        let listener = listening.listen(1).unwrap();
        let connecting = client.inside(TcpSocket::new_v4).unwrap();
        prepare_client(SockRef::from(&connecting));
        let client = timeout(PATIENCE, connecting.connect(address.parse().unwrap())).await.unwrap().unwrap();
        Connection { client, server: listener.accept().await.unwrap().0, sent: 0 }
    }

    /// Whether a new byte arrives at the client, and whether one arrives at the server.
    pub(super) async fn carries(&mut self, wait: Duration) -> [bool; 2] {
        self.sent += 1;
        let byte = self.sent;
        let exchange = async |end: &mut TcpStream| {
            end.write_u8(byte).await.unwrap();
            timeout(wait, async { while end.read_u8().await.unwrap() != byte {} }).await.is_ok()
        };
        tokio::join!(exchange(&mut self.client), exchange(&mut self.server)).into()
    }

    /// Whether the server notices that the client has gone.
    pub(super) async fn can_be_closed(mut self) -> bool {
        drop(self.client);
        timeout(PATIENCE, self.server.read_u8()).await.is_ok_and(|read| read.is_err())
    }
}
