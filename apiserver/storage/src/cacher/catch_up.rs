//! A watcher that begins before the cache's history: a watch of the store's own, until history takes over.
//!
//! So "gone" means that the store has it no more, and an apiserver that has just started, or has a short history, sends nobody to
//! list again. Such watches are few at a time (`catch_up_watches_max`); who finds no room waits, and is told so after a while.
//! The store is read ahead of the watcher, so one that stalls holds neither a stream nor a turn.
//! Bookmarks come once history has taken over.
//!
//! Of the narrow watchers, those of one node's objects or of one object, only one reads the store at a time, and the others get 410.
//! There are thousands, and each would scan all changes, while its list comes from an index.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, timeout};

use super::shared::Shared;
use super::watcher::CacheWatch;
use crate::storage::backend::Update;
use crate::storage::read_ahead::{Handover, Next, ReadAhead, Source};
use crate::storage::restore::Restore;
use crate::storage::{Change, Error, Event, Revision, Scope, Watch, WatchOptions};

const FILL_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct CatchUp {
    shared: Arc<Shared>,
    options: WatchOptions,
    /// The latest restore when the watch began.
    restore: Restore,
    ready: VecDeque<Event>,
    stage: Stage,
}

enum Stage {
    /// With the store's help.
    Following(ReadAhead),
    /// History has taken over.
    Joined(Box<CacheWatch>),
}

fn is_narrow(shared: &Shared, options: &WatchOptions) -> bool {
    match options.scope {
        // Without progress, the watcher of an object that does not change would keep the permit.
        Scope::Object(_) => shared.is_progress_trusted(),
        _ => options.predicate.node_name().is_some(),
    }
}

/// Lets a narrow watcher wait a little for a history that is still being loaded, instead of getting 410.
pub(super) async fn wait_for_history(shared: &Shared, options: &WatchOptions, after: Revision) {
    let deadline = Instant::now() + shared.config().fresh_within;
    let is_coming = || shared.is_progress_trusted() && !shared.covers(after) && shared.cache().history().is_filling();
    while is_narrow(shared, options) && is_coming() && Instant::now() < deadline {
        sleep(FILL_POLL_INTERVAL).await;
    }
}

impl CatchUp {
    pub(crate) fn new(shared: Arc<Shared>, options: WatchOptions, after: Revision, restore: Restore) -> Self {
        let handover = match is_narrow(&shared, &options) {
            true => Arc::new(Narrow(Arc::clone(&shared))) as Arc<dyn Handover>,
            false => Arc::clone(&shared) as Arc<dyn Handover>,
        };
        let source = Source {
            backend: shared.direct().shared_backend(),
            scope: options.scope.clone(),
            restore,
            is_progress_trusted: shared.is_progress_trusted(),
            handover: Some(handover),
        };
        let stage = Stage::Following(ReadAhead::new(source, shared.direct().backlogs(), Vec::new(), after));
        CatchUp { shared, options, restore, ready: VecDeque::new(), stage }
    }
}

/// The cache as a narrow watcher uses it.
struct Narrow(Arc<Shared>);

#[async_trait]
impl Handover for Narrow {
    async fn permit(&self, after: Revision) -> Result<Option<OwnedSemaphorePermit>, Error> {
        Arc::clone(self.0.narrow_catch_up()).try_acquire_owned().map(Some).map_err(|_| Error::Expired {
            requested: after,
            compacted: Some(self.0.cache().history().low()),
            continue_token: None,
        })
    }

    fn covers(&self, after: Revision) -> bool {
        self.0.covers(after)
    }
}

#[async_trait]
impl Handover for Shared {
    /// One of the few places; none is needed where the end of a quiet past cannot be told, since it could be kept for ever.
    async fn permit(&self, _: Revision) -> Result<Option<OwnedSemaphorePermit>, Error> {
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
            }
        }
    }
}
