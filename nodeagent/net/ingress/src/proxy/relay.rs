//! Connections whose bytes are only copied: those of TLSRoutes, and WebSockets.

use std::io::{self, Cursor};
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::{Stream, tls};
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::body::Activity;
use super::connection::{Client, HEAD_MAX};
use crate::table::Mode;

pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);

/// The server name in a ClientHello, and the stream from its start.
async fn peek_name(mut stream: TcpStream) -> io::Result<(String, Stream)> {
    let (mut acceptor, mut seen, mut parsed) = (Acceptor::default(), Vec::with_capacity(2048), 0);
    loop {
        if parsed == seen.len() && (parsed > HEAD_MAX || stream.read_buf(&mut seen).await? == 0) {
            return Err(io::ErrorKind::InvalidData.into());
        }
        parsed += acceptor.read_tls(&mut &seen[parsed..])?;
        if let Some(accepted) = acceptor.accept().map_err(|(error, _)| io::Error::other(error))? {
            let name = accepted.client_hello().server_name().unwrap_or("").trim_end_matches('.').to_ascii_lowercase();
            let (read, write) = stream.into_split();
            return Ok((name, Box::new(tokio::io::join(Cursor::new(seen).chain(read), write))));
        }
    }
}

/// Serves a connection if its server name belongs to a listener for TLSRoutes, and otherwise returns it.
pub(super) async fn serve(stream: TcpStream, client: &Client) -> io::Result<Option<Stream>> {
    let patience = client.port.shared.config.idle_timeout;
    let (name, mut front) = timeout(patience, peek_name(stream)).await??;
    let (mode, action) = match client.port.routing.table().relay(&name) {
        Some((mode, rule)) => (mode, rule.map(|rule| rule.action.clone()).unwrap_or_default()),
        None => return Ok(Some(front)),
    };
    let Some((target, Ok(backend))) = action.choose().map(|target| (target, &target.backend)) else { return Ok(None) };
    if mode == Mode::Terminate {
        let mut config = (*client.port.tls).clone();
        config.alpn_protocols.clear();
        front = timeout(patience, tls::accept(Arc::new(config), front)).await??.0;
    }
    if let Some((back, _permit)) = client.pool.open(backend, &target.transport).await {
        join(front, back, &client.activity, IDLE_TIMEOUT).await;
    }
    Ok(None)
}

/// Copies in both directions until both have ended, or nothing has moved for `idle`.
pub(super) async fn join(front: Stream, back: Stream, activity: &Activity, idle: Duration) {
    let (front, back) = (tokio::io::split(front), tokio::io::split(back));
    tokio::select! {
        _ = futures::future::try_join(pump(front.0, back.1, activity), pump(back.0, front.1, activity)) => {}
        () = activity.stalled(idle) => {}
    }
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    activity: &Activity,
) -> io::Result<()> {
    let mut buffer = vec![0; 8192];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..length]).await?;
        to.flush().await?;
        activity.touch();
    }
}
