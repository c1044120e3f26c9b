//! A copy of the keys under a prefix, which a task keeps up to date.
//!
//! Guarantees: a [`Snapshot`] is exactly what the prefix held at its revision, and later snapshots are not older. [`Changes`]
//! leads from one such state to the next, with deletions, also across a compaction.
//! Does not: report every intermediate value (a [`Watch`](crate::Watch) does), or notice a restore that lowers the revision.

mod feed;
mod state;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::Client;
use super::error::Error;
use feed::{Feed, Wanted};
pub use state::{Batch, Change, Snapshot};
use state::{State, Subscription};

/// How often a caller that waits for a revision has the store asked for progress. A request may go unanswered.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Waiting callers' requests that the feed has not taken. Further ones are dropped, and their callers repeat them.
const WANTED_MAX: usize = 64;

/// The keys under a prefix. Clones share one copy, which is updated until the last clone and the last [`Changes`] are dropped.
///
/// Failures that may pass are retried without end, and the cache meanwhile stays at its revision. A
/// [permanent](Error::is_permanent) one stops it, and every method then returns [`Error::CacheStopped`].
#[derive(Clone, Debug)]
pub struct Cache {
    state: watch::Receiver<State>,
    wanted: mpsc::Sender<Wanted>,
    _feed: Arc<AbortOnDrop>,
}

#[derive(Debug)]
struct AbortOnDrop(JoinHandle<()>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Client {
    /// Starts to cache the keys that begin with `prefix`.
    ///
    /// # Panics
    /// Outside a tokio runtime.
    #[must_use]
    pub fn cache(&self, prefix: impl Into<Bytes>) -> Cache {
        Cache::start(self.clone(), prefix.into())
    }
}

impl Cache {
    fn start(client: Client, prefix: Bytes) -> Cache {
        let (published, state) = watch::channel(State::default());
        let (wanted, requests) = mpsc::channel(WANTED_MAX);
        let feed = Feed { client, prefix, state: published, wanted: requests };
        Cache { state, wanted, _feed: Arc::new(AbortOnDrop(fairlead_task::spawn(feed.run()))) }
    }

    /// Returns once the first list is complete.
    ///
    /// # Errors
    /// [`Error::CacheStopped`].
    #[fairlead_task::compiled_once]
    pub async fn ready(&self) -> Result<(), Error> {
        self.until(|_| Some(())).await
    }

    /// The keys as the cache has them now. It waits only for the first list, so it may be behind the store.
    ///
    /// # Errors
    /// [`Error::CacheStopped`].
    #[fairlead_task::compiled_once]
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        self.until(|snapshot| Some(snapshot.clone())).await
    }

    /// The keys at `revision` or later, even if nothing under the prefix has changed. Waits as long as it takes.
    ///
    /// # Errors
    /// [`Error::CacheStopped`].
    ///
    /// # Cancel safety
    /// Nothing is lost, and the requests for progress stop.
    #[fairlead_task::compiled_once]
    pub async fn wait_for(&self, revision: i64) -> Result<Snapshot, Error> {
        let request_progress = async {
            let mut is_overdue = false;
            loop {
                self.wanted.try_send(Wanted { revision, is_overdue }).ok();
                tokio::time::sleep(PROGRESS_INTERVAL).await;
                is_overdue = true;
            }
        };
        tokio::select! {
            biased;
            reached = self.until(|snapshot| (snapshot.revision() >= revision).then(|| snapshot.clone())) => reached,
            never = request_progress => never,
        }
    }

    /// Follows the cache. The first batch has every key as a creation, so nothing falls between a snapshot and this call.
    #[must_use]
    pub fn changes(&self) -> Changes {
        Changes { cache: self.clone(), subscription: None }
    }

    /// Waits for a snapshot in which `find` finds something. Snapshots that follow each other quickly may be skipped.
    pub(crate) async fn until<T>(&self, mut find: impl FnMut(&Snapshot) -> Option<T>) -> Result<T, Error> {
        self.until_state(|state| find(state.snapshot()?)).await
    }

    async fn until_state<T>(&self, mut find: impl FnMut(&State) -> Option<T>) -> Result<T, Error> {
        let mut states = self.state.clone();
        loop {
            {
                let state = states.borrow_and_update();
                if let Some(cause) = &state.failure {
                    return Err(Error::CacheStopped(Arc::clone(cause)));
                }
                if let Some(found) = find(&state) {
                    return Ok(found);
                }
            }
            if states.changed().await.is_err() {
                let reason = "the cache's task has ended".to_owned();
                return Err(Error::CacheStopped(Arc::new(Error::Cancelled { reason })));
            }
        }
    }
}

/// The changes of a [`Cache`].
///
/// A slow consumer loses nothing and delays nothing: the changes of a key that it has not taken are merged into one, and a key
/// that came and went is left out. So it has at most one waiting change for each key that it knows or that exists.
#[derive(Debug)]
pub struct Changes {
    cache: Cache,
    /// From the first batch on.
    subscription: Option<Subscription>,
}

impl Changes {
    /// Waits until the cache differs from what the earlier batches amount to, and returns the difference. Only the first
    /// batch can be empty.
    ///
    /// # Errors
    /// [`Error::CacheStopped`].
    ///
    /// # Cancel safety
    /// Nothing is lost.
    #[fairlead_task::compiled_once]
    pub async fn next(&mut self) -> Result<Batch, Error> {
        if let Some(subscription) = &self.subscription {
            return self.cache.until_state(|state| state.take(subscription)).await;
        }
        let (subscription, first) = self.cache.until_state(State::subscribe).await?;
        self.subscription = Some(subscription);
        Ok(first)
    }
}
