//! One watcher's part of a [shared watch](super::shared_watch), read by a task of its own and never at the watcher's pace.
//!
//! ```text
//! shared watch ─▶ reader task ─▶ backlog ─▶ watcher
//!                     │ backlog full: unsubscribe; subscribe again from the next revision when the backlog is empty
//! ```
//! Promises: no gap, no repeat; one revision per update; a watcher holds [`BYTES_MAX`] of changes and one more read at most.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::backend::{RawChange, Update};
use super::backlog::{Backlog, Backlogs, Item};
use super::outage::cut_off;
use super::restore::Restores;
use super::shared_watch::{Interest, SharedWatch};
use super::{Error, Event, Revision};
use crate::recover;

/// Queued bytes at which the watcher leaves the shared watch.
pub(crate) const BYTES_MAX: usize = 4 << 20;

/// What a [`ReadAhead`] delivers.
pub(crate) enum Next {
    /// Part of the initial state.
    Initial(Event),
    Update(Update),
}

pub(crate) struct ReadAhead {
    reader: Arc<Reader>,
    task: Option<AbortOnDropHandle<()>>,
    /// Everything up to this revision has been delivered.
    position: Revision,
}

struct Reader {
    shared: Arc<SharedWatch>,
    interest: Interest,
    restores: Restores,
    backlog: Backlog,
    progress_wanted: Notify,
}

impl ReadAhead {
    /// Delivers `initial`, then the changes after the revision `after`.
    pub(crate) fn new(
        shared: &Arc<SharedWatch>,
        interest: Interest,
        backlogs: &Arc<Backlogs>,
        initial: Vec<Event>,
        after: Revision,
    ) -> Self {
        let (restores, backlog) = (shared.backend.restores(), backlogs.open());
        backlog.push(initial.into_iter().map(Item::Initial));
        let reader = Arc::new(Reader {
            shared: Arc::clone(shared),
            interest,
            restores,
            backlog,
            progress_wanted: Notify::new(),
        });
        ReadAhead { reader, task: None, position: after }
    }

    /// Asks for an [`Update::Progress`].
    pub(crate) fn request_progress(&self) {
        self.reader.progress_wanted.notify_one();
    }

    /// What comes next.
    ///
    /// # Errors
    /// Those of the store's watch; [`Error::Expired`] after a restore; [`Error::TooSlow`] when the backlog was evicted;
    /// [`Error::Ended`] when the store is away.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    pub(crate) async fn next(&mut self) -> Result<Next, Error> {
        loop {
            match self.reader.backlog.pop() {
                Some(Item::Initial(event)) => return Ok(Next::Initial(event)),
                Some(Item::Update(update)) => {
                    self.position = self.position.max(last_revision(&update));
                    return Ok(Next::Update(update));
                }
                Some(Item::Paused) => self.task = None,
                Some(Item::Failed(error)) => {
                    self.task = None;
                    return Err(error);
                }
                None => {
                    let start =
                        || AbortOnDropHandle::new(fairlead_task::spawn(Arc::clone(&self.reader).run(self.position)));
                    self.task.get_or_insert_with(start);
                    self.reader.backlog.pushed().await;
                }
            }
        }
    }
}

impl Reader {
    async fn run(self: Arc<Self>, after: Revision) {
        let read = tokio::select! {
            biased;
            () = self.restores.after(self.interest.restore) => Some(Err(self.restores.expired(after))),
            read = recover::catching(self.read(after)) => read,
            () = cut_off(&*self.shared.backend) => Some(Err(Error::Ended)),
        };
        let read = read.unwrap_or_else(|| Err(Error::unavailable("reading the store's watch panicked")));
        self.backlog.push([read.map_or_else(Item::Failed, |()| Item::Paused)]);
    }

    /// Reads until the backlog is full.
    async fn read(&self, mut position: Revision) -> Result<(), Error> {
        let mut subscription = self.shared.subscribe(self.interest.clone(), position);
        loop {
            let update = tokio::select! {
                biased;
                update = subscription.next() => update?,
                () = self.progress_wanted.notified() => {
                    subscription.request_progress();
                    continue;
                }
            };
            if self.restores.latest() != self.interest.restore {
                return Err(self.restores.expired(position));
            }
            position = position.max(last_revision(&update));
            let has_space = self.backlog.push(by_revision(update)).is_some_and(|bytes| bytes < BYTES_MAX);
            if !has_space {
                return Ok(());
            }
        }
    }
}

fn last_revision(update: &Update) -> Revision {
    match update {
        Update::Changes(changes) => changes.last().map_or(Revision::ZERO, |change| change.revision),
        Update::Progress(revision) => *revision,
    }
}

/// One item per revision, so that a watcher takes no more out of the bounded backlog than it is about to send.
fn by_revision(update: Update) -> Vec<Item> {
    let Update::Changes(changes) = &update else { return vec![Item::Update(update)] };
    let item = |changes: &[RawChange]| Item::Update(Update::Changes(changes.to_vec()));
    changes.chunk_by(|one, other| one.revision == other.revision).map(item).collect()
}
