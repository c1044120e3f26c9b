//! Whether a leader's work reaches the API, as its clients and watches report it.
//!
//! Only failures count that another connection or another replica might not have. A rejected object, a failing webhook and an
//! overloaded server would stop every leader alike. So would an aggregated API, with any number of resources: only the watches of
//! built-in kinds count. A forbidden watch counts neither way, because replicas share their rights.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use fairlead_api::gvk::GroupResource;
use fairlead_api::schema::Schema;
use fairlead_api::status::Reason;
use fairlead_stall::Stall;

use super::{Api, Error};

/// How the apiserver, ours and upstream's, rejects a read of a cache that does not follow the store.
const CACHE_NOT_READY: &str = "storage is (re)initializing";

/// The state of one term's work.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Activity {
    /// Runs from a failure to connect until the next response.
    pub(crate) connecting: Stall,
    /// Runs while watches fail for several built-in resources, and for more than half of those that are watched.
    pub(crate) watching: Stall,
    counts: Mutex<HashMap<GroupResource, Counts>>,
}

/// The watches of one resource, without those that are forbidden.
#[derive(Debug, Default)]
struct Counts {
    watches: usize,
    failing: usize,
}

/// How a watch's last attempt went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Working,
    Failing,
}

impl Activity {
    /// Replaces the outcome of one watch; `None` is a watch that does not count.
    fn replace(&self, resource: &GroupResource, old: Option<Outcome>, new: Option<Outcome>) {
        let mut all = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = all.entry(resource.clone()).or_default();
        counts.watches = counts.watches + usize::from(new.is_some()) - usize::from(old.is_some());
        let is_failing = |outcome: Option<Outcome>| usize::from(outcome == Some(Outcome::Failing));
        counts.failing = counts.failing + is_failing(new) - is_failing(old);
        let watched = all.values().filter(|counts| counts.watches > 0).count();
        let failing = all.values().filter(|counts| counts.failing > 0).count();
        if failing > 1 && 2 * failing > watched { self.watching.begin() } else { self.watching.end() }
    }
}

/// One watch, or the list before it, in its client's [`Activity`].
#[derive(Debug)]
pub(crate) struct Reporter {
    activity: Option<Arc<Activity>>,
    resource: GroupResource,
    outcome: Option<Outcome>,
}

impl Reporter {
    pub(crate) fn new(api: &Api) -> Reporter {
        let activity = api.client().activity().filter(|_| Schema::builtin().kind(&api.resource().gvk()).is_some());
        let mut reporter = Reporter { activity, resource: api.resource().group_resource(), outcome: None };
        reporter.report(None);
        reporter
    }

    /// Records the outcome of an attempt.
    pub(crate) fn report(&mut self, error: Option<&Error>) {
        self.set(match error {
            Some(error) if error.is_forbidden() => None,
            Some(error) if is_particular(error) => Some(Outcome::Failing),
            _ => Some(Outcome::Working),
        });
    }

    fn set(&mut self, outcome: Option<Outcome>) {
        let old = std::mem::replace(&mut self.outcome, outcome);
        if let Some(activity) = self.activity.as_ref().filter(|_| old != outcome) {
            activity.replace(&self.resource, old, outcome);
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        self.set(None);
    }
}

/// Whether the error may be particular to this process, or to the server that it reaches.
fn is_particular(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Unanswered { .. } | Error::Credentials { .. } => true,
        Error::Refused(status) => match status.code {
            401 | 502..=504 => true,
            429 => status.message.contains(CACHE_NOT_READY),
            _ => status.reason == Some(Reason::ServerTimeout),
        },
        Error::Unreadable { .. } | Error::NotPermitted(_) => false,
    }
}
