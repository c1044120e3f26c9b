//! A valve on a directed link: while it is closed, writes queue up separately and can be released one at a time.
//!
//! Unlike [`LinkState::Hold`](super::LinkState::Hold), the proxy keeps reading, so each write of the sender (one request or one
//! response, as a rule) stays a chunk of its own. The order within a connection never changes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::watch;

/// Which way the bytes of a connection flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// From the member that dialled.
    Requests,
    /// Back to the member that dialled.
    Responses,
}

#[derive(Debug, Default)]
struct Position {
    /// The faults that keep the valve closed, by [`Flow`].
    closed_by: [BTreeSet<u64>; 2],
    /// Releases so far, by [`Flow`].
    releases: [u64; 2],
}

/// Closes a valve when certain bytes are read.
#[derive(Debug)]
pub(super) struct Trigger {
    /// Any of these, within one chunk. None is empty.
    pub(super) markers: Vec<Vec<u8>>,
    pub(super) valve: Weak<Valve>,
    pub(super) flow: Flow,
    pub(super) fault: u64,
}

/// The valve of one directed link; open unless a fault closes it.
#[derive(Debug, Default)]
pub(crate) struct Valve {
    position: watch::Sender<Position>,
    /// Connections with a chunk waiting, by [`Flow`].
    waiting: [AtomicU64; 2],
    /// Chunks that had to wait so far, by [`Flow`].
    held: [AtomicU64; 2],
    trigger: Mutex<Option<Trigger>>,
}

/// Counts a connection as waiting until it is dropped.
struct Waiting<'v>(&'v AtomicU64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Valve {
    /// Closes the valve on behalf of a fault.
    pub(crate) fn close(&self, fault: u64) {
        self.close_flow(fault, Flow::Requests);
        self.close_flow(fault, Flow::Responses);
    }

    /// Closes the valve for one flow; the other passes.
    pub(crate) fn close_flow(&self, fault: u64, flow: Flow) {
        self.position.send_if_modified(|position| position.closed_by[flow as usize].insert(fault));
    }

    /// The trigger that looks at this link's chunks.
    pub(super) fn trigger(&self) -> MutexGuard<'_, Option<Trigger>> {
        self.trigger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fires the trigger, if the chunk has one of its markers. Called when a chunk is read, so before any delay.
    pub(super) fn inspect(&self, chunk: &[u8]) {
        let has = |marker: &Vec<u8>| chunk.windows(marker.len()).any(|window| window == marker);
        let mut armed = self.trigger();
        if let Some(trigger) = armed.take_if(|trigger| trigger.markers.iter().any(has))
            && let Some(valve) = trigger.valve.upgrade()
        {
            valve.close_flow(trigger.fault, trigger.flow);
        }
    }

    /// How many chunks had to wait so far.
    pub(crate) fn held(&self, flow: Flow) -> u64 {
        self.held[flow as usize].load(Ordering::Relaxed)
    }

    /// Takes back a fault's [`close`](Self::close).
    pub(crate) fn open(&self, fault: u64) {
        self.position
            .send_modify(|position| position.closed_by.iter_mut().for_each(|faults| _ = faults.remove(&fault)));
    }

    /// Opens the valve, whichever faults closed it.
    pub(crate) fn open_fully(&self) {
        self.position.send_modify(|position| position.closed_by = Default::default());
    }

    /// How many connections have a chunk waiting.
    pub(crate) fn waiting(&self, flow: Flow) -> u64 {
        self.waiting[flow as usize].load(Ordering::Relaxed)
    }

    /// Lets the oldest waiting chunk of each connection pass. Returns whether any was waiting.
    pub(crate) fn release(&self, flow: Flow) -> bool {
        let any = self.waiting(flow) > 0;
        self.position.send_modify(|position| position.releases[flow as usize] += 1);
        any
    }

    /// Waits until one chunk may pass.
    pub(crate) async fn pass(&self, flow: Flow) {
        let mut position = self.position.subscribe();
        let seen = match &*position.borrow() {
            now if now.closed_by[flow as usize].is_empty() => return,
            now => now.releases[flow as usize],
        };
        self.waiting[flow as usize].fetch_add(1, Ordering::Relaxed);
        self.held[flow as usize].fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&self.waiting[flow as usize]);
        // The sender is a field of `self`, so the wait cannot fail.
        position
            .wait_for(|now| now.closed_by[flow as usize].is_empty() || now.releases[flow as usize] > seen)
            .await
            .ok();
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn valve_that_is_closed_for_one_flow_passes_the_other() {
        let valve = Valve::default();
        valve.close_flow(1, Flow::Requests);
        let mut request = Box::pin(valve.pass(Flow::Requests));
        assert!(poll!(&mut request).is_pending());
        assert!(poll!(Box::pin(valve.pass(Flow::Responses))).is_ready());
        valve.open(1);
        assert!(poll!(&mut request).is_ready());
        assert_eq!((valve.held(Flow::Requests), valve.held(Flow::Responses)), (1, 0));
    }

    #[tokio::test]
    async fn closed_valve_passes_one_chunk_per_release_of_its_flow() {
        let valve = Valve::default();
        valve.pass(Flow::Responses).await;
        valve.close(1);
        assert!(!valve.release(Flow::Responses), "nothing waits yet");
        let mut first = Box::pin(valve.pass(Flow::Responses));
        assert!(poll!(&mut first).is_pending());
        assert!(!valve.release(Flow::Requests));
        assert!(poll!(&mut first).is_pending());
        assert!(valve.release(Flow::Responses));
        assert!(poll!(&mut first).is_ready());
        let mut second = Box::pin(valve.pass(Flow::Responses));
        assert!(poll!(&mut second).is_pending());
        valve.open(1);
        assert!(poll!(&mut second).is_ready());
        assert_eq!(valve.waiting(Flow::Responses), 0);
    }
}
