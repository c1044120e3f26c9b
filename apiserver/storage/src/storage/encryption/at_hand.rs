//! A store that hands on sealed objects only when their keys are at hand, as far as they can be had: whoever opens them does not
//! wait for anybody.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_stall::Stall;

use super::super::backend::{
    Backend, BackendWatch, Latest, Probed, Range, Ranged, StreamState, Summary, Swapped, Unchanged, Update, Write,
};
use super::super::object::Seal;
use super::super::{Error, Key, Record, Restores, Revision, Scope};

/// See above.
#[derive(Debug)]
pub struct AtHand {
    backend: Arc<dyn Backend>,
    seal: Arc<dyn Seal>,
}

impl AtHand {
    /// The objects of one resource, which are sealed so.
    pub fn new(backend: Arc<dyn Backend>, seal: Arc<dyn Seal>) -> AtHand {
        AtHand { backend, seal }
    }

    /// What a write has met instead of what it expected is there to be opened.
    async fn unlocked(&self, swapped: Swapped<Record>) -> Swapped<Record> {
        if let Swapped::Lost(Some(record)) = &swapped {
            unlock(&*self.seal, locked(&*self.seal, std::iter::once(&record.value))).await;
        }
        swapped
    }
}

/// Those that have to be unlocked.
fn locked<'v>(seal: &dyn Seal, values: impl Iterator<Item = &'v Bytes>) -> Vec<Bytes> {
    values.filter(|value| seal.is_locked(value)).cloned().collect()
}

async fn unlock(seal: &dyn Seal, locked: Vec<Bytes>) {
    if !locked.is_empty() {
        seal.unlock(&locked).await;
    }
}

#[async_trait]
impl Backend for AtHand {
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error> {
        let ranged = self.backend.range(range).await?;
        let locked = locked(&*self.seal, ranged.records.iter().map(|record| &record.value));
        unlock(&*self.seal, locked).await;
        Ok(ranged)
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.backend.count(scope).await
    }

    async fn summary(&self, scope: &Scope, revision: Revision) -> Result<Summary, Error> {
        self.backend.summary(scope, revision).await
    }

    async fn latest(&self, key: &Key) -> Result<Latest, Error> {
        self.backend.latest(key).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error> {
        Ok(self.unlocked(self.backend.swap(key, expected, write).await?).await)
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error> {
        Ok(match self.backend.swap_while(others, key, expected, write).await? {
            Some(swapped) => Some(self.unlocked(swapped).await),
            None => None,
        })
    }

    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch> {
        let (watch, seal) = (self.backend.watch(scope, from), Arc::clone(&self.seal));
        Box::new(WatchAtHand { watch, seal, held: None })
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.backend.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.backend.compact(revision).await
    }

    async fn is_progress_trusted(&self) -> bool {
        self.backend.is_progress_trusted().await
    }

    fn restores(&self) -> Restores {
        self.backend.restores()
    }

    async fn probe(&self) -> Result<Probed, Error> {
        self.backend.probe().await
    }

    fn outage(&self) -> Stall {
        self.backend.outage()
    }
}

struct WatchAtHand {
    watch: Box<dyn BackendWatch>,
    seal: Arc<dyn Seal>,
    /// What has come while keys are looked up: whoever stops waiting then finds it again.
    held: Option<Update>,
}

#[async_trait]
impl BackendWatch for WatchAtHand {
    async fn next(&mut self) -> Result<Update, Error> {
        if self.held.is_none() {
            self.held = Some(self.watch.next().await?);
        }
        if let Some(Update::Changes(changes)) = &self.held {
            let values = changes
                .iter()
                .flat_map(|change| change.value.iter().chain(change.previous.iter().map(|record| &record.value)));
            let locked = locked(&*self.seal, values);
            unlock(&*self.seal, locked).await;
        }
        Ok(self.held.take().expect("it is put there above"))
    }

    fn omit_previous(&mut self) {
        self.watch.omit_previous();
    }

    fn report_to(&mut self, stall: Stall) {
        self.watch.report_to(stall);
    }

    fn report_state(&mut self, state: StreamState) {
        self.watch.report_state(state);
    }

    async fn request_progress(&mut self) -> Result<(), Error> {
        self.watch.request_progress().await
    }
}
