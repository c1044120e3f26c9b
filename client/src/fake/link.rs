//! A way to the fake server, and what can go wrong on it.

use std::sync::Arc;
use std::time::Duration;

use fairlead_http::server::Handler;
use fairlead_sync::Mutex;
use hyper_util::rt::TokioTimer;
use tokio::io::DuplexStream;
use tokio_util::sync::CancellationToken;

use super::Server;
use crate::chance::Chance;
use crate::rest::{Client, Options};

/// Bytes on their way in each direction of a connection.
const PIPE_BYTES: usize = 64 << 10;

/// A way to the server; cheap to clone.
#[derive(Clone)]
pub struct Link {
    server: Server,
    state: Arc<Mutex<State>>,
}

struct State {
    reachable: bool,
    delay: Duration,
    /// Cancelled when the connections of now are cut.
    connections: CancellationToken,
}

impl std::fmt::Debug for Link {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Link").field("reachable", &self.state.lock().reachable).finish_non_exhaustive()
    }
}

impl Link {
    pub(super) fn new(server: Server) -> Link {
        let state = State { reachable: true, delay: Duration::ZERO, connections: CancellationToken::new() };
        Link { server, state: Arc::new(Mutex::new(state)) }
    }

    /// A client at its end, without a limit on its rate.
    pub fn client(&self, seed: u64) -> Client {
        let options = Options { rate: 0.0, chance: Chance::seeded(seed), ..Options::default() };
        let link = self.clone();
        Client::piped(Arc::new(move || link.connect()), options).expect("the options are good")
    }

    pub(crate) fn connect(&self) -> std::io::Result<DuplexStream> {
        let state = self.state.lock();
        if !state.reachable {
            return Err(std::io::ErrorKind::ConnectionRefused.into());
        }
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        let (link, cut) = (self.clone(), state.connections.clone());
        // Ends with its connection, or when that is cut.
        fairlead_task::spawn(async move {
            let answer = Handler::new(move |request| {
                let link = link.clone();
                async move {
                    let delay = link.state.lock().delay;
                    Ok::<_, std::convert::Infallible>(link.server.answer(request, delay).await)
                }
            });
            let mut server = fairlead_http::server::Server::default();
            server.http2.timer(TokioTimer::new());
            tokio::select! {
                _ = server.serve_http2(Box::new(ours), answer) => {}
                () = cut.cancelled() => {}
            }
        });
        Ok(theirs)
    }

    /// Cuts all its connections.
    pub fn cut(&self) {
        std::mem::take(&mut self.state.lock().connections).cancel();
    }

    /// Whether connections can be made; cuts those that are, when not.
    pub fn set_reachable(&self, reachable: bool) {
        self.state.lock().reachable = reachable;
        if !reachable {
            self.cut();
        }
    }

    /// Leaves its open connections alone.
    #[cfg(test)]
    pub(crate) fn refuse_new_connections(&self) {
        self.state.lock().reachable = false;
    }

    /// Each request takes so long to arrive.
    pub fn set_delay(&self, delay: Duration) {
        self.state.lock().delay = delay;
    }
}
