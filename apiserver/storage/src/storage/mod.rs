//! Storage: objects of one resource, as encoded bytes, in an etcd v3 store.
//!
//! ```text
//! registry ─▶ update, delete ─▶ dyn Storage ─┬─ Direct ─────────────▶ dyn Backend ─┬─ Etcd (ours or a real one)
//!                                            └─ Cacher ─ one watch ─▶             └─ Memory (tests)
//! ```
//!
//! [`Storage`] is the contract, `conformance` its proof; [`Direct`] asks the store for everything, the cacher answers
//! readers and watchers from memory. Writes are one primitive, a compare and swap by revision; what people know as create,
//! guaranteed update and delete is built on it in [`update`].
//! Objects may be sealed on their way into the store ([`encryption`]); whoever has an object sees it opened.
//! Does not: know any kind ([`Codec`] and [`Predicate`] are the doors), validate, default or convert.
//! Source: apiserver `storage/interfaces.go`, `storage/etcd3/store.go`.

pub mod backend;
mod backlog;
pub(crate) mod bookmark;
pub mod compactor;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
mod continue_token;
mod counted;
mod direct;
pub mod encryption;
mod error;
pub mod etcd;
mod event;
mod foretold;
mod key;
mod lease;
#[cfg(any(test, feature = "conformance"))]
pub mod memory;
mod meter;
mod object;
mod options;
pub(crate) mod outage;
mod page_size;
mod paging;
pub(crate) mod read_ahead;
pub(crate) mod restore;
mod revision;
mod rounds;
mod shared_watch;
pub(crate) mod stream;
pub mod update;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

pub use backend::{Backend, Swapped, Unchanged, Write};
pub use backlog::Backlogs;
pub use continue_token::ContinueToken;
pub use counted::Counted;
pub use direct::Direct;
pub use error::{BoxError, Error, Undecodable};
pub use event::written;
pub use event::{Change, Decoded, Event};
pub(crate) use event::{current, decode};
pub use foretold::{Foretold, Known, Telling};
pub use key::{Collection, Key, Scope};
pub use meter::Meter;
pub use object::{Attributes, Codec, Everything, Memo, Object, Predicate, Record, Seal, SealId};
pub use options::{At, ListOptions, Match, Meaningless, WatchFrom, WatchOptions};
pub use outage::OUTAGE_PATIENCE;
pub use restore::Restores;
pub use revision::Revision;

/// What a get has found.
#[derive(Clone, Debug)]
pub struct Read {
    /// The object, if there is one.
    pub object: Option<Arc<Object>>,
    /// The revision at which this is so.
    pub revision: Revision,
    /// Whether nothing acknowledged before is missing in it: a cache's answer may be old.
    pub is_live: bool,
}

/// What a list has found.
#[derive(Clone, Debug)]
pub struct List {
    /// In key order.
    pub objects: Vec<Arc<Object>>,
    /// The revision at which this is so: a watch from here misses and repeats nothing.
    pub revision: Revision,
    /// For the next page.
    pub continue_token: Option<String>,
    /// How many are left behind this page, unless a selector makes that unknowable.
    pub remaining: Option<usize>,
}

/// The objects of one resource.
///
/// Errors are the same everywhere: [`Error::Unavailable`] when the store cannot be asked, and what the calls name.
#[async_trait]
pub trait Storage: fmt::Debug + Send + Sync {
    /// The object with this key.
    ///
    /// # Errors
    /// [`Error::TooLargeRevision`], [`Error::Undecodable`].
    async fn get(&self, key: &Key, at: At) -> Result<Read, Error>;

    /// Objects in key order, all at one revision. Later pages are at the first one's revision; when that has been compacted,
    /// the error has a token for the rest as it is then.
    ///
    /// # Errors
    /// [`Error::Expired`], [`Error::TooLargeRevision`], [`Error::InvalidContinue`], [`Error::Undecodable`].
    async fn list(&self, options: &ListOptions) -> Result<List, Error>;

    /// How many objects there are.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn count(&self, scope: &Scope) -> Result<usize, Error>;

    /// Writes an object if it was last changed at `expected`; `None` expects that there is none. Sees and changes the store,
    /// never a cache.
    ///
    /// # Errors
    /// Unless [`Error::is_outcome_unknown`], it has not taken effect.
    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Decoded>, Error>;

    /// The same, if all `others` are unchanged, too, whichever resources they are of; `None` when one is not, and nothing is written.
    ///
    /// # Errors
    /// As for [`Storage::swap`].
    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Decoded>>, Error>;

    /// Watches objects.
    ///
    /// # Errors
    /// [`Error::NotReady`], [`Error::TooLargeRevision`]. That history is gone may also be said by the watch.
    async fn watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error>;

    /// The store's current revision.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn revision(&self) -> Result<Revision, Error>;

    /// Gives up the store's history below a revision.
    ///
    /// # Errors
    /// [`Error::Expired`] when it is gone already.
    async fn compact(&self, revision: Revision) -> Result<(), Error>;

    /// Whether its cache has been unable to follow the store for so long that clients should read elsewhere. Reads that accept
    /// any state still get the old one.
    fn is_stalled(&self) -> bool {
        false
    }

    /// The object as it was last written through this storage, if reads that accept any state do not have that yet.
    fn last_written(&self, key: &Key) -> Option<Arc<Object>> {
        let _ = key;
        None
    }

    /// How objects of this resource are read.
    fn codec(&self) -> &dyn Codec;

    /// These bytes are about to be written there, and whoever reads the object first is to tell it what its writer knows. `None`
    /// where nobody listens.
    fn foretell(&self, key: &Key, value: &Bytes, known: Known) -> Option<Telling> {
        let _ = (key, value, known);
        None
    }

    /// What a swap has written at this revision, from the bytes that the codec has made.
    ///
    /// # Errors
    /// [`Error::Undecodable`].
    fn written(&self, key: &Key, value: Bytes, revision: Revision) -> Result<Arc<Object>, Error> {
        event::written(self.codec(), key, value, revision)
    }
}

/// A watch.
///
/// Promises: revision order, no gap, no repeat; every change of a selected object as one event; bookmarks only of what has been
/// delivered. Does not: merge changes, or outlive an error.
#[async_trait]
pub trait Watch: Send {
    /// What comes next; waits as long as it takes.
    ///
    /// # Errors
    /// Any error ends the watch. [`Error::Expired`]: list again. [`Error::TooSlow`], [`Error::Ended`],
    /// [`Error::Unavailable`]: watch again from the last event's revision.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    async fn next(&mut self) -> Result<Event, Error>;

    /// Like [`Watch::next`], with the state that the event replaces, where the watch knows it.
    async fn next_with_previous(&mut self) -> Result<(Event, Option<Arc<Object>>), Error> {
        Ok((self.next().await?, None))
    }

    /// Whether the last event was part of the initial state. That is ordered by key, so a client cannot resume within it.
    fn is_in_initial_state(&self) -> bool {
        false
    }
}
