//! Accepting connections, and their limits in number and time.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use fairlead_http::server::{Handler, Server};
use fairlead_http::tls;
use fairlead_task::SpawnBoxed as _;
use hyper_util::rt::TokioTimer;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};

use crate::{Shared, routes};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a request's head, which includes the wait for it on an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
const HEADER_BYTES_MAX: usize = 256 * 1024;
const KEEPALIVE: Duration = Duration::from_secs(30);

pub(crate) async fn accept(shared: Arc<Shared>, listener: TcpListener) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((_, peer)) if connections.len() >= shared.settings.max_connections => {
                tracing::debug!(%peer, "too many connections; closing a new one");
            }
            Ok((stream, peer)) => {
                let shared = Arc::clone(&shared);
                connections.spawn_boxed(async move {
                    if let Err(error) = serve(shared, stream).await {
                        tracing::debug!(%peer, %error, "a connection to the HTTPS port failed");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection on the HTTPS port");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve(shared: Arc<Shared>, stream: TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEPALIVE))?;
    let stream = WriteTimeout { stream, limit: shared.idle_timeout(), stalled: None };
    let config = Arc::clone(&shared.tls.current(&shared.settings).config);
    let (stream, session) = timeout(HANDSHAKE_TIMEOUT, tls::accept(config, Box::new(stream))).await??;
    let certificates = Arc::new(session.peer_certificates);
    // An upgraded connection goes on in this task, so that it stays within the limit and ends with the server.
    let (sessions, mut upgraded) = mpsc::channel(1);
    let service = Handler::new(move |request| {
        let (shared, certificates, sessions) = (Arc::clone(&shared), Arc::clone(&certificates), sessions.clone());
        async move { Ok::<_, Infallible>(routes::handle(&shared, &certificates, request, &sessions).await) }
    });
    let mut server = Server::default();
    server.http1.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    server.serve_http1(stream, service).await.map_err(io::Error::other)?;
    if let Ok(session) = upgraded.try_recv() {
        session.await;
    }
    Ok(())
}

/// Fails a write that makes no progress for `limit`.
struct WriteTimeout {
    stream: TcpStream,
    limit: Option<Duration>,
    stalled: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for WriteTimeout {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for WriteTimeout {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, data);
        match self.limit {
            Some(limit) if written.is_pending() => {
                ready!(self.stalled.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(context));
                Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
            }
            _ => {
                self.stalled = None;
                written
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
