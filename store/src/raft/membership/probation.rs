//! A member that is its cluster's only voter may be an old copy, or the emptied founder, of a cluster that has grown.
//!
//! It cannot know that by itself, so it serves no client until the other members would have called it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Whether clients have to wait.
pub(crate) struct Probation {
    /// Read by every request.
    is_on: AtomicBool,
    /// `None` until the member runs.
    until: watch::Sender<Option<Instant>>,
}

impl Default for Probation {
    fn default() -> Self {
        Self { is_on: AtomicBool::new(true), until: watch::Sender::new(None) }
    }
}

impl Probation {
    /// Makes it last for at least `time` from now.
    pub(crate) fn extend(&self, time: Duration) {
        self.until.send_modify(|until| {
            *until = Some(Instant::now() + time).max(*until);
            self.is_on.store(true, Ordering::Release);
        });
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Waits for its end.
    pub(crate) async fn passed(&self) {
        let mut changes = self.until.subscribe();
        loop {
            let until = *changes.borrow_and_update();
            match until {
                None => changes.changed().await.expect("the sender lives in this"),
                Some(until) if Instant::now() < until => drop(timeout_at(until, changes.changed()).await),
                Some(_) => {
                    // Under the channel's lock, so that an extension is not overwritten.
                    let latest = changes.borrow();
                    if *latest == until {
                        return self.is_on.store(false, Ordering::Release);
                    }
                }
            }
        }
    }
}
