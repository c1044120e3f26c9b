//! Storage without a cache: every call asks the store, and watchers [share a watch](super::shared_watch) of it.
//!
//! For resources that are not worth a cache, for reads that must be exact, and below the cacher.
//! A watch's bookmarks are what the store says of its progress, or else repeat the watch's position.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;

use super::backend::Update;
use super::bookmark::{self, Bookmarks};
use super::page_size::PageSize;
use super::read_ahead::{Next, ReadAhead};
use super::restore::expire_in_stream;
use super::shared_watch::{Interest, SharedWatch};
use super::{
    At, Backend, Backlogs, Change, Codec, Collection, Decoded, Error, Event, Key, List, ListOptions, Object, Predicate,
    Read, Record, Restores, Revision, Scope, Storage, Swapped, Unchanged, Watch, WatchFrom, WatchOptions, Write,
    decode, paging,
};

/// Storage of one resource, straight from the store.
#[derive(Clone, Debug)]
pub struct Direct {
    backend: Arc<dyn Backend>,
    codec: Arc<dyn Codec>,
    restores: Restores,
    backlogs: Arc<Backlogs>,
    page_size: Arc<PageSize>,
    shared_watch: Arc<SharedWatch>,
}

impl Direct {
    /// Storage in this store, of objects of this kind.
    #[must_use]
    pub fn new(backend: Arc<dyn Backend>, codec: Arc<dyn Codec>) -> Self {
        Direct::sharing(backend, codec, Arc::default())
    }

    /// Like [`Direct::new`], with one bound on memory for its watchers and all others that use `backlogs`.
    pub fn sharing(backend: Arc<dyn Backend>, codec: Arc<dyn Codec>, backlogs: Arc<Backlogs>) -> Self {
        let shared_watch = SharedWatch::new(Arc::clone(&backend), None);
        Direct { restores: backend.restores(), backend, codec, backlogs, page_size: Arc::default(), shared_watch }
    }

    /// Has all watchers share one watch of this collection, which must contain their scopes.
    #[must_use]
    pub fn of_collection(self, collection: &Collection) -> Self {
        Direct { shared_watch: SharedWatch::new(Arc::clone(&self.backend), Some(collection.everything())), ..self }
    }

    pub(super) fn shared_watch(&self) -> &Arc<SharedWatch> {
        &self.shared_watch
    }

    pub(crate) fn restores(&self) -> &Restores {
        &self.restores
    }

    pub(crate) fn page_size(&self) -> &PageSize {
        &self.page_size
    }

    /// The store.
    pub(crate) fn backend(&self) -> &dyn Backend {
        &*self.backend
    }

    /// The codec, to share.
    pub(crate) fn shared_codec(&self) -> Arc<dyn Codec> {
        Arc::clone(&self.codec)
    }
}

#[async_trait]
impl Storage for Direct {
    async fn get(&self, key: &Key, at: At) -> Result<Read, Error> {
        let list = self.list(&ListOptions::new(Scope::Object(key.clone()), at)).await?;
        Ok(Read { object: list.objects.into_iter().next(), revision: list.revision, is_live: true })
    }

    async fn list(&self, options: &ListOptions) -> Result<List, Error> {
        let list = paging::list(self, options).await;
        if let Err(Error::TooLargeRevision { requested, current }) = &list {
            self.restores.check_reached(&*self.backend, *requested, *current).await?;
        }
        list
    }

    async fn count(&self, scope: &Scope) -> Result<usize, Error> {
        self.backend.count(scope).await
    }

    async fn swap(&self, key: &Key, expected: Option<Revision>, write: Write) -> Result<Swapped<Decoded>, Error> {
        Ok(self.opened(self.backend.swap(key, expected, self.sealed(key, write).await?).await?))
    }

    async fn swap_while(
        &self,
        others: &[Unchanged],
        key: &Key,
        expected: Option<Revision>,
        write: Write,
    ) -> Result<Option<Swapped<Decoded>>, Error> {
        let swapped = self.backend.swap_while(others, key, expected, self.sealed(key, write).await?).await?;
        Ok(swapped.map(|swapped| self.opened(swapped)))
    }

    async fn watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        expire_in_stream(self.open_watch(options).await)
    }

    async fn revision(&self) -> Result<Revision, Error> {
        self.backend.revision().await
    }

    async fn compact(&self, revision: Revision) -> Result<(), Error> {
        self.backend.compact(revision).await
    }

    fn codec(&self) -> &dyn Codec {
        &*self.codec
    }
}

impl Direct {
    async fn sealed(&self, key: &Key, write: Write) -> Result<Write, Error> {
        Ok(match (self.codec.seal(), write) {
            (Some(seal), Write::Put { value, ttl }) => {
                seal.ready().await;
                Write::Put { value: seal.close(key, value).map_err(Error::unavailable)?, ttl }
            }
            (_, write) => write,
        })
    }

    fn opened(&self, swapped: Swapped<Record>) -> Swapped<Decoded> {
        match swapped {
            Swapped::Done(revision) => Swapped::Done(revision),
            Swapped::Lost(current) => Swapped::Lost(current.map(|record| decode(&*self.codec, &record))),
        }
    }

    async fn open_watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        super::outage::admit(&*self.backend, &options.scope)?;
        let (restore, mut initial) = (self.restores.latest(), Vec::new());
        let mut claimed = Revision::ZERO;
        let after = match options.from {
            WatchFrom::After(after) if !options.initial_events => {
                self.restores.check_resumable(&*self.backend, after, Revision::ZERO).await?;
                claimed = after;
                after
            }
            _ => self.initial(&options, &mut initial).await?,
        };
        let interest = Interest { scope: options.scope, restore, claimed };
        Ok(Box::new(DirectWatch {
            changes: ReadAhead::new(self.shared_watch(), interest, &self.backlogs, initial, after),
            bookmarks: options.bookmarks.then(|| Bookmarks::new(options.deadline)),
            predicate: options.predicate,
            codec: Arc::clone(&self.codec),
            ready: VecDeque::new(),
            is_in_initial_state: false,
        }))
    }

    /// Queues the current state; returns its revision.
    pub(crate) async fn initial(&self, options: &WatchOptions, ready: &mut Vec<Event>) -> Result<Revision, Error> {
        let at = match options.from {
            WatchFrom::After(revision) => At::NotOlderThan(revision),
            WatchFrom::Any | WatchFrom::MostRecent => At::MostRecent,
        };
        let list =
            ListOptions { predicate: Arc::clone(&options.predicate), ..ListOptions::new(options.scope.clone(), at) };
        let list = self.list(&list).await?;
        ready.extend(list.objects.into_iter().map(Event::Added));
        if options.initial_events {
            ready.push(Event::Bookmark { revision: list.revision, initial_events_end: true });
        }
        Ok(list.revision)
    }
}

/// A watch of the store's, with a selector.
struct DirectWatch {
    changes: ReadAhead,
    predicate: Arc<dyn Predicate>,
    codec: Arc<dyn Codec>,
    /// `None` when none are wanted.
    bookmarks: Option<Bookmarks>,
    /// What has come and was not taken yet.
    ready: VecDeque<(Event, Option<Arc<Object>>)>,
    is_in_initial_state: bool,
}

#[async_trait]
impl Watch for DirectWatch {
    async fn next(&mut self) -> Result<Event, Error> {
        Ok(self.next_with_previous().await?.0)
    }

    async fn next_with_previous(&mut self) -> Result<(Event, Option<Arc<Object>>), Error> {
        self.is_in_initial_state = false;
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            tokio::select! {
                biased;
                next = self.changes.next() => match next? {
                    Next::Initial(event) => {
                        self.is_in_initial_state = true;
                        return Ok((event, None));
                    }
                    Next::Update(update) => self.take(update)?,
                },
                () = bookmark::due(self.bookmarks.as_mut()) => {
                    // The answer is the bookmark.
                    self.changes.request_progress();
                    self.bookmarks.iter_mut().for_each(Bookmarks::sent);
                }
            }
        }
    }

    fn is_in_initial_state(&self) -> bool {
        self.is_in_initial_state
    }
}

impl DirectWatch {
    fn take(&mut self, update: Update) -> Result<(), Error> {
        match update {
            Update::Changes(changes) => {
                for raw in &changes {
                    let change = Change::read(&*self.codec, raw)?;
                    let event = change.seen_through(&*self.predicate, &*self.codec)?;
                    self.ready.extend(event.map(|event| (event, change.replaced())));
                }
            }
            Update::Progress(revision) => {
                self.ready.push_back((Event::Bookmark { revision, initial_events_end: false }, None));
            }
        }
        Ok(())
    }
}
