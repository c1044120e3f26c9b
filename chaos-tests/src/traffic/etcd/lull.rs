//! Suspends the traffic. Steady writes can hide a fault, because appends do the work of heartbeats.

use tokio::sync::watch;

/// Counts the faults that want the traffic suspended. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lull(watch::Sender<u32>);

/// Keeps the traffic suspended until it is dropped.
pub(crate) struct Suspended(Lull);

impl Lull {
    /// Makes each worker stop at its next pause.
    pub(crate) fn suspend(&self) -> Suspended {
        self.0.send_modify(|count| *count += 1);
        Suspended(self.clone())
    }

    /// Waits until the traffic is not suspended.
    pub(crate) async fn over(&self) {
        if *self.0.borrow() > 0 {
            // The sender is `self`, so the wait cannot fail.
            self.0.subscribe().wait_for(|count| *count == 0).await.ok();
        }
    }
}

impl Drop for Suspended {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}
