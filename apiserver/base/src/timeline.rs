//! The steps of the request that the current task serves, for the change journal and for traces.
//!
//! Outside [`Timeline::scope`] nothing is recorded.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use fairlead_api::user::User;
use http::HeaderValue;
use tokio::time::Instant;

/// Later steps of a request are dropped.
const STEPS_MAX: usize = 256;

tokio::task_local! {
    static TIMELINE: RefCell<Timeline>;
}

/// A part of a request's time. It may lie within another.
#[derive(Debug)]
#[non_exhaustive]
pub struct Step {
    /// Such as `authorization` or `webhook`.
    pub name: &'static str,
    /// The plugin's or the webhook's name, if any.
    pub detail: Cow<'static, str>,
    /// When it began.
    pub start: Instant,
    /// When it ended.
    pub end: Instant,
}

/// What is known of a request so far.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Timeline {
    /// The verb of a write.
    pub verb: &'static str,
    /// The header `User-Agent`.
    pub agent: Option<HeaderValue>,
    /// The header `Kubectl-Session`.
    pub session: Option<HeaderValue>,
    /// The header `Kubectl-Command`.
    pub command: Option<HeaderValue>,
    /// The header `Fairlead-Cause`.
    pub cause: Option<HeaderValue>,
    /// The user before any impersonation.
    pub authenticated: Option<Arc<User>>,
    /// Whether steps are recorded.
    pub has_steps: bool,
    /// The finished steps.
    pub steps: Vec<Step>,
    /// How many of the steps belong to the request's earlier writes.
    pub steps_recorded: usize,
}

impl Timeline {
    /// Serves a request with this timeline.
    pub fn scope<F: Future>(self, serve: F) -> impl Future<Output = F::Output> {
        TIMELINE.scope(RefCell::new(self), serve)
    }
}

/// Calls `visit` with the current timeline, if there is one. Calls must not nest.
pub fn with<T>(visit: impl FnOnce(&mut Timeline) -> T) -> Option<T> {
    TIMELINE.try_with(|timeline| visit(&mut timeline.borrow_mut())).ok()
}

/// Records a step that ends now. Returns its duration, which saves the caller a reading of the clock.
pub fn step(name: &'static str, start: Instant) -> Duration {
    let end = Instant::now();
    detailed_step(name, Cow::Borrowed(""), start, end);
    end - start
}

/// Records a step.
pub fn detailed_step(name: &'static str, detail: Cow<'static, str>, start: Instant, end: Instant) {
    with(|timeline| {
        if timeline.has_steps && timeline.steps.len() < STEPS_MAX {
            timeline.steps.push(Step { name, detail, start, end });
        }
    });
}
