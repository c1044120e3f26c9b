//! Typed informers.

use std::marker::PhantomData;
use std::time::Duration;

use fairlead_typed::{Kind, ResourceKind};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Api, Cached, Lister};
use crate::cache::{self, InformerOptions, Key};

/// Keeps the objects of one kind up to date; cheap to clone. See [`cache::Informer`] for the guarantees.
#[derive(Clone, Debug)]
pub struct Informer<K>(cache::Informer, PhantomData<fn() -> K>);

impl<K: ResourceKind> Informer<K> {
    /// An informer on `api`. It does nothing until it runs.
    pub fn new(api: &Api<K>, options: InformerOptions) -> Informer<K> {
        Informer::from_untyped(cache::Informer::new(api.untyped().clone(), options))
    }

    pub(crate) fn from_untyped(informer: cache::Informer) -> Informer<K> {
        Informer(informer, PhantomData)
    }

    /// The untyped informer.
    pub fn untyped(&self) -> &cache::Informer {
        &self.0
    }

    /// Follows the server until `shutdown`.
    pub async fn run(&self, shutdown: CancellationToken) {
        self.0.run(shutdown).await;
    }

    /// Waits for the first complete list.
    pub async fn synced(&self) {
        self.0.synced().await;
    }

    /// Reads the cache.
    pub fn lister(&self) -> Lister<K> {
        Lister::new(self.0.clone())
    }

    /// A stream of changes that begins with every cached object, and repeats them every `resync`.
    pub fn changes(&self, resync: Option<Duration>) -> Changes<K> {
        Changes(self.0.changes(resync), PhantomData)
    }

    /// The stream for a reader that also uses the lister; see [`cache::Informer::every_change`].
    pub fn every_change(&self) -> Changes<K> {
        Changes(self.0.every_change(), PhantomData)
    }
}

/// One reader's stream of changes.
#[derive(Debug)]
pub struct Changes<K>(cache::Changes, PhantomData<fn() -> K>);

impl<K: Kind> Changes<K> {
    /// The next change; `None` once the informer has stopped. Cancel safe.
    pub async fn next(&mut self) -> Option<Delta<K>> {
        self.0.next().await.map(Delta::from_untyped)
    }

    /// Becomes true when the reader has handled the first list and asks for more.
    pub fn synced(&self) -> watch::Receiver<bool> {
        self.0.synced()
    }
}

/// A change to one object. A new UID under the same name arrives as `Deleted`, then `Added`.
#[derive(Clone, Debug, PartialEq)]
pub enum Delta<K> {
    /// A new object.
    Added(Cached<K>),
    /// A changed object; on a resync both states are the same.
    Updated {
        /// The state that this reader saw last.
        old: Cached<K>,
        /// The current state.
        new: Cached<K>,
    },
    /// The last known state of a deleted object.
    Deleted(Cached<K>),
}

impl<K: Kind> Delta<K> {
    pub(crate) fn from_untyped(delta: cache::Delta) -> Delta<K> {
        match delta {
            cache::Delta::Added(object) => Delta::Added(Cached::new(object)),
            cache::Delta::Updated { old, new } => Delta::Updated { old: Cached::new(old), new: Cached::new(new) },
            cache::Delta::Deleted { last, .. } => Delta::Deleted(Cached::new(last)),
        }
    }

    /// The latest state.
    pub fn object(&self) -> &Cached<K> {
        match self {
            Delta::Added(object) | Delta::Updated { new: object, .. } | Delta::Deleted(object) => object,
        }
    }

    /// The previous state, if this is an update, then the latest one.
    pub fn states(&self) -> impl Iterator<Item = &Cached<K>> {
        let old = if let Delta::Updated { old, .. } = self { Some(old) } else { None };
        old.into_iter().chain([self.object()])
    }

    /// The object's key.
    pub fn key(&self) -> Key {
        Key::of(self.object())
    }
}
