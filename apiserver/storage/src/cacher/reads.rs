//! Gets, lists and watches: from the cache where it can answer, and otherwise from the store.
//!
//! While the cache loads, only reads of the whole resource at once have to wait: each would repeat the load on the same link.

use std::sync::Arc;

use tokio::time::timeout;

use super::Cacher;
use super::catch_up::CatchUp;
use super::consistency::{self, Source};
use crate::storage::backend::Latest;
use crate::storage::{
    At, ContinueToken, Error, Key, List, ListOptions, Read, Revision, Scope, Storage as _, Watch, WatchFrom,
    WatchOptions,
};

const LOOKUPS_PER_LOCK: usize = 256;

impl Cacher {
    /// Whether the cache can answer. Most load in an instant, so one that has just started is waited for.
    async fn is_ready_soon(&self) -> bool {
        self.is_ready() || tokio::time::timeout_at(self.shared.expected_by(), self.shared.loaded()).await.is_ok()
    }

    /// Waits for the cache, for a read that the store is not asked for.
    async fn ready(&self) -> Result<(), Error> {
        tokio::select! {
            biased;
            loaded = timeout(self.shared.config().ready_within, self.shared.loaded()) => loaded.map_err(|_| self.not_ready()),
            () = self.shared.ready().stopped() => Err(Error::Ended),
        }
    }

    fn not_ready(&self) -> Error {
        Error::NotReady { prefix: Arc::clone(self.shared.collection().prefix()) }
    }

    /// Rejects a client's revision that a restored store has not reached; otherwise the client would wait for it.
    async fn check_reached(&self, revision: Revision) -> Result<(), Error> {
        self.shared.restores().check_reached(self.shared.backend(), revision, self.shared.freshness().cached()).await
    }

    /// Waits a little for the cache to reach a revision. Returns false if only the store has.
    async fn reaches(&self, requested: Revision) -> Result<bool, Error> {
        // Reading the store's revision may have shown that the cache has to reload.
        if !self.is_ready() {
            return Ok(false);
        }
        let meter = self.shared.counts().meter.as_ref();
        let _waiting = meter.filter(|_| self.shared.freshness().cached() < requested).map(|meter| meter.read_wait());
        tokio::select! {
            biased;
            is_reached = self.shared.freshness().within(requested, self.shared.config().fresh_within) => {
                if is_reached {
                    return Ok(true);
                }
            }
            // A cache that has stopped, as for a change of its CRD, advances no further.
            () = self.shared.ready().stopped() => {}
        }
        let current = self.shared.direct().revision().await?;
        if current < requested { Err(Error::TooLargeRevision { requested, current }) } else { Ok(false) }
    }

    /// Like [`Cacher::reaches`], but waits as long as the cache advances.
    async fn catches_up(&self, requested: Revision) -> Result<bool, Error> {
        loop {
            let before = self.shared.freshness().cached();
            let has_reached = self.reaches(requested).await?;
            if has_reached || self.shared.freshness().cached() == before {
                return Ok(has_reached);
            }
        }
    }

    /// The object as the store has it. Mostly that is what lies here: then the store has only to say how new the answer must be.
    async fn get_live(&self, key: &Key) -> Result<Read, Error> {
        let Latest { changed, revision } = self.shared.direct().backend().latest(key).await?;
        let Some(changed) = changed else { return Ok(Read { object: None, revision, is_live: true }) };
        let is_stale = self.shared.is_stale();
        let (object, cached) = {
            let cache = self.shared.cache.read();
            (cache.get(key).cloned(), cache.revision())
        };
        match object {
            Some(Ok(object)) if object.revision == changed && !is_stale => {
                Ok(Read { object: Some(object), revision: cached.max(revision), is_live: true })
            }
            _ => self.shared.direct().get(key, At::MostRecent).await,
        }
    }

    /// A later page of a list, if the cache still knows what there was.
    fn later_page(&self, options: &ListOptions) -> Result<Option<List>, Error> {
        let Some(token) = options.continue_token.as_ref().filter(|_| self.is_ready()) else { return Ok(None) };
        let token = ContinueToken::decode(token, &options.scope)?;
        let range = self.shared.cache.read().later_page(options, &token);
        range.map(|range| range.into_list(options, self.shared.counts())).transpose()
    }

    pub(super) async fn read_one(&self, key: &Key, at: At) -> Result<Read, Error> {
        let direct = self.shared.direct();
        if consistency::is_for_the_store(at, false) || !self.is_ready_soon().await {
            return direct.get(key, at).await;
        }
        match consistency::for_get(at, self.shared.freshness().cached(), self.shared.is_progress_trusted()) {
            Source::Cache => {}
            Source::CacheFrom(revision) if self.reaches(revision).await? => {}
            _ if at == At::MostRecent => return self.get_live(key).await,
            _ => return direct.get(key, at).await,
        }
        let cache = self.shared.cache.read();
        let object = cache.get(key).cloned().transpose().map_err(Error::Undecodable)?;
        Ok(Read { object, revision: cache.revision(), is_live: false })
    }

    pub(super) async fn read_many(&self, options: &ListOptions) -> Result<List, Error> {
        let direct = self.shared.direct();
        if let Some(list) = self.later_page(options)? {
            return Ok(list);
        }
        if consistency::is_for_the_store(options.at, options.continue_token.is_some()) {
            return self.list_from_store(options).await;
        }
        // The old state serves version 0 during a reload, because the store's may be newer than what is being loaded.
        if !self.is_ready_soon().await || (self.shared.is_reloading() && options.at != At::Any) {
            tokio::select! {
                biased;
                () = self.shared.loaded() => {}
                list = self.list_while_loading(options) => return list,
            }
        }
        let source =
            consistency::for_list(options.at, self.shared.freshness().cached(), self.shared.is_progress_trusted());
        let required = match source {
            Source::Store => return self.list_from_store(options).await,
            Source::Cache => Revision::ZERO,
            Source::CacheFrom(revision) => self.check_reached(revision).await.map(|()| revision)?,
            Source::CacheUpToDate => direct.revision().await?,
        };
        let is_fresh =
            if is_short(options) { self.reaches(required).await? } else { self.catches_up(required).await? };
        if !is_fresh {
            self.shared.counts().behind.add(1);
            tracing::warn!(%required, "watch cache is behind the store; reading from the store instead");
            return self.list_from_store(options).await;
        }
        self.shared.counts().consistent.add(usize::from(source == Source::CacheUpToDate));
        let range = self.shared.cache.read().page(options);
        range.into_list(options, self.shared.counts())
    }

    /// Objects that the cache has at the same revision are taken from there, with what readers have made of them.
    async fn list_from_store(&self, options: &ListOptions) -> Result<List, Error> {
        let restore = self.shared.restores().latest();
        let mut list = self.shared.direct().list(options).await?;
        for objects in list.objects.chunks_mut(LOOKUPS_PER_LOCK) {
            let cache = self.shared.cache.read();
            if !self.is_ready() || self.shared.restores().latest() != restore {
                break;
            }
            for object in objects {
                if let Some(Ok(cached)) = cache.get(&object.key)
                    && cached.revision == object.revision
                {
                    *object = Arc::clone(cached);
                }
            }
        }
        Ok(list)
    }

    async fn list_while_loading(&self, options: &ListOptions) -> Result<List, Error> {
        let ready_within = self.shared.config().ready_within;
        if is_short(options) || self.shared.ready().is_stopped() {
            return self.shared.direct().list(options).await;
        }
        if options.limit.is_none() && options.scope.as_str() == &**self.shared.collection().prefix() {
            tokio::time::sleep(ready_within).await;
            return Err(self.not_ready());
        }
        let _scan = timeout(ready_within, self.shared.scans().acquire()).await.map_err(|_| self.not_ready())?;
        self.shared.direct().list(options).await
    }

    pub(super) async fn open_watch(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        if self.is_stalled() {
            return Err(self.not_ready());
        }
        let (restore, mut initial) = (self.shared.restores().latest(), Vec::new());
        let is_ready = self.is_ready_soon().await && !self.shared.is_reloading();
        let after = match options.from {
            WatchFrom::After(after) if !options.initial_events => {
                let cached = if is_ready { self.shared.freshness().cached() } else { Revision::ZERO };
                self.shared.restores().check_resumable(self.shared.backend(), after, cached).await?;
                if let Some(watch) = self.shared.join(after, &options, restore)? {
                    return Ok(Box::new(watch));
                }
                after
            }
            _ if !is_ready && matches!(options.scope, Scope::Object(_)) => {
                self.shared.direct().initial(&options, &mut initial).await?
            }
            _ => return self.watch_state(options).await,
        };
        Ok(Box::new(CatchUp::new(&self.shared, options, initial, after, restore)))
    }

    /// A watch that begins with the state.
    async fn watch_state(&self, options: WatchOptions) -> Result<Box<dyn Watch>, Error> {
        let required = match options.from {
            WatchFrom::Any => Revision::ZERO,
            WatchFrom::After(revision) => revision,
            WatchFrom::MostRecent => self.shared.direct().revision().await?,
        };
        self.ready().await?;
        if let WatchFrom::After(revision) = options.from {
            self.check_reached(revision).await?;
        }
        // Without progress, the cache might learn only much later that it is new enough.
        let can_tell = self.shared.is_progress_trusted() || self.shared.freshness().cached() >= required;
        if can_tell && self.catches_up(required).await? {
            return Ok(Box::new(self.shared.join_with_state(&options)?));
        }
        self.shared.direct().watch(options).await
    }
}

/// Whether the store reads no more for a list than it returns, and that is bounded.
fn is_short(options: &ListOptions) -> bool {
    matches!(options.scope, Scope::Object(_)) || (options.limit.is_some() && options.predicate.is_everything())
}
