//! When a watcher is due a bookmark: about once a minute, and shortly before its deadline.
//!
//! Source: apiserver `storage/cacher/cache_watcher.go` (`nextBookmarkTime`).

use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

/// Time between two bookmarks of a watcher.
const INTERVAL: Duration = Duration::from_secs(60);
/// How long before its deadline a watcher gets one, so that its next watch has little to catch up with.
const BEFORE_DEADLINE: Duration = Duration::from_secs(2);
/// A watch of more than [`INTERVAL`] gets another one so long before its deadline: a busy cache's history is shorter than 2 s.
const CLOSING: Duration = Duration::from_millis(200);

/// Tells one watcher when its bookmarks are due. Its timer stands from one to the next, so that events between them cost none.
#[derive(Debug)]
pub(crate) struct Bookmarks {
    schedule: Schedule,
    timer: Pin<Box<Sleep>>,
}

impl Bookmarks {
    /// For a watcher that begins now.
    pub(crate) fn new(deadline: Option<Instant>) -> Self {
        let schedule = Schedule::new(Instant::now(), deadline);
        Bookmarks { schedule, timer: Box::pin(sleep_until(schedule.due)) }
    }

    /// One was sent just now.
    pub(crate) fn sent(&mut self) {
        self.schedule.sent(Instant::now());
        self.timer.as_mut().reset(self.schedule.due);
    }
}

/// Returns when one is due, and at once until it was sent; never for a watcher that wants none.
///
/// # Cancel safety
/// Nothing is lost.
pub(crate) async fn due(bookmarks: Option<&mut Bookmarks>) {
    match bookmarks {
        Some(bookmarks) => bookmarks.timer.as_mut().await,
        None => std::future::pending().await,
    }
}

/// Pure: time is an argument.
#[derive(Clone, Copy, Debug)]
struct Schedule {
    due: Instant,
    deadline: Option<Instant>,
    closing: Option<Instant>,
}

impl Schedule {
    fn new(now: Instant, deadline: Option<Instant>) -> Self {
        let closing = deadline.filter(|deadline| *deadline > now + INTERVAL).map(|deadline| deadline - CLOSING);
        let mut schedule = Schedule { due: now, deadline, closing };
        schedule.sent(now);
        schedule
    }

    fn sent(&mut self, now: Instant) {
        let last = self.deadline.and_then(|deadline| deadline.checked_sub(BEFORE_DEADLINE));
        self.due = [last, self.closing].into_iter().flatten().filter(|at| *at > now).fold(now + INTERVAL, Instant::min);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_a_minute_and_two_just_before_the_deadline() {
        let start = Instant::now();
        let mut schedule = Schedule::new(start, Some(start + Duration::from_secs(130)));
        let mut due = Vec::new();
        for _ in 0..5 {
            due.push((schedule.due - start).as_secs());
            schedule.sent(schedule.due);
        }
        assert_eq!(due, [60, 120, 128, 129, 189]);
        assert_eq!((Schedule::new(start, None).due - start).as_secs(), 60);
        assert_eq!((Schedule::new(start, Some(start)).due - start).as_secs(), 60);
    }
}
