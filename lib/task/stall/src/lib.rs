//! The deadline for progress that every retry for availability has.
//!
//! A loop that retries calls [`Stall::begin`] when it starts to wait or fails, and [`Stall::end`] when it gets what it wanted.
//! Whoever can take the next step, such as a new connection, asks how long that has lasted. Single failures and time-outs do not
//! matter, only the time without progress. A wait for safety has no `Stall`: it lasts as long as it has to.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The pause between repeated steps doubles this many times.
const DOUBLINGS_MAX: u32 = 3;

/// The time for which one activity has made no progress. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Stall(watch::Sender<Option<Running>>);

#[derive(Clone, Copy, Debug)]
struct Running {
    since: Instant,
    steps: u32,
    /// When the last step was taken, or the stall began.
    stepped: Instant,
}

impl Running {
    fn new() -> Running {
        let now = Instant::now();
        Running { since: now, steps: 0, stepped: now }
    }
}

impl Stall {
    fn since(&self) -> Option<Instant> {
        self.0.borrow().map(|running| running.since)
    }

    /// Whether progress is awaited.
    pub fn is_running(&self) -> bool {
        self.since().is_some()
    }

    /// How long progress has been awaited; zero if it is not.
    pub fn duration(&self) -> Duration {
        self.since().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Starts the clock, unless it runs.
    pub fn begin(&self) {
        self.0.send_if_modified(|state| state.is_none() && state.replace(Running::new()).is_none());
    }

    /// Stops the clock.
    pub fn end(&self) {
        if self.is_running() {
            self.0.send_replace(None);
        }
    }

    /// Records progress while more is awaited: a clock that runs starts again from zero.
    pub fn advance(&self) {
        if self.is_running() {
            self.0.send_modify(|state| *state = state.map(|_| Running::new()));
        }
    }

    /// Whether the caller is to take its next step now. The first `quick` steps are `patience` apart, for a step that succeeds
    /// only by chance. Later ones come after two, four and eight times as long, so that a long outage causes little work.
    pub fn takes_step(&self, patience: Duration, quick: u32) -> bool {
        let mut is_due = false;
        self.0.send_if_modified(|state| {
            if let Some(running) = state
                && running.stepped.elapsed()
                    >= patience * (1 << DOUBLINGS_MAX.min((running.steps + 1).saturating_sub(quick)))
            {
                (running.stepped, running.steps) = (Instant::now(), (running.steps + 1).min(quick + DOUBLINGS_MAX));
                is_due = true;
            }
            false
        });
        is_due
    }

    /// Returns when progress has been awaited for `limit`.
    pub async fn exceeds(&self, limit: Duration) {
        let mut changes = self.0.subscribe();
        loop {
            let state = *changes.borrow_and_update();
            // The sender is ours, so the channel stays open.
            match state {
                None => drop(changes.changed().await),
                Some(running) if running.since.elapsed() >= limit => return,
                Some(running) => drop(timeout_at(running.since + limit, changes.changed()).await),
            }
        }
    }

    /// Returns at the next progress, or at once if none is awaited.
    pub async fn progress(&self) {
        let mut changes = self.0.subscribe();
        if changes.borrow_and_update().is_some() {
            changes.changed().await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn only_progress_resets_the_clock() {
        let (stall, start) = (Stall::default(), Instant::now());
        let script = async {
            for call in [Stall::begin, Stall::end, Stall::advance, Stall::begin, Stall::advance, Stall::begin] {
                call(&stall);
                sleep(2 * SECOND).await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = script => {}
            () = stall.exceeds(3 * SECOND) => {}
        }
        assert_eq!((start.elapsed(), stall.duration()), (11 * SECOND, 3 * SECOND));
        assert!(timeout(SECOND, stall.progress()).await.is_err());
        tokio::join!(stall.progress(), async { stall.advance() });
    }

    #[tokio::test(start_paused = true)]
    async fn steps_grow_apart_up_to_a_bound_and_start_again_after_progress() {
        let (stall, mut steps) = (Stall::default(), Vec::new());
        for second in 0..40 {
            if second == 35 {
                stall.end();
            }
            stall.begin();
            steps.extend(stall.takes_step(SECOND, 3).then_some(second));
            sleep(SECOND).await;
        }
        assert_eq!(steps, [1, 2, 3, 5, 9, 17, 25, 33, 36, 37, 38]);
    }
}
