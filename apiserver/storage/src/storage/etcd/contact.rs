//! Whether the store responds to linearizable reads. All callers share one probe.

use std::time::Duration;

use fairlead_stall::Stall;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::storage::backend::Probed;
use crate::storage::{Error, Revision};

/// How long a probe's result serves other callers.
const SHARED_FOR: Duration = Duration::from_millis(250);
/// A probe that takes longer begins an outage.
const SLOW: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Contact {
    /// When the last probe ended, and how.
    last: Mutex<Option<(Instant, Result<Probed, Error>)>>,
    pub(super) outage: Stall,
}

impl Contact {
    /// The result of `read`, or of another caller's that has just ended.
    pub(super) async fn probe(&self, read: impl Future<Output = Result<Revision, Error>>) -> Result<Probed, Error> {
        let mut last = self.last.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(ended, _)| ended.elapsed() < SHARED_FOR) {
            return result.clone();
        }
        let (sent, mut read) = (Instant::now(), std::pin::pin!(read));
        let result = match timeout(SLOW, &mut read).await {
            Ok(result) => result,
            Err(_) => {
                self.outage.begin();
                read.await
            }
        };
        if result.is_ok() {
            self.outage.end()
        } else {
            self.outage.begin()
        }
        last.insert((Instant::now(), result.map(|revision| Probed { revision, sent }))).1.clone()
    }
}
