//! Whether a cache can answer.
//!
//! ```text
//! Pending ──first list──▶ Ready        (listing again later leaves it ready: its state is old, but true of its revision)
//!    └────────────┬─────────┘
//!             shutdown ──▶ Stopped
//! ```

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Pending,
    Ready,
    Stopped,
}

#[derive(Debug)]
pub(crate) struct Ready(watch::Sender<State>);

impl Ready {
    pub(crate) fn pending() -> Self {
        Ready(watch::channel(State::Pending).0)
    }

    /// The first list is there.
    pub(crate) fn set(&self) {
        self.0.send_if_modified(|state| std::mem::replace(state, State::Ready) == State::Pending);
    }

    /// It will not answer any more.
    pub(crate) fn stop(&self) {
        self.0.send_replace(State::Stopped);
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.0.borrow() == State::Ready
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.0.borrow() == State::Stopped
    }

    pub(crate) async fn stopped(&self) {
        self.0.subscribe().wait_for(|state| *state == State::Stopped).await.expect("the sender is ours");
    }
}
