//! Whether the store responds to linearizable reads. All callers share one probe. A late response is contact too.

use std::time::Duration;

use fairlead_client::etcd::{self, Client, pb};
use fairlead_stall::Stall;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::storage::backend::Probed;
use crate::storage::outage::{CACHED_PATIENCE, SLOW};
use crate::storage::{Error, Revision};

/// How long a probe's result serves other callers.
const SHARED_FOR: Duration = Duration::from_millis(250);
/// The pause between the reads that accompany a slow one.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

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

/// A small read that waits for a slow store. Once it is slow, ordinary reads go out beside it: they find another member or
/// connection if its own hangs. The first response counts.
pub(super) async fn read_patiently(
    client: &Client,
    request: pb::RangeRequest,
) -> Result<pb::RangeResponse, etcd::Error> {
    let patient = client.clone().with_read_timeout(CACHED_PATIENCE);
    let others = async {
        sleep(SLOW).await;
        loop {
            match client.range(request.clone()).await {
                Err(error) if error.is_transient() => sleep(RETRY_PAUSE).await,
                result => return result,
            }
        }
    };
    tokio::select! {
        biased;
        result = patient.range(request.clone()) => result,
        result = others => result,
    }
}
