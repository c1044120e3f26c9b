//! The time limit of a request, which starts again while a large response keeps arriving.

use std::time::Duration;

use fairlead_sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// So many bytes count as progress. A server cannot keep a request alive with a trickle.
const PROGRESS_BYTES: usize = 64 << 10;

pub(super) struct Deadline {
    limit: Duration,
    /// The last progress, and the bytes received since.
    progress: Mutex<(Instant, usize)>,
}

impl Deadline {
    pub(super) fn after(limit: Duration) -> Deadline {
        Deadline { limit, progress: Mutex::new((Instant::now(), 0)) }
    }

    pub(super) fn at(&self) -> Instant {
        self.progress.lock().0 + self.limit
    }

    pub(super) fn postpone(&self, by: Duration) {
        self.progress.lock().0 += by;
    }

    pub(super) fn received(&self, bytes: usize) {
        let mut progress = self.progress.lock();
        progress.1 += bytes;
        if progress.1 >= PROGRESS_BYTES {
            *progress = (Instant::now(), 0);
        }
    }

    pub(super) async fn passed(&self) {
        while Instant::now() < self.at() {
            sleep_until(self.at()).await;
        }
    }
}
