//! One client connection: the TLS handshake, the choice of HTTP version, and the watchdog that closes it when it stalls.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fairlead_http::server::{Connection, Handler, Server};
use fairlead_http::{Stream, tls};
use hyper::body::Body as _;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::body::Activity;
use super::headers::Peer;
use super::pool::Pool;
use super::ports::Port;
use super::rare::rare;
use super::share::Share;
use super::{escape, forward, relay};

/// The largest head of a request or response.
pub(super) const HEAD_MAX: usize = 64 << 10;
const STREAMS_MAX: u32 = 128;
/// How long a stalled connection gets to close in an orderly way.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client connection, as its requests see it.
pub(super) struct Client {
    pub(super) port: Arc<Port>,
    pub(super) pool: Arc<Pool>,
    pub(super) peer: Peer,
    pub(super) server_name: Option<String>,
    pub(super) activity: Arc<Activity>,
    pub(super) share: Arc<Share>,
    _permit: OwnedSemaphorePermit,
}

pub(super) async fn serve(
    stream: std::net::TcpStream,
    address: SocketAddr,
    port: Arc<Port>,
    pool: Arc<Pool>,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    let stream = TcpStream::from_std(stream)?;
    stream.set_nodelay(true)?;
    let (is_tls, idle) = (port.routing.table().is_tls, port.shared.config.idle_timeout);
    let peer = Peer::new(address.ip(), port.routing.table().public_port.unwrap_or(port.number), is_tls);
    let Some(share) = port.shared.shares.connect(peer.address, &port.shared.config) else { return Ok(()) };
    let mut client = Client { port, pool, peer, server_name: None, activity: Arc::default(), share, _permit: permit };
    let (stream, is_http2) = if is_tls {
        let has_relays = client.port.routing.table().has_relays;
        let stream =
            if has_relays { Box::pin(relay::serve(stream, &client)).await? } else { Some(Box::new(stream) as Stream) };
        let Some(stream) = stream else { return Ok(()) };
        let (stream, session) = timeout(idle, tls::accept(client.port.tls.clone(), stream)).await??;
        client.server_name = session.server_name.map(|name| name.trim_end_matches('.').to_ascii_lowercase());
        (stream, session.is_http2)
    } else {
        let mut start = [0; 4];
        timeout(idle, stream.peek(&mut start)).await??;
        (Box::new(stream) as Stream, start == *b"PRI ")
    };
    let client = Arc::new(client);
    supervise(serve_http(stream, is_http2, &client), &client).await;
    Ok(())
}

fn serve_http(stream: Stream, is_http2: bool, client: &Arc<Client>) -> Connection<'_> {
    let mut server = Server::default();
    if is_http2 {
        server
            .http2
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEAD_MAX as u32)
            .max_send_buf_size(HEAD_MAX);
        let stream = Box::new(escape::Escaping::http2(stream));
        server.serve_http2(stream, Handler::boxed(move |request| Box::pin(forward::respond(client.clone(), request))))
    } else {
        server.http1.max_buf_size(HEAD_MAX).header_read_timeout(None);
        let (stream, framing) = escape::Escaping::new(stream);
        let handler = Handler::boxed(move |request| {
            framing.announce(request.headers(), request.body().size_hint().exact());
            Box::pin(forward::respond(client.clone(), request))
        });
        server.serve_http1(Box::new(stream), handler)
    }
}

async fn supervise(mut connection: Connection<'_>, client: &Client) {
    let shared = &client.port.shared;
    let closing = async {
        tokio::select! {
            biased;
            () = client.activity.stalled(shared.config.idle_timeout) => CLOSE_TIMEOUT,
            () = shared.draining.cancelled() => Duration::MAX,
        }
    };
    let remaining = tokio::select! {
        biased;
        _ = &mut connection => return,
        remaining = rare(closing) => remaining,
    };
    connection.graceful_shutdown();
    // A request that began just now still gets its response.
    tokio::select! {
        _ = connection => {}
        () = client.activity.stalled(remaining) => {}
    }
}
