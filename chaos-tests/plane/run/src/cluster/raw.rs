//! A GET over HTTP/1.1 whose response is read no further than its status, for health checks and for watchers that stall.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use fairlead_tls::client::{Trust, client_config};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::pki::Pki;
use crate::Error;
use crate::error::During as _;

const RECEIVE_BUFFER_BYTES: u32 = 4096;

/// Connects as the administrator.
pub struct RawClient(TlsConnector);

impl RawClient {
    /// With the administrator's certificate.
    pub fn new(pki: &Pki) -> Result<RawClient, Error> {
        let config = client_config(Trust::Authorities(&pki.ca), Some(&pki.admin), &[]);
        Ok(RawClient(TlsConnector::from(Arc::new(config.during("set up TLS")?))))
    }

    /// Returns the connection if the status is 200.
    pub async fn get(&self, server: SocketAddr, path: &str) -> io::Result<TlsStream<TcpStream>> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        let mut stream = self.0.connect(ServerName::from(server.ip()), socket.connect(server).await?).await?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {server}\r\n\r\n").as_bytes()).await?;
        stream.flush().await?;
        let mut status = [0; b"HTTP/1.1 200".len()];
        stream.read_exact(&mut status).await?;
        match &status {
            b"HTTP/1.1 200" => Ok(stream),
            other => Err(io::Error::other(String::from_utf8_lossy(other).into_owned())),
        }
    }
}
