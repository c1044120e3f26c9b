//! Whether a leader's work reaches the API, as its clients and watches report it.
//!
//! Only failures count that another connection or another replica might not have. A rejected object, a failing webhook and an
//! overloaded server would stop every leader alike. So would an aggregated API, with any number of resources: only the watches of
//! built-in kinds count. A forbidden watch counts neither way, because replicas share their rights.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use fairlead_api::gvk::GroupResource;
use fairlead_api::schema::Schema;
use fairlead_api::status::Reason;
use fairlead_stall::Stall;
use fairlead_sync::Mutex;

use super::{Api, Error};

/// How the apiserver, ours and upstream's, rejects a read of a cache that does not follow the store.
const CACHE_NOT_READY: &str = "storage is (re)initializing";

/// The state of one term's work.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Activity {
    /// Runs from a failure to connect until the next response.
    pub(crate) connecting: Stall,
    /// Runs while more than half of the watched built-in resources fail, unless the fault may be that of a single resource.
    pub(crate) watching: Stall,
    counts: Mutex<HashMap<GroupResource, Counts>>,
}

/// How a watch's last attempt went. The worse outcomes are the greater ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Working,
    /// With an error that may concern only its resource.
    Failing,
    /// Without a response, or without being authenticated.
    CutOff,
}

/// The number of a resource's watches with each outcome, without zeros.
type Counts = BTreeMap<Outcome, usize>;

impl Activity {
    /// Replaces the outcome of one watch; `None` is a watch that does not count.
    fn replace(&self, resource: &GroupResource, old: Option<Outcome>, new: Option<Outcome>) {
        let mut all = self.counts.lock();
        let counts = all.entry(resource.clone()).or_default();
        old.into_iter().for_each(|old| *counts.entry(old).or_default() -= 1);
        new.into_iter().for_each(|new| *counts.entry(new).or_default() += 1);
        counts.retain(|_, count| *count > 0);
        // Each resource has one vote, which is that of its worst watch.
        let votes = || all.values().filter_map(|counts| counts.keys().next_back().copied());
        let failing = votes().filter(|vote| *vote != Outcome::Working).count();
        let is_general = failing > 1 || votes().any(|vote| vote == Outcome::CutOff);
        if is_general && 2 * failing > votes().count() { self.watching.begin() } else { self.watching.end() }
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
        self.set(error.map_or(Some(Outcome::Working), outcome));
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

/// What an error says about this process, or about the server that it reaches.
fn outcome(error: &Error) -> Option<Outcome> {
    Some(match error {
        Error::Unreachable { .. } | Error::Unanswered { .. } | Error::Credentials { .. } => Outcome::CutOff,
        Error::Refused(status) => match status.code {
            401 => Outcome::CutOff,
            403 => return None,
            502..=504 => Outcome::Failing,
            429 if status.message.contains(CACHE_NOT_READY) => Outcome::Failing,
            _ if status.reason == Some(Reason::ServerTimeout) => Outcome::Failing,
            _ => Outcome::Working,
        },
        Error::Unreadable { .. } | Error::NotPermitted(_) => Outcome::Working,
    })
}
