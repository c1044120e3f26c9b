//! One watch of the store for all watchers of a resource that no cache serves.
//!
//! ```text
//! store ─▶ reader ─▶ recent changes ◀── subscriptions, each at its own position
//! ```
//! A subscription that begins before every reader's recent changes starts another reader there, which later ones may join. Readers
//! merge: once one has caught up with the store, its subscriptions and the others' move to the same reader, and a reader without
//! any ends. So a long replay delays no current watcher, and the store has at most [`READERS_MAX`] watches of a resource.
//! Promises: no gap, no repeat. Does not: wait for a subscription. One that falls behind the recent changes begins again.

mod reader;
mod recent;
#[cfg(test)]
mod shared_watch_test;
mod signals;

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use fairlead_sync::Mutex;
use tokio::time::Instant;

use super::backend::{Backend, Update};
use super::restore::Restore;
use super::{Error, Revision, Scope};
use reader::Reader;
use signals::{Listener, Signals};

/// Readers of one resource. A subscription that needs another waits until two have merged.
const READERS_MAX: usize = 4;

/// The shared watches of one resource.
#[derive(Debug)]
pub(crate) struct SharedWatch {
    pub(crate) backend: Arc<dyn Backend>,
    /// The whole resource. If it is not known, only watchers of the same scope share.
    everything: Option<Scope>,
    readers: Mutex<Vec<Weak<Reader>>>,
    signals: Arc<Signals>,
}

/// What a watcher wants.
#[derive(Clone, Debug)]
pub(crate) struct Interest {
    pub(crate) scope: Scope,
    /// The latest restore when the watch began.
    pub(crate) restore: Restore,
    /// The revision that the client resumes after, which the store may not have reached. It is not reported as progress then.
    pub(crate) claimed: Revision,
}

impl SharedWatch {
    pub(crate) fn new(backend: Arc<dyn Backend>, everything: Option<Scope>) -> Arc<SharedWatch> {
        Arc::new(SharedWatch { backend, everything, readers: Mutex::default(), signals: Arc::default() })
    }

    /// The changes after `position`.
    pub(crate) fn subscribe(self: &Arc<Self>, interest: Interest, position: Revision) -> Subscription {
        let listener = self.signals.listen(&interest.scope);
        Subscription { shared: Arc::clone(self), interest, position, reader: None, listener, asked: None }
    }

    /// The reader for a subscription that has had `current`; `None` if it has to wait for one.
    fn choose(&self, interest: &Interest, position: Revision, current: Option<Arc<Reader>>) -> Option<Arc<Reader>> {
        let scope = self.everything.as_ref().unwrap_or(&interest.scope);
        let mut all = self.readers.lock();
        all.retain(|reader| reader.upgrade().is_some_and(|reader| reader.recent().end.is_none()));
        let running = || all.iter().filter_map(Weak::upgrade).filter(|reader| reader.reads(scope, interest.restore));
        let covers = |reader: &Arc<Reader>| reader.recent().covers(position);
        // Without progress, subscriptions of a quiet resource can only move to a reader that began earlier.
        let best = running().filter(covers).max_by_key(|reader| (reader.has_caught_up(), Reverse(reader.start())));
        let current = current.filter(covers);
        let is_full = running().count() >= READERS_MAX;
        // A reader that is behind the subscription may have a long replay ahead.
        let has_reached = running().filter(covers).find(|reader| reader.recent().position >= position);
        let chosen = match best {
            Some(best) if best.has_caught_up() => Some(best),
            best => current.or(has_reached).or(best.filter(|_| is_full)),
        };
        if chosen.is_some() || is_full {
            return chosen;
        }
        let (backend, signals) = (Arc::clone(&self.backend), Arc::clone(&self.signals));
        let reader = Arc::new(Reader::spawn(backend, scope.clone(), interest.restore, position, signals));
        all.push(Arc::downgrade(&reader));
        Some(reader)
    }
}

/// One watcher's place in a [`SharedWatch`].
pub(crate) struct Subscription {
    shared: Arc<SharedWatch>,
    interest: Interest,
    /// Everything up to this revision has been delivered.
    position: Revision,
    reader: Option<Arc<Reader>>,
    listener: Listener,
    /// When progress was asked for, until it is delivered.
    asked: Option<Instant>,
}

impl Subscription {
    /// What comes next. Progress comes only on request, and can be trusted.
    ///
    /// # Errors
    /// Those of the store's watch; [`Error::Ended`] when no stream of the store delivers.
    ///
    /// # Cancel safety
    /// Nothing is lost.
    pub(crate) async fn next(&mut self) -> Result<Update, Error> {
        loop {
            if let Some(update) = self.take()? {
                return Ok(update);
            }
            self.listener.signalled().await;
        }
    }

    /// Asks for an [`Update::Progress`]. If the store cannot tell its progress, that repeats the position.
    pub(crate) fn request_progress(&mut self) {
        self.asked = Some(Instant::now());
        self.reader.iter().for_each(|reader| reader.request_progress());
    }

    fn take(&mut self) -> Result<Option<Update>, Error> {
        loop {
            self.reader = self.shared.choose(&self.interest, self.position, self.reader.take());
            let Some(reader) = self.reader.clone() else { return Ok(None) };
            let recent = reader.recent();
            if !recent.covers(self.position) {
                continue;
            }
            let changes = recent.read(&mut self.position, &self.interest.scope);
            if !changes.is_empty() {
                return Ok(Some(Update::Changes(changes)));
            }
            match &recent.end {
                // The store may still have what follows this position.
                Some(Error::Expired { .. }) if self.position > recent.position => self.reader = None,
                Some(error) => return Err(error.clone()),
                None => return Ok(self.progress(&reader, recent.progress)),
            }
        }
    }

    /// `told` is the store's latest progress, with the time of its arrival.
    fn progress(&mut self, reader: &Reader, told: Option<(Instant, Revision)>) -> Option<Update> {
        let (asked, claimed) = (self.asked?, self.interest.claimed);
        let is_told = told.is_some_and(|(at, revision)| at >= asked && revision >= claimed);
        if !is_told && (!reader.has_caught_up() || reader.can_tell()) {
            return None;
        }
        self.asked = None;
        // Clients take a bookmark as a sign that their watch works.
        let may_repeat = self.position > claimed && !self.shared.backend.outage().is_running();
        (is_told || may_repeat).then_some(Update::Progress(self.position))
    }
}
