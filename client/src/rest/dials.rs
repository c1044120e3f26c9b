//! Lets concurrent requests share the opening of one HTTP/2 connection.
//!
//! hyper's pool learns the protocol from the TLS handshake. Until then it dials for every request, and later closes all but one
//! connection. The slower a server is, the more handshakes it would get.

use std::io;
use std::time::Duration;

use fairlead_http::Stream;
use fairlead_sync::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// A dial that hangs delays the next by this much.
const DIAL_INTERVAL: Duration = Duration::from_millis(250);
/// The time for the pool to give a new HTTP/2 connection to the waiting requests.
const SHARE_WITHIN: Duration = Duration::from_secs(1);

/// The dials of one pool to one server.
#[derive(Default)]
pub(super) struct Dials {
    /// When another dial may start beside the pending one.
    next_at: Mutex<Option<Instant>>,
    /// Whether the last dial to end has opened an HTTP/2 connection.
    is_shared: watch::Sender<bool>,
}

impl Dials {
    /// Takes the right to dial, or returns when to try again.
    fn try_start(&self) -> Result<(), Instant> {
        let (mut next_at, now) = (self.next_at.lock(), Instant::now());
        if let Some(later) = next_at.filter(|at| *at > now) {
            return Err(later);
        }
        *next_at = Some(now + DIAL_INTERVAL);
        Ok(())
    }

    /// Runs `open`, unless a pending dial opens an HTTP/2 connection first.
    pub(super) async fn dial(
        &self,
        open: impl Future<Output = io::Result<(Stream, bool)>>,
    ) -> io::Result<(Stream, bool)> {
        let mut is_shared = self.is_shared.subscribe();
        while let Err(later) = self.try_start() {
            if timeout_at(later, is_shared.changed()).await.is_err() {
                continue;
            }
            if !*is_shared.borrow() {
                break;
            }
            // The pool ignores this error if the request has got that connection.
            sleep(SHARE_WITHIN).await;
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the new connection was closed"));
        }
        let opened = open.await;
        *self.next_at.lock() = None;
        self.is_shared.send_replace(matches!(opened, Ok((_, true))));
        opened
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fairlead_http::Body;
    use fairlead_http::client::{Connector, Pool};
    use fairlead_http::server::{Handler, Server};
    use hyper_util::client::legacy::Client;
    use hyper_util::rt::TokioExecutor;

    use super::*;

    /// Sends 50 requests at once, and returns the numbers of responses and of dials. Without a protocol, every dial fails.
    async fn burst(is_http2: Option<bool>, hanging_dials: usize) -> (usize, usize) {
        let (dials, count) = (Arc::new(Dials::default()), Arc::new(AtomicUsize::new(0)));
        let open = move |count: Arc<AtomicUsize>| async move {
            if count.fetch_add(1, Ordering::Relaxed) < hanging_dials {
                std::future::pending::<()>().await;
            }
            sleep(Duration::from_millis(100)).await;
            let is_http2 = is_http2.ok_or(io::ErrorKind::ConnectionRefused)?;
            let (near, far) = tokio::io::duplex(1 << 16);
            let handler = Handler::new(|_| async { Ok::<_, Infallible>(http::Response::new(Body::empty())) });
            fairlead_task::spawn(Server::default().serve(Box::new(far), handler));
            io::Result::Ok((Box::new(near) as Stream, is_http2))
        };
        let counted = Arc::clone(&count);
        let connector = Connector::negotiating(move |_| {
            let (dials, open) = (Arc::clone(&dials), open(Arc::clone(&counted)));
            async move { dials.dial(open).await }
        });
        let pool = Pool::new(&Client::builder(TokioExecutor::new()), connector);
        let get = |_| pool.request(http::Request::get("http://server/").body(Body::empty()).unwrap());
        let responses = tokio::time::timeout(SHARE_WITHIN, futures::future::join_all((0..50).map(get))).await.unwrap();
        sleep(2 * SHARE_WITHIN).await;
        (responses.iter().flatten().count(), count.load(Ordering::Relaxed))
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_shares_one_http2_connection_and_passes_dials_that_hang() {
        assert_eq!(burst(Some(true), 0).await, (50, 1));
        assert_eq!(burst(Some(true), 2).await, (50, 3));
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_dials_after_a_failure_or_with_http1() {
        assert_eq!(burst(None, 0).await, (0, 50));
        assert_eq!(burst(Some(false), 0).await, (50, 50));
    }
}
