//! Probes the store, so that caches, watches and the server learn of an outage within seconds.

use std::sync::Arc;
use std::time::Duration;

use fairlead_client::planted::{self, Bug};
use fairlead_stall::Stall;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::storage::Backend;

const INTERVAL: Duration = Duration::from_secs(1);

/// Probes until `end`.
pub(super) async fn run(backend: Arc<dyn Backend>, end: CancellationToken) {
    let probing = async {
        loop {
            sleep(INTERVAL).await;
            // The result is in the backend's outage.
            backend.probe().await.ok();
        }
    };
    end.run_until_cancelled(probing).await;
}

/// The outage during which the server sends its clients elsewhere.
pub(super) fn outage(backend: &dyn Backend) -> Stall {
    let is_planted = planted::is(Bug::StayOnFailingConnection) || planted::is(Bug::CacheOutlivesStore);
    if is_planted { Stall::default() } else { backend.outage() }
}
