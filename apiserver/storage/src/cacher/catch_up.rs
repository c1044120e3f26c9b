//! A watcher that begins before the cache's history: a watch of the store's own, until history takes over.
//!
//! So "gone" means that the store has it no more, and an apiserver that has just started, or has a short history, sends nobody to
//! list again. Such watches are few at a time (`catch_up_watches_max`); who finds no room waits, and is told so after a while.
//! The store is read ahead of the watcher, so one that stalls holds neither a stream nor a turn.
//! Bookmarks come once history has taken over.
//!
//! Of the narrow watchers, those of one node's objects or of one object, only one catches up at a time, and the others get 410.
//! There are thousands, and each would scan all changes, while its list comes from an index.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::shared::Shared;
use super::watcher::CacheWatch;
use crate::storage::backend::Update;
use crate::storage::read_ahead::{Handover, Next, ReadAhead, Source};
use crate::storage::restore::Restore;
use crate::storage::{Change, Error, Event, Revision, Scope, Watch, WatchOptions};

pub(crate) struct CatchUp {
    shared: Arc<Shared>,
    options: WatchOptions,
    /// The latest restore when the watch began.
    restore: Restore,
    ready: VecDeque<Event>,
    stage: Stage,
    /// Held by a narrow watcher until history takes over.
    narrow_permit: Option<OwnedSemaphorePermit>,
}

enum Stage {
    /// With the store's help.
    Following(ReadAhead),
    /// History has taken over.
    Joined(Box<CacheWatch>),
}

impl CatchUp {
    pub(crate) fn new(
        shared: Arc<Shared>,
        options: WatchOptions,
        after: Revision,
        restore: Restore,
    ) -> Result<Self, Error> {
        let is_narrow = options.predicate.node_name().is_some() || matches!(options.scope, Scope::Object(_));
        let narrow_permit = is_narrow.then(|| Arc::clone(shared.narrow_catch_up()).try_acquire_owned());
        let narrow_permit = narrow_permit.transpose().map_err(|_| Error::Expired {
            requested: after,
            compacted: Some(shared.cache().history().low()),
            continue_token: None,
        })?;
        let source = Source {
            backend: shared.direct().shared_backend(),
            scope: options.scope.clone(),
            restore,
            is_progress_trusted: shared.is_progress_trusted(),
            handover: Some(Arc::clone(&shared) as Arc<dyn Handover>),
        };
        let stage = Stage::Following(ReadAhead::new(source, shared.direct().backlogs(), Vec::new(), after));
        Ok(CatchUp { shared, options, restore, ready: VecDeque::new(), stage, narrow_permit })
    }
}

#[async_trait]
impl Handover for Shared {
    /// One of the few places; none is needed where the end of a quiet past cannot be told, since it could be kept for ever.
    async fn permit(&self) -> Result<Option<OwnedSemaphorePermit>, Error> {
        if !self.is_progress_trusted() {
            return Ok(None);
        }
        let turn = Arc::clone(self.catch_ups()).acquire_owned();
        match timeout(self.config().ready_within, turn).await {
            Ok(turn) => turn.map(Some).map_err(|_| Error::Ended),
            Err(_) => Err(Error::NotReady { prefix: Arc::clone(self.collection().prefix()) }),
        }
    }

    fn covers(&self, after: Revision) -> bool {
        self.cache().history().after(after).is_some()
    }
}

#[async_trait]
impl Watch for CatchUp {
    async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            let changes = match &mut self.stage {
                Stage::Joined(watch) => return watch.next().await,
                Stage::Following(changes) => changes,
            };
            if let Next::Update(Update::Changes(raws)) = changes.next().await? {
                let codec = self.shared.codec();
                for raw in &raws {
                    self.ready.extend(Change::read(&*codec, raw)?.seen_through(&*self.options.predicate, &*codec)?);
                }
            }
            if let Some(watch) = self.shared.join(changes.position(), &self.options, self.restore)? {
                self.stage = Stage::Joined(Box::new(watch));
                drop(self.narrow_permit.take());
            }
        }
    }
}
