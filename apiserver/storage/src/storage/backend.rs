//! The little of an etcd v3 store that storage needs.
//!
//! Everything above works on this trait, so that one suite proves it over our store, over a real etcd, in memory, and over
//! stores that lag or lose events.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use fairlead_stall::Stall;
use tokio::time::Instant;

pub use super::stream::StreamState;
use super::{Error, Key, Record, Restores, Revision, Scope};

/// A range of keys.
#[derive(Clone, Debug)]
pub struct Range<'a> {
    /// Which keys.
    pub scope: &'a Scope,
    /// The first key, if not the scope's.
    pub start: Option<&'a str>,
    /// Records in the answer; `None` for all.
    pub limit: Option<usize>,
    /// As it was at this revision; `None` is linearizable.
    pub revision: Option<Revision>,
}

/// What a range has.
#[derive(Clone, Debug)]
pub struct Ranged {
    /// In key order.
    pub records: Vec<Record>,
    /// Records from the range's start on, those behind the limit included.
    pub count: usize,
    /// The store's revision when it was read.
    pub revision: Revision,
}

/// What a store says of a key without its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Latest {
    /// When it was last changed; `None` if it is not there.
    pub changed: Option<Revision>,
    /// The store's revision when it was asked.
    pub revision: Revision,
}

/// What the keys of a scope come to at one revision. It is the same at an earlier one only if their state is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// How many keys there are.
    pub count: usize,
    /// The latest revision at which one of them was written.
    pub changed: Revision,
}

impl Summary {
    /// Whether a reader that has got to `position`, where there were `count` keys, has this state. Every put since then would
    /// show in a revision, and every deletion without one in the count.
    pub(crate) fn is_known_at(self, position: Revision, count: usize) -> bool {
        self.changed <= position && self.count == count
    }
}

/// What a probe of a store has found.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Probed {
    /// It includes every write that was acknowledged before `sent`.
    pub revision: Revision,
    /// When the read began.
    pub sent: Instant,
}

/// What to do with a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Set it; with a time to live, the store removes it some time after that has passed.
    Put {
        /// The stored object.
        value: Bytes,
        /// How long it lives.
        ttl: Option<Duration>,
    },
    /// Delete it.
    Delete,
}

/// How a write under a precondition has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Swapped<T> {
    /// It is done, at this revision.
    Done(Revision),
    /// The key was something else, namely this, and has not been touched.
    Lost(Option<T>),
}

/// A key that has to be as it was for another one to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unchanged {
    /// Which key.
    pub key: Key,
    /// When it was last changed.
    pub revision: Revision,
}

/// One key's change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RawChange {
    /// Which key.
    pub key: Key,
    /// When.
    pub revision: Revision,
    /// Its value; `None` when it was deleted.
    pub value: Option<Bytes>,
    /// What it was before, unless that has been compacted away.
    pub previous: Option<Record>,
    /// Whether it did not exist before.
    pub created: bool,
}

impl RawChange {
    /// The memory that it holds, about.
    pub(super) fn bytes(&self) -> usize {
        let previous = self.previous.as_ref().map_or(0, |record| record.value.len());
        size_of::<RawChange>() + self.key.as_str().len() + self.value.as_ref().map_or(0, Bytes::len) + previous
    }
}

/// What a store's watch delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Update {
    /// Changes, in revision order; never empty, and a revision's changes are never split.
    Changes(Vec<RawChange>),
    /// Everything up to this revision has been delivered.
    Progress(Revision),
}

/// An etcd v3 store.
#[async_trait]
pub trait Backend: fmt::Debug + Send + Sync {
    /// Reads keys.
    ///
    /// # Errors
    /// [`Error::Expired`] and [`Error::TooLargeRevision`] for a revision that is gone or not yet there; that the store cannot
    /// be asked.
    async fn range(&self, range: Range<'_>) -> Result<Ranged, Error>;

    /// When a key was last changed, linearizable: cheaper than reading it.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn latest(&self, key: &Key) -> Result<Latest, Error> {
        let scope = Scope::Object(key.clone());
        let ranged = self.range(Range { scope: &scope, start: None, limit: Some(1), revision: None }).await?;
        Ok(Latest { changed: ranged.records.first().map(|record| record.revision), revision: ranged.revision })
    }

    /// How many keys there are.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn count(&self, scope: &Scope) -> Result<usize, Error>;

    /// Sums up the keys at a revision. A backend that wraps another passes it on, since that may be spared the values.
    ///
    /// # Errors
    /// As for [`Backend::range`].
    async fn summary(&self, scope: &Scope, revision: Revision) -> Result<Summary, Error> {
        let records = self.range(Range { scope, start: None, limit: None, revision: Some(revision) }).await?.records;
        let changed = records.iter().map(|record| record.revision).max().unwrap_or_default();
        Ok(Summary { count: records.len(), changed })
    }

    /// Writes a key if it was last changed at `expected`; `None` expects that there is none.
    ///
    /// # Errors
    /// Unless [`Error::is_outcome_unknown`], it has not taken effect.
    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Record>, Error>;

    /// The same, if all `others` are unchanged, too; `None` when one is not, and nothing is written.
    ///
    /// # Errors
    /// As for [`Backend::swap`].
    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Record>>, Error>;

    /// Watches keys from this revision's changes on, with their previous state. Nothing is sent until it is awaited.
    fn watch(&self, scope: &Scope, from: Revision) -> Box<dyn BackendWatch>;

    /// The current revision, linearizable.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn revision(&self) -> Result<Revision, Error>;

    /// Gives up the history below a revision.
    ///
    /// # Errors
    /// [`Error::Expired`] when it is gone already; that the store cannot be asked, or that nobody can tell.
    async fn compact(&self, revision: Revision) -> Result<(), Error>;

    /// Whether a watch's progress can be believed; some releases of etcd report it before the events that it covers.
    /// What a watch [reports](BackendWatch::report_state) of its own stream takes precedence.
    async fn is_progress_trusted(&self) -> bool;

    /// The restores from a backup that this backend notices; by default none. A backend that wraps another passes them on.
    fn restores(&self) -> Restores {
        Restores::default()
    }

    /// Like [`Backend::revision`], but callers may share one recent read. A backend that wraps another passes it on.
    ///
    /// # Errors
    /// That the store cannot be asked.
    async fn probe(&self) -> Result<Probed, Error> {
        let sent = Instant::now();
        Ok(Probed { revision: self.revision().await?, sent })
    }

    /// Runs while [probes](Backend::probe) fail or are slow, and starts again at any other response; by default never.
    /// A backend that wraps another passes it on.
    fn outage(&self) -> Stall {
        Stall::default()
    }
}

/// A store's watch. It survives lost connections without a gap or a repeat.
#[async_trait]
pub trait BackendWatch: Send {
    /// What comes next; waits as long as it takes.
    ///
    /// # Errors
    /// [`Error::Expired`] when the next change has been compacted away; that the store refuses. Awaiting it again tries anew
    /// from the same revision.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    async fn next(&mut self) -> Result<Update, Error>;

    /// Allows later changes to come without their previous state, which saves the store a read and half of the bytes. It may
    /// reconnect.
    fn omit_previous(&mut self) {}

    /// Has `stall` run whenever the watch is without a stream to the store.
    fn report_to(&mut self, stall: Stall) {
        let _ = stall;
    }

    /// Keeps `state` up to date for each stream that it opens. A watch that wraps another passes it on.
    fn report_state(&mut self, state: StreamState) {
        let _ = state;
    }

    /// Asks for an [`Update::Progress`]. It may not come while changes are on their way, or when the connection is lost.
    ///
    /// # Errors
    /// As for [`BackendWatch::next`].
    async fn request_progress(&mut self) -> Result<(), Error>;
}
