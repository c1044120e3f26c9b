//! Whether a leader's work reaches the API, as its clients and watches report it.
//!
//! Only failures count that another connection or another replica might not have. A rejected object, a failing webhook and an
//! overloaded server would stop every leader alike. So would an aggregated API, with any number of resources: only the watches of
//! built-in kinds count.

use std::sync::{Arc, Mutex, PoisonError};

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
    /// Runs while more than half of the watches of built-in kinds fail.
    pub(crate) watching: Stall,
    counts: Mutex<Counts>,
}

#[derive(Debug, Default)]
struct Counts {
    watches: usize,
    failing: usize,
}

impl Activity {
    fn count(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut counts);
        if 2 * counts.failing > counts.watches { self.watching.begin() } else { self.watching.end() }
    }
}

/// One watch, or the list before it, in its client's [`Activity`].
#[derive(Debug)]
pub(crate) struct Reporter {
    activity: Option<Arc<Activity>>,
    is_failing: bool,
}

impl Reporter {
    pub(crate) fn new(api: &Api) -> Reporter {
        let activity = api.client().activity().filter(|_| Schema::builtin().kind(&api.resource().gvk()).is_some());
        activity.iter().for_each(|activity| activity.count(|counts| counts.watches += 1));
        Reporter { activity, is_failing: false }
    }

    /// Records the outcome of an attempt.
    pub(crate) fn report(&mut self, error: Option<&Error>) {
        let is_failing = error.is_some_and(is_particular);
        if std::mem::replace(&mut self.is_failing, is_failing) != is_failing
            && let Some(activity) = &self.activity
        {
            activity.count(|counts| if is_failing { counts.failing += 1 } else { counts.failing -= 1 });
        }
    }
}

impl Drop for Reporter {
    fn drop(&mut self) {
        let Some(activity) = &self.activity else { return };
        activity.count(|counts| {
            counts.watches -= 1;
            counts.failing -= usize::from(self.is_failing);
        });
    }
}

/// Whether the error may be particular to this process, or to the server that it reaches.
fn is_particular(error: &Error) -> bool {
    match error {
        Error::Unreachable { .. } | Error::Unanswered { .. } | Error::Credentials { .. } => true,
        Error::Refused(status) => match status.code {
            401 | 403 | 502..=504 => true,
            429 => status.message.contains(CACHE_NOT_READY),
            _ => status.reason == Some(Reason::ServerTimeout),
        },
        Error::Unreadable { .. } | Error::NotPermitted(_) => false,
    }
}
