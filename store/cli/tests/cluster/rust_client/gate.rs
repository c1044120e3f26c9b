//! Holds a client's calls of one method, so that a test can act between two of its steps.

use std::sync::{Arc, Mutex};

use fairlead_etcd_client::{BoxError, Channel};
use tokio::sync::oneshot;
use tonic::body::Body;
use tower::ServiceExt as _;

/// Clones share their traps.
#[derive(Clone, Default)]
pub(super) struct Gate(Arc<Mutex<Vec<Trap>>>);

struct Trap {
    method: &'static str,
    /// Calls that still pass.
    skipped: usize,
    caught: oneshot::Sender<Held>,
}

/// A call that has not been sent. It goes on when this is dropped.
pub(super) struct Held(oneshot::Sender<()>);

impl Held {
    /// The call takes effect, and its response is lost.
    pub(super) fn lose_response(self) {
        self.0.send(()).expect("the call is waiting");
    }
}

impl Gate {
    /// From now on, lets `skipped` calls of a method pass and holds the next. The future returns that call.
    pub(super) fn catch(&self, method: &'static str, skipped: usize) -> impl Future<Output = Held> + use<> {
        let (caught, held) = oneshot::channel();
        self.0.lock().expect("no test has panicked").push(Trap { method, skipped, caught });
        async { held.await.expect("the gate exists") }
    }

    pub(super) fn before(&self, channel: Channel) -> Channel {
        let gate = self.clone();
        Channel::service(tower::service_fn(move |request: http::Request<Body>| {
            let (released, channel) = (gate.hold(request.uri().path()), channel.clone());
            async move {
                let is_lost = if let Some(released) = released { released.await.is_ok() } else { false };
                let response = channel.oneshot(request).await?;
                if is_lost { Err(BoxError::from("the response was lost")) } else { Ok(response) }
            }
        }))
    }

    fn hold(&self, path: &str) -> Option<oneshot::Receiver<()>> {
        let mut traps = self.0.lock().expect("no test has panicked");
        let at = traps.iter().position(|trap| path.rsplit('/').next() == Some(trap.method))?;
        if traps[at].skipped > 0 {
            traps[at].skipped -= 1;
            return None;
        }
        let (held, released) = oneshot::channel();
        traps.remove(at).caught.send(Held(held)).ok();
        Some(released)
    }
}
