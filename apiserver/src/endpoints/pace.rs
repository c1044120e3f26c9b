//! When a watch pauses, so that its next events leave in one system call.
//!
//! Only a steady stream of events is delayed, and by no more than [`PAUSE`] and the timer's granularity. Responses never are.

use std::time::Duration;

use tokio::time::Instant;

const PAUSE: Duration = Duration::from_millis(2);
/// A watch is busy after this many batches in a row, each within [`BUSY_GAP_MAX`] of the one before.
const BUSY_BATCHES: u8 = 16;
const BUSY_GAP_MAX: Duration = Duration::from_millis(10);
/// After a batch of this size a pause would only limit the rate.
const FULL_BATCH_EVENTS: u32 = 32;

/// A batch is the events that were sent without waiting for one.
#[derive(Debug, Default)]
pub(super) struct Pace {
    events: u32,
    batches: u8,
    last_batch: Option<Instant>,
}

impl Pace {
    pub(super) fn count_event(&mut self) {
        self.events = self.events.saturating_add(1);
    }

    /// Called when no event is ready. Returns the end of the pause, if the watch is busy.
    pub(super) fn end_batch(&mut self, now: Instant) -> Option<Instant> {
        let events = std::mem::take(&mut self.events);
        let is_close = self.last_batch.replace(now).is_some_and(|last| now - last <= BUSY_GAP_MAX);
        self.batches = if is_close { self.batches.saturating_add(1) } else { 0 };
        (self.batches >= BUSY_BATCHES && events < FULL_BATCH_EVENTS).then(|| now + PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_stream_of_small_batches_pauses() {
        let (mut pace, mut now) = (Pace::default(), Instant::now());
        let mut pauses = |batches, events, gap_ms| {
            let batch = |_: &u32| {
                now += Duration::from_millis(gap_ms);
                (0..events).for_each(|_| pace.count_event());
                pace.end_batch(now).inspect(|end| assert_eq!(*end, now + PAUSE)).is_some()
            };
            (0..batches).filter(batch).count()
        };
        assert_eq!(pauses(100, 1, 11), 0, "a quiet watch");
        assert_eq!(pauses(15, 1, 1), 0, "a short burst");
        assert_eq!(pauses(100, 1, 1), 100);
        assert_eq!(pauses(100, FULL_BATCH_EVENTS, 1), 0, "an initial state");
        assert_eq!(pauses(1, 1, 11) + pauses(15, 1, 1), 0, "quiet again");
    }
}
