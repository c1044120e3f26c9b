//! Whether the store responds to linearizable reads. All callers share one probe. A late response is contact too.

use std::time::Duration;

use fairlead_stall::Stall;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::storage::backend::Probed;
use crate::storage::outage::SLOW;
use crate::storage::{Error, Revision};

/// How long a probe's result serves other callers.
const SHARED_FOR: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Contact {
    /// When the last probe ended, and how.
    last: Mutex<Option<(Instant, Result<Probed, Error>)>>,
}

impl Contact {
    /// The result of `read`, or of another caller's that has just ended. `outage` runs while that is slow or fails.
    pub(super) async fn probe(
        &self,
        outage: &Stall,
        read: impl Future<Output = Result<Revision, Error>>,
    ) -> Result<Probed, Error> {
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(ended, _)| ended.elapsed() < SHARED_FOR) {
            return result.clone();
        }
        let (sent, mut read) = (Instant::now(), std::pin::pin!(read));
        let result = match timeout(SLOW, &mut read).await {
            Ok(result) => result,
            Err(_) => {
                outage.begin();
                read.await
            }
        };
        if result.is_ok() {
            outage.end()
        } else {
            outage.begin()
        }
        last.insert((Instant::now(), result.map(|revision| Probed { revision, sent }))).1.clone()
    }
}
