//! Whether the process has loaded the caches of all built-in resources: upstream's check `informer-sync`.
//!
//! Promises: what was true once stays true, so that a resource which is defined later makes nobody unready.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;

use crate::health::Check;
use crate::registry::Stores;

/// See above.
#[derive(Debug)]
pub(super) struct Synced {
    stores: Arc<Stores>,
    has_been: AtomicBool,
}

impl Synced {
    /// Starts the caches.
    pub(super) fn new(stores: Arc<Stores>) -> Synced {
        for definition in stores.resources().tables().iter() {
            stores.of(&definition.resource);
        }
        Synced { stores, has_been: AtomicBool::new(false) }
    }
}

#[async_trait]
impl Check for Synced {
    fn name(&self) -> &str {
        "informer-sync"
    }

    async fn check(&self) -> Result<(), String> {
        if self.has_been.load(Ordering::Acquire) {
            return Ok(());
        }
        let caches = self.stores.caches();
        let unread = caches.iter().filter(|(_, cacher)| !cacher.is_ready()).map(|(name, _)| name.to_string());
        let unread: Vec<String> = unread.collect();
        if !unread.is_empty() {
            return Err(format!("caches are not synced: {}", unread.join(", ")));
        }
        self.has_been.store(true, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::testing::Server;

    #[tokio::test(start_paused = true)]
    async fn it_is_in_sync_once_all_caches_were_read_and_stays_so() {
        let server = Server::new();
        let synced = Synced::new(Arc::clone(&server.stores));
        assert!(synced.check().await.unwrap_err().contains(" secrets,"));
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert_eq!(synced.check().await, Ok(()));
        server.stores.close().await;
        assert_eq!(synced.check().await, Ok(()));
    }
}
