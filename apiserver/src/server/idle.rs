//! How long a connection has had no request in flight.
//!
//! hyper cannot tell: its timers start only once the first bytes have shown the protocol, and it has none for idle HTTP/2.

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// The requests of one connection; cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Activity(Arc<Mutex<State>>);

#[derive(Clone, Copy, Debug)]
struct State {
    in_flight: usize,
    has_had_request: bool,
    /// When the last request ended, or the connection began.
    since: Instant,
}

/// A request counts as in flight while this exists.
#[derive(Debug)]
pub(super) struct InFlight(Activity);

impl Activity {
    pub(super) fn new() -> Activity {
        Activity(Arc::new(Mutex::new(State { in_flight: 0, has_had_request: false, since: Instant::now() })))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    pub(super) fn begin(&self) -> InFlight {
        let mut state = self.state();
        (state.in_flight, state.has_had_request) = (state.in_flight + 1, true);
        InFlight(self.clone())
    }

    /// Returns after `first` if no request has begun by then, and otherwise as [`Activity::idle_for`].
    pub(super) async fn timed_out(&self, first: Duration, idle: Duration) {
        sleep(first).await;
        let has_had_request = self.state().has_had_request;
        if has_had_request {
            self.idle_for(idle).await;
        }
    }

    /// Returns when no request has been in flight for so long.
    pub(super) async fn idle_for(&self, limit: Duration) {
        loop {
            let (state, now) = (*self.state(), Instant::now());
            let due = if state.in_flight == 0 { state.since + limit } else { now + limit };
            if due <= now {
                return;
            }
            sleep_until(due).await;
        }
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let mut state = self.0.state();
        (state.in_flight, state.since) = (state.in_flight - 1, Instant::now());
    }
}
