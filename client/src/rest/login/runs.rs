//! Runs a login that may wait for a person: once for all requests, in a task that outlasts each of them.
//!
//! A login that fails, or whose credentials the server keeps rejecting, is repeated with a back-off.

use std::time::Duration;

use fairlead_errors::chain;
use fairlead_task::BoxFuture;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Fresh, none};
use crate::rest::error::{BoxError, Error};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

pub(super) type Run = Box<dyn Fn() -> BoxFuture<'static, Result<Fresh, BoxError>> + Send + Sync>;

/// The logins of one user. Dropping it ends the one that is running.
pub(super) struct Runs {
    /// Where credentials come from, for errors.
    what: String,
    run: Run,
    state: watch::Sender<State>,
    dropped: CancellationToken,
}

struct State {
    is_running: bool,
    /// The number of runs that have ended.
    serial: u64,
    result: Result<Fresh, String>,
    ended: Instant,
    /// When the next run is due.
    due: Option<Instant>,
    is_rejected: bool,
    backoff: Duration,
}

impl State {
    fn start_if_due(&mut self) -> bool {
        let starts = !self.is_running && self.due.is_some_and(|due| due <= Instant::now());
        self.is_running |= starts;
        starts
    }

    fn end(&mut self, result: Result<Fresh, String>) {
        let was_rejected_soon = self.is_rejected && self.ended.elapsed() < 2 * BACKOFF_MAX;
        self.backoff = match result.is_err() || was_rejected_soon {
            true => (2 * self.backoff).clamp(BACKOFF_MIN, BACKOFF_MAX),
            false => Duration::ZERO,
        };
        self.ended = Instant::now();
        self.due = match &result {
            // By a wrong clock, new credentials may seem expired.
            Ok(fresh) => fresh.until.map(|until| until.max(self.ended + self.backoff.max(BACKOFF_MIN))),
            Err(_) => Some(self.ended + self.backoff),
        };
        (self.result, self.is_running, self.is_rejected) = (result, false, false);
        self.serial += 1;
    }
}

impl Runs {
    pub(super) fn new(what: String, run: Run) -> Runs {
        let state = State {
            is_running: false,
            serial: 0,
            result: Err("the login has not run".to_owned()),
            ended: Instant::now(),
            due: Some(Instant::now()),
            is_rejected: false,
            backoff: Duration::ZERO,
        };
        Runs { what, run, state: watch::Sender::new(state), dropped: CancellationToken::new() }
    }

    /// Starts a run if one is due, and waits for the one that is running. Returns the serial number of the last.
    pub(super) async fn log_in(&self) -> Result<u64, Error> {
        if self.state.send_if_modified(State::start_if_due) {
            let (run, state, dropped) = ((self.run)(), self.state.clone(), self.dropped.clone());
            fairlead_task::spawn(async move {
                if let Some(result) = dropped.run_until_cancelled(run).await {
                    state.send_modify(|state| state.end(result.map_err(|error| chain(&*error))));
                }
            });
        }
        let mut states = self.state.subscribe();
        let serial = states.wait_for(|state| !state.is_running).await.expect("`self` holds a sender").serial;
        self.last().map(|_| serial)
    }

    pub(super) fn is_running(&self) -> bool {
        self.state.borrow().is_running
    }

    pub(super) fn last(&self) -> Result<Fresh, Error> {
        self.state.borrow().result.clone().map_err(|error| none(&self.what, error))
    }

    /// The server has rejected the credentials of this run. Returns whether there may be others now.
    pub(super) fn rejected(&self, serial: u64) -> bool {
        let mut has_others = true;
        self.state.send_modify(|state| {
            if state.serial == serial {
                (state.is_rejected, state.due) = (true, Some(state.ended + state.backoff));
                has_others = state.ended.elapsed() >= state.backoff;
            }
        });
        has_others
    }
}

impl Drop for Runs {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    fn runs(seconds: u64, succeeds: bool) -> Runs {
        let run = move || async move {
            sleep(Duration::from_secs(seconds)).await;
            if succeeds { Ok(Fresh { authorization: None, identity: None, until: None }) } else { Err("no".into()) }
        };
        Runs::new(String::new(), Box::new(move || Box::pin(run())))
    }

    #[tokio::test(start_paused = true)]
    async fn a_login_outlasts_its_caller_and_a_late_rejection() {
        let (runs, began) = (runs(12, true), Instant::now());
        assert!(timeout(Duration::from_secs(8), runs.log_in()).await.is_err() && runs.is_running());
        assert_eq!((runs.log_in().await.unwrap(), began.elapsed().as_secs()), (1, 12));
        for _ in 0..2 {
            assert!(runs.rejected(1));
            assert_eq!(runs.log_in().await.unwrap(), 2);
            sleep(BACKOFF_MAX).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn failures_and_rejections_back_off() {
        for (succeeds, expected) in [(false, 5), (true, 6)] {
            let runs = runs(0, succeeds);
            for _ in 0..200 {
                if let Ok(serial) = runs.log_in().await {
                    runs.rejected(serial);
                }
                sleep(Duration::from_millis(100)).await;
            }
            assert_eq!(runs.state.borrow().serial, expected);
        }
    }
}
