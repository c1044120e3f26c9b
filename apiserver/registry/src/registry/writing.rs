//! Storage as the terms of a write have it: a dry run writes nothing and learns what a write would have come to, what a
//! leader sends is written only while it leads, and a custom object only in its CRD's storage version.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use super::catalog::Tenure;
use super::fence::Fence;
use super::recording::Recording;
use super::terms::Terms;
use crate::storage::{
    self, At, Codec, Decoded, Error, Key, Known, List, ListOptions, Object, Read, Revision, Scope, Storage, Swapped,
    Telling, Unchanged, Watch, WatchOptions, Write,
};

/// A storage for one write.
#[derive(Debug)]
pub(crate) struct Writing<'w> {
    pub(crate) storage: &'w dyn Storage,
    pub(crate) tenure: Option<&'w Tenure>,
    pub(crate) fence: Option<&'w Fence>,
    pub(crate) terms: &'w Terms,
    pub(crate) recording: Recording<'w>,
}

impl Writing<'_> {
    /// Writes in a transaction that also compares the leader's Lease and a custom resource's CRD. If one of them has changed
    /// harmlessly, as a Lease does when it is renewed, that costs one more try.
    async fn swap_on_conditions(
        &self,
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Swapped<Decoded>, Error> {
        let definition = self.tenure.and_then(Tenure::storage_version).filter(|_| write != Write::Delete);
        if self.fence.is_none() && definition.is_none() {
            return self.storage.swap(key, expected, write).await;
        }
        let mut at = At::Any;
        loop {
            let mut conditions = Vec::new();
            if let Some(fence) = self.fence {
                conditions.push(fence.condition(at).await?);
            }
            if let Some(definition) = definition {
                conditions.push(definition.condition(at).await?);
            }
            if let Some(swapped) = self.storage.swap_while(&conditions, key, expected, write.clone()).await? {
                return Ok(swapped);
            }
            at = At::MostRecent;
        }
    }

    /// For an update that has written nothing. A migration takes its success as proof that the object is stored in the CRD's
    /// version, so that must be the one in which it was compared.
    pub(crate) async fn confirm_unchanged(&self) -> Result<(), Error> {
        match self.tenure.and_then(Tenure::storage_version).filter(|_| !self.terms.dry_run) {
            Some(definition) => definition.condition(At::MostRecent).await.map(drop),
            None => Ok(()),
        }
    }

    /// The object keeps its revision, and a new one has none.
    async fn pretend(&self, key: &Key, expected: Option<Revision>) -> Result<Swapped<Decoded>, Error> {
        let current = self.storage.get(key, At::MostRecent).await?.object;
        match current.as_ref().map(|object| object.revision) == expected {
            true => Ok(Swapped::Done(expected.unwrap_or_default())),
            false => Ok(Swapped::Lost(current.map(Ok))),
        }
    }
}

#[async_trait]
impl Storage for Writing<'_> {
    async fn get(&self, key: &Key, at: At) -> Result<Read, Error> {
        self.storage.get(key, at).await
    }

    async fn list(&self, options: &ListOptions) -> Result<List, Error> {
        self.storage.list(options).await
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.storage.count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Decoded>, Error> {
        self.tenure.map_or(Ok(()), Tenure::check_write)?;
        if self.terms.dry_run {
            return self.pretend(key, expected).await;
        }
        let commit = self.recording.begin(expected, &write);
        let outcome = self.swap_on_conditions(key, expected, write).await;
        commit.finish(&outcome);
        outcome
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Decoded>>, Error> {
        match self.terms.dry_run {
            true => self.pretend(key, expected).await.map(Some),
            false => self.storage.swap_while(others, key, expected, write).await,
        }
    }

    async fn watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        self.storage.watch(options).await
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.storage.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        if self.terms.dry_run { Ok(()) } else { self.storage.compact(revision).await }
    }

    fn last_written(&self, key: &Key) -> Option<Arc<storage::Object>> {
        self.storage.last_written(key)
    }

    fn codec(&self) -> &dyn Codec {
        self.storage.codec()
    }

    fn foretell(&self, key: &Key, value: &Bytes, known: Known) -> Option<Telling> {
        if self.terms.dry_run { None } else { self.storage.foretell(key, value, known) }
    }

    fn written(&self, key: &Key, value: Bytes, revision: Revision) -> Result<Arc<Object>, Error> {
        match self.terms.dry_run {
            // A cache would give what it has at that revision.
            true => storage::written(self.codec(), key, value, revision),
            false => self.storage.written(key, value, revision),
        }
    }
}
