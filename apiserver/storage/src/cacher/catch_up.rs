//! A watcher that begins before the cache's history, or before the cache has loaded. It reads a shared
//! [replay](super::replay) until the cache can take over, so it gets 410 only if the store has lost its revision.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;

use super::replay::{Batch, Replay};
use super::shared::Shared;
use super::watcher::CacheWatch;
use crate::storage::bookmark::Bookmarks;
use crate::storage::restore::Restore;
use crate::storage::{Error, Event, Object, Revision, Watch, WatchOptions};

pub(crate) struct CatchUp {
    shared: Arc<Shared>,
    options: WatchOptions,
    /// The latest restore when the watch began.
    restore: Restore,
    /// Events of the current revision, with the states that they replace.
    ready: VecDeque<(Event, Option<Arc<Object>>)>,
    batch: Option<Batch>,
    /// Everything up to this revision has been delivered, or is in `ready`.
    position: Revision,
    /// The client's revision, which the store may not have reached. No bookmark repeats it.
    start: Revision,
    bookmarks: Option<Bookmarks>,
    stage: Stage,
}

enum Stage {
    Replaying(Arc<Replay>),
    Joined(Box<CacheWatch>),
}

impl CatchUp {
    /// Delivers `initial`, then the changes after the revision `after`.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        options: WatchOptions,
        initial: Vec<Event>,
        after: Revision,
        restore: Restore,
    ) -> Self {
        CatchUp {
            stage: Stage::Replaying(shared.replays().of(shared, &options.scope, restore)),
            shared: Arc::clone(shared),
            ready: initial.into_iter().map(|event| (event, None)).collect(),
            batch: None,
            position: after,
            start: after,
            bookmarks: options.bookmarks.then(|| Bookmarks::new(options.deadline)),
            options,
            restore,
        }
    }

    /// Takes the batch's next revision as a whole, because the rest is read again if its segment is dropped.
    fn advance(&mut self, mut batch: Batch) -> Result<(), Error> {
        let Some(revision) = batch.changes.front().map(|queued| queued.revision) else {
            self.position = batch.upto;
            return Ok(());
        };
        let codec = self.shared.codec();
        while let Some(queued) = batch.changes.pop_front_if(|queued| queued.revision == revision) {
            let Some(change) = queued.change.upgrade() else {
                self.ready.clear();
                return Ok(());
            };
            let event = change.seen_through(&*self.options.predicate, &*codec)?;
            self.ready.extend(event.map(|event| (event, change.replaced())));
        }
        (self.position, self.batch) = (revision, Some(batch));
        Ok(())
    }
}

#[async_trait]
impl Watch for CatchUp {
    async fn next(&mut self) -> Result<Event, Error> {
        match &mut self.stage {
            Stage::Joined(watch) => watch.next().await,
            Stage::Replaying(_) => Ok(self.next_with_previous().await?.0),
        }
    }

    async fn next_with_previous(&mut self) -> Result<(Event, Option<Arc<Object>>), Error> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Ok(event);
            }
            if let Some(batch) = self.batch.take() {
                self.advance(batch)?;
                continue;
            }
            let replay = match &mut self.stage {
                Stage::Joined(watch) => return watch.next_with_previous().await,
                Stage::Replaying(replay) => replay,
            };
            if let Some(watch) = self.shared.join(self.position, &self.options, self.restore)? {
                self.stage = Stage::Joined(Box::new(watch));
                continue;
            }
            tokio::select! {
                biased;
                () = self.shared.currency().bookmark_due(self.bookmarks.as_mut()), if self.position > self.start => {
                    self.bookmarks.iter_mut().for_each(Bookmarks::sent);
                    return Ok((Event::Bookmark { revision: self.position, initial_events_end: false }, None));
                }
                batch = replay.read(self.position, &self.options) => self.batch = batch?,
            }
        }
    }
}
