//! The limits of before priority and fairness, for `--enable-priority-and-fairness=false`: so many reads, so many writes.
//!
//! Source: apiserver `pkg/server/filters/maxinflight.go`.

use std::sync::Arc;

use fairlead_api::user::{MASTERS, User};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::request::Info;

/// See above.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    reads: Option<Arc<Semaphore>>,
    writes: Option<Arc<Semaphore>>,
}

/// Whether a request only reads.
pub(crate) fn is_read(info: &Info) -> bool {
    matches!(info.verb.as_ref(), "get" | "list" | "watch")
}

impl InFlight {
    /// So many at a time; 0 is no limit.
    pub(crate) fn new(reads: u32, writes: u32) -> InFlight {
        let limit = |count: u32| (count > 0).then(|| Arc::new(Semaphore::new(count as usize)));
        InFlight { reads: limit(reads), writes: limit(writes) }
    }

    /// Room for a request; `None` if there is none now. Masters always find some.
    pub(crate) fn enter(&self, info: &Info, user: &User) -> Option<Option<OwnedSemaphorePermit>> {
        let Some(limit) = (if is_read(info) { &self.reads } else { &self.writes }) else { return Some(None) };
        match Arc::clone(limit).try_acquire_owned() {
            Ok(permit) => Some(Some(permit)),
            Err(_) if user.is_in(MASTERS) => Some(None),
            Err(_) => None,
        }
    }
}
