//! Paces the writes of controllers and nodes, so that heartbeats and people's requests find the CPU and the store free.
//!
//! Seats do not suffice: a level has hundreds, the exempt level any number, and all that execute share one run queue and one
//! queue of the store. So each level executes at most [`WRITES_MAX`] paced writes. The others wait in order, until their deadline.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_api::user::User;
use fairlead_client::planted::{self, Bug};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

use crate::request::Info;

/// Enough for the store to sync many writes at once.
pub(super) const WRITES_MAX: usize = 32;
/// A level is overloaded when no write has found a free permit for this long.
const OVERLOADED_AFTER: Duration = Duration::from_secs(1);
const COMPONENTS: [&str; 4] =
    ["system:kube-controller-manager", "system:kube-scheduler", "cloud-controller-manager", "fairlead-federation"];

/// How a request is treated under overload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Urgency {
    /// Limited only by its level's seats.
    Prompt,
    /// Needs a permit of its level's [`Pacer`].
    Paced,
    /// An Event: paced, and rejected while its level or one of the components' is overloaded.
    Dispensable,
}

impl Urgency {
    pub(super) fn of(info: &Info, user: &User) -> Urgency {
        let is_program = || {
            COMPONENTS.contains(&user.name.as_str())
                || user.name.starts_with("system:node:")
                || user.groups.iter().any(|group| group == "system:nodes" || group == "system:serviceaccounts")
        };
        if !info.is_resource || super::is_read(info) || !is_program() || planted::is(Bug::WritesUnpaced) {
            return Urgency::Prompt;
        }
        match (info.group.as_str(), info.resource.as_str(), info.subresource.as_str()) {
            ("coordination.k8s.io", "leases", _) | ("", "nodes", "status") => Urgency::Prompt,
            // Reviews store nothing, and a person's `kubectl logs` waits for them.
            ("authentication.k8s.io" | "authorization.k8s.io", ..) => Urgency::Prompt,
            ("" | "events.k8s.io", "events", _) if !info.verb.starts_with("delete") => Urgency::Dispensable,
            _ => Urgency::Paced,
        }
    }
}

/// The permits of one priority level.
#[derive(Debug)]
pub(super) struct Pacer {
    permits: Arc<Semaphore>,
    /// Since when no write has found a free permit.
    full_since: Mutex<Option<Instant>>,
}

impl Pacer {
    pub(super) fn new() -> Pacer {
        Pacer { permits: Arc::new(Semaphore::new(WRITES_MAX)), full_since: Mutex::default() }
    }

    fn full_since(&self) -> MutexGuard<'_, Option<Instant>> {
        self.full_since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for a permit. Returns `None` at the deadline.
    pub(super) async fn acquire(&self, deadline: Instant) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            *self.full_since() = None;
            return Some(permit);
        }
        self.full_since().get_or_insert_with(Instant::now);
        timeout_at(deadline, Arc::clone(&self.permits).acquire_owned()).await.ok()?.ok()
    }

    pub(super) fn is_overloaded(&self) -> bool {
        self.permits.available_permits() == 0 && self.full_since().is_some_and(|at| at.elapsed() >= OVERLOADED_AFTER)
    }
}
