//! Carries the cause of a write from a watch event to the request's `Fairlead-Cause` header.
//!
//! A [`Trigger`] is a revision that a component saw. A [`Cause`] collects the triggers of one piece of work and the steps that
//! it took. Every write that is sent within [`Cause::scope`] has the header; `fairlead-journal` reads it.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use tokio::task::futures::TaskLocalFuture;
use tokio::time::Instant;

/// The request header: `COMPONENT;SENT;REVISION:AGE,...;AGE:DURATION:NAME:DETAIL,...`. `SENT` is in microseconds since 1970, and
/// an age is in microseconds before `SENT`.
pub const HEADER: &str = "fairlead-cause";
/// The longest header that is sent or recorded.
pub const HEADER_BYTES_MAX: usize = 4096;

const TRIGGERS_MAX: usize = 8;
const STEPS_MAX: usize = 24;
const TEXT_CHARS_MAX: usize = 80;

tokio::task_local! {
    static TRIGGER: Option<Trigger>;
    static CAUSE: Cause;
}

/// A revision, and when this process saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trigger {
    revision: u64,
    seen: Instant,
}

impl Trigger {
    /// An object with this resource version is seen now. `None` if it is not a number.
    pub fn new(resource_version: &str) -> Option<Trigger> {
        Some(Trigger { revision: resource_version.parse().ok()?, seen: Instant::now() })
    }

    /// Runs an event handler. Keys that it adds to a work queue carry `trigger`.
    pub fn scope<T>(trigger: Option<Trigger>, handler: impl FnOnce() -> T) -> T {
        TRIGGER.sync_scope(trigger, handler)
    }

    /// The trigger of the running event handler.
    pub fn current() -> Option<Trigger> {
        TRIGGER.try_with(|trigger| *trigger).ok().flatten()
    }
}

/// The triggers of one piece of work: the first and the latest few.
#[derive(Clone, Debug, Default)]
pub struct Triggers(Vec<Trigger>);

impl Triggers {
    /// Adds a trigger, unless its revision is already there.
    pub fn add(&mut self, trigger: Trigger) {
        if self.0.iter().all(|each| each.revision != trigger.revision) {
            self.0.reserve_exact(1);
            self.0.insert(self.0.partition_point(|each| each.seen <= trigger.seen), trigger);
        }
        if self.0.len() > TRIGGERS_MAX {
            self.0.remove(1);
        }
    }

    /// Adds all of `other`.
    pub fn merge(&mut self, other: &Triggers) {
        other.0.iter().for_each(|trigger| self.add(*trigger));
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Option<Trigger>> for Triggers {
    fn from(trigger: Option<Trigger>) -> Triggers {
        Triggers(trigger.into_iter().collect())
    }
}

#[derive(Debug)]
struct Step {
    name: &'static str,
    detail: Box<str>,
    start: Instant,
    /// `None` for a step that lasts until the write is sent.
    end: Option<Instant>,
}

#[derive(Debug, Default)]
struct State {
    component: Cow<'static, str>,
    triggers: Triggers,
    steps: Vec<Step>,
}

/// Why a component writes, and what it did before. Clones share their content.
#[derive(Clone, Debug, Default)]
pub struct Cause(Arc<Mutex<State>>);

impl Cause {
    /// Work of `component`, such as a controller's name.
    pub fn new(component: impl Into<Cow<'static, str>>, triggers: Triggers) -> Cause {
        Cause(Arc::new(Mutex::new(State { component: component.into(), triggers, steps: Vec::new() })))
    }

    /// The cause of the enclosing [`Cause::scope`].
    pub fn current() -> Option<Cause> {
        CAUSE.try_with(Cause::clone).ok()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` with this cause. Tasks that it spawns do not inherit it.
    pub fn scope<F: Future>(&self, work: F) -> TaskLocalFuture<Cause, F> {
        CAUSE.scope(self.clone(), work)
    }

    /// Replaces the triggers and forgets the steps.
    pub fn restart(&self, triggers: Triggers) {
        let mut state = self.state();
        (state.triggers, state.steps) = (triggers, Vec::new());
    }

    /// Records a step, which may lie within another. Without an end it lasts until each write. Work without a trigger has no steps.
    pub fn step(&self, name: &'static str, detail: &str, start: Instant, end: Option<Instant>) {
        let mut state = self.state();
        if state.steps.len() == STEPS_MAX {
            state.steps.remove(STEPS_MAX / 2);
        }
        if !state.triggers.is_empty() {
            state.steps.push(Step { name, detail: detail.into(), start, end });
        }
    }

    /// The value of [`HEADER`] for a request that is sent now. It is printable ASCII.
    pub fn header(&self) -> String {
        let (state, now, mut header) = (self.state(), Instant::now(), String::with_capacity(128));
        let sent = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        push_text(&mut header, &state.component);
        // Writing to a string cannot fail.
        let _ = write!(header, ";{sent};");
        for trigger in &state.triggers.0 {
            let _ = write!(header, "{}:{},", trigger.revision, (now - trigger.seen).as_micros());
        }
        header.push(';');
        for Step { name, detail, start, end } in &state.steps {
            let _ =
                write!(header, "{}:{}:{name}:", (now - *start).as_micros(), (end.unwrap_or(now) - *start).as_micros());
            push_text(&mut header, detail);
            header.push(',');
        }
        header
    }
}

fn push_text(header: &mut String, text: &str) {
    let safe = |each| if matches!(each, ' '..='~') && !matches!(each, ',' | ';') { each } else { '_' };
    header.extend(text.chars().take(TEXT_CHARS_MAX).map(safe));
}

/// Records a step of the current cause that ends now.
pub fn step(name: &'static str, detail: &str, start: Instant) {
    let _ = CAUSE.try_with(|cause| cause.step(name, detail, start, Some(Instant::now())));
}

/// Starts a step of the current cause, which ends when the result is dropped.
pub fn timed<'a>(name: &'static str, detail: &'a str) -> Timed<'a> {
    Timed { name, detail, start: Instant::now() }
}

/// A step in progress.
#[derive(Debug)]
#[must_use = "the step ends when this is dropped"]
pub struct Timed<'a> {
    name: &'static str,
    detail: &'a str,
    start: Instant,
}

impl Drop for Timed<'_> {
    fn drop(&mut self) {
        step(self.name, self.detail, self.start);
    }
}
