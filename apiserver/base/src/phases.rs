//! How long the request that the current task serves has spent in each phase, for the debug log.
//!
//! A [`Timer`] adds its time when it is dropped, so a phase that hangs until the deadline, or until the client leaves, counts too.
//! Outside [`scope`] nothing is measured.

use std::cell::RefCell;
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static PHASES: RefCell<Phases>;
}

/// What a request can wait for. One may lie within another.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Phase<'a> {
    /// Finding out who asks.
    Authentication,
    /// A queue of flow control.
    Queue,
    /// One check whether a user may do something.
    Authorization,
    /// Admission plugins, with their webhooks.
    Admission,
    /// One call to the admission webhook with this name.
    Webhook(&'a str),
    /// One call to the store.
    Store,
}

/// The sum of each [`Phase`] so far.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Phases {
    /// Of [`Phase::Authentication`].
    pub authentication: Duration,
    /// Of [`Phase::Queue`].
    pub queue: Duration,
    /// Of [`Phase::Authorization`].
    pub authorization: Duration,
    /// Of [`Phase::Admission`].
    pub admission: Duration,
    /// Of [`Phase::Store`].
    pub store: Duration,
    /// The longest call to a webhook, and the webhook's name.
    pub slowest_webhook: Option<(Duration, String)>,
}

impl Phases {
    fn add(&mut self, phase: Phase<'_>, took: Duration) {
        match phase {
            Phase::Authentication => self.authentication += took,
            Phase::Queue => self.queue += took,
            Phase::Authorization => self.authorization += took,
            Phase::Admission => self.admission += took,
            Phase::Store => self.store += took,
            Phase::Webhook(name) => {
                if self.slowest_webhook.as_ref().is_none_or(|(longest, _)| took > *longest) {
                    self.slowest_webhook = Some((took, name.to_owned()));
                }
            }
        }
    }
}

/// Serves a request, and measures its phases.
pub fn scope<F: Future>(serve: F) -> impl Future<Output = F::Output> {
    PHASES.scope(RefCell::default(), serve)
}

/// The sums of the current request. They are all zero outside [`scope`].
pub fn current() -> Phases {
    PHASES.try_with(|phases| phases.borrow().clone()).unwrap_or_default()
}

impl<'a> Phase<'a> {
    /// Begins the phase. It lasts until the result is dropped.
    pub fn begin(self) -> Timer<'a> {
        Timer { phase: self, start: PHASES.try_with(|_| Instant::now()).ok() }
    }
}

/// A phase that has begun.
#[derive(Debug)]
#[must_use = "the phase ends when this is dropped"]
pub struct Timer<'a> {
    phase: Phase<'a>,
    start: Option<Instant>,
}

impl Drop for Timer<'_> {
    fn drop(&mut self) {
        if let Some(start) = self.start {
            let _ = PHASES.try_with(|phases| phases.borrow_mut().add(self.phase, start.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sums_have_no_limit_and_the_longest_call_names_the_webhook() {
        let spend = async |phase: Phase<'_>, seconds| {
            let _timer = phase.begin();
            tokio::time::sleep(Duration::from_secs(seconds)).await;
        };
        let phases = scope(async {
            for _ in 0..1000 {
                spend(Phase::Admission, 1).await;
            }
            for (name, seconds) in [("first", 1), ("longest", 3), ("last", 2)] {
                spend(Phase::Webhook(name), seconds).await;
            }
            spend(Phase::Queue, 7).await;
            current()
        })
        .await;
        assert_eq!([phases.admission, phases.queue, phases.store].map(|it| it.as_secs()), [1000, 7, 0]);
        assert_eq!(phases.slowest_webhook, Some((Duration::from_secs(3), "longest".to_owned())));
    }
}
