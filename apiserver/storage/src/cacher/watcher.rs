//! One watcher of a cache: the state or the history that it begins with, then what is dispatched, with bookmarks between.
//!
//! ```text
//! state (added) ─▶ history after it ─▶ buffer ◀── dispatch
//!                                        │ all up to D was dispatched, and what comes next is beyond D
//!                                        └─▶ bookmark at D
//! ```
//!
//! Promises: see [`Watch`]; a bookmark's revision is never ahead of what was delivered, nor behind it.
//! Does nothing but when it is awaited, so whoever does not read is slow, and is closed ([`super::dispatch`]).

use std::sync::Arc;

use async_trait::async_trait;
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TryRecvError;

use super::dispatch::{End, Queued};
use super::latency::Latency;
use super::shared::Shared;
use super::snapshots::Snapshot;
use crate::storage::bookmark::Bookmarks;
use crate::storage::{Codec, Error, Event, Object, Predicate, Revision, Scope, Watch, WatchOptions};

/// What a watcher begins with.
pub(crate) struct Beginning {
    /// Objects to deliver as added.
    pub(crate) state: Option<Snapshot>,
    /// Changes to deliver after that.
    pub(crate) changes: Vec<Queued>,
    /// What is dispatched up to this revision is in the above, or not wanted.
    pub(crate) upto: Revision,
}

pub(crate) struct CacheWatch {
    state: Option<Snapshot>,
    changes: std::vec::IntoIter<Queued>,
    upto: Revision,
    registration: Registration,
    scope: Scope,
    predicate: Arc<dyn Predicate>,
    codec: Arc<dyn Codec>,
    bookmarks: Option<Bookmarks>,
    wanted: Option<Wanted>,
    /// Whether a bookmark follows the state.
    marks_end: bool,
    /// The next change, taken from the buffer already.
    held: Option<Queued>,
    /// The last change that was seen, delivered or not.
    position: Revision,
    latency: Option<Box<Latency>>,
}

/// Where to put the state that an event replaces, for a caller that wants it.
type Previous<'p> = Option<&'p mut Option<Arc<Object>>>;

/// A bookmark that is due as soon as it is true.
struct Wanted {
    from: Revision,
    /// What had been dispatched when it was looked at: as soon as all of that is delivered, the bookmark is true.
    dispatched: Option<Revision>,
}

/// A place among the watchers that changes are dispatched to.
pub(crate) struct Registration {
    pub(crate) shared: Arc<Shared>,
    pub(crate) scope: Box<str>,
    pub(crate) id: u64,
    pub(crate) buffer: mpsc::Receiver<Queued>,
    pub(crate) end: End,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.shared.outlets.lock().remove(&self.scope, self.id);
    }
}

impl Registration {
    fn ended(&self) -> Error {
        self.end.get().cloned().unwrap_or(Error::Ended)
    }
}

impl CacheWatch {
    pub(crate) fn new(registration: Registration, beginning: Beginning, options: WatchOptions) -> Self {
        let shared = &registration.shared;
        CacheWatch {
            state: beginning.state,
            changes: beginning.changes.into_iter(),
            upto: beginning.upto,
            scope: options.scope,
            predicate: options.predicate,
            codec: shared.codec(),
            bookmarks: options.bookmarks.then(|| Bookmarks::new(options.deadline)),
            wanted: None,
            marks_end: options.initial_events,
            held: None,
            latency: shared.counts().meter.as_ref().map(|meter| Box::new(Latency::new(meter))),
            // Only the state's end, not the future that a watch may wait for, is a place to make bookmarks from.
            position: Revision::ZERO,
            registration,
        }
    }

    /// What there is without waiting.
    fn at_hand(&mut self, mut previous: Previous<'_>) -> Result<Option<Event>, Error> {
        while let Some(state) = &self.state {
            let Some(object) = state.next()? else {
                self.state = None;
                // Before any change, so that a client whose buffer has overflowed meanwhile can resume.
                if self.marks_end {
                    return Ok(Some(Event::Bookmark { revision: self.upto, initial_events_end: true }));
                }
                break;
            };
            let object = object.map_err(Error::Undecodable)?;
            if self.predicate.matches(&object.attributes) {
                return Ok(Some(Event::Added(object)));
            }
        }
        while let Some(change) = self.changes.next() {
            if let Some(event) = self.see(&change, &mut previous)? {
                return Ok(Some(event));
            }
        }
        loop {
            // First, so that all up to there is in the buffer, or was.
            self.look_how_far();
            let next = self.held.take().map_or_else(|| self.registration.buffer.try_recv(), Ok);
            let change = match next {
                Ok(change) if change.is_bookmark_request() && self.bookmarks.is_some() => {
                    self.want_bookmark();
                    continue;
                }
                Ok(change) if change.revision <= self.upto => continue,
                Ok(change) => change,
                Err(TryRecvError::Empty) => return Ok(self.bookmark_before(None)),
                Err(TryRecvError::Disconnected) => return Err(self.registration.ended()),
            };
            if let Some(bookmark) = self.bookmark_before(Some(change.revision)) {
                self.held = Some(change);
                return Ok(Some(bookmark));
            }
            if let Some(event) = self.see(&change, &mut previous)? {
                return Ok(Some(event));
            }
        }
    }

    fn see(&mut self, queued: &Queued, previous: &mut Previous<'_>) -> Result<Option<Event>, Error> {
        let dropped = || self.registration.end.get().cloned().unwrap_or(Error::TooSlow);
        let change = queued.change.upgrade().ok_or_else(dropped)?;
        if !self.scope.contains(change.key.as_str()) {
            return Ok(None);
        }
        self.position = change.revision;
        let event = change.seen_through(&*self.predicate, &*self.codec)?;
        if let Some(previous) = previous.as_mut().filter(|_| event.is_some()) {
            **previous = change.replaced();
        }
        // What comes from the history is late because its client is.
        if let Some(latency) = self.latency.as_mut().filter(|_| event.is_some() && change.revision > self.upto) {
            latency.observe(&change);
        }
        Ok(event)
    }

    fn want_bookmark(&mut self) {
        self.wanted = Some(Wanted { from: self.position.max(self.upto), dispatched: None });
    }

    /// For a bookmark that is wanted: how far has been dispatched. A quiet cache that cannot ask for progress stays behind the
    /// list that the watcher began at; the bookmark then repeats that revision.
    fn look_how_far(&mut self) {
        if let Some(wanted) = self.wanted.as_mut().filter(|wanted| wanted.dispatched.is_none()) {
            let shared = &self.registration.shared;
            let began_at = if shared.currency().is_confirmed_at(self.upto) { self.upto } else { Revision::ZERO };
            let dispatched = shared.dispatched_now().max(began_at);
            wanted.dispatched = (dispatched >= wanted.from.max(self.position)).then_some(dispatched);
        }
    }

    /// The bookmark that is wanted, if all up to it has been delivered: what comes next is beyond it, or nothing is there.
    fn bookmark_before(&mut self, next: Option<Revision>) -> Option<Event> {
        let revision = self.wanted.as_ref()?.dispatched?;
        if next.is_some_and(|next| next <= revision) {
            return None;
        }
        self.wanted = None;
        if let Some(bookmarks) = &mut self.bookmarks {
            bookmarks.sent();
        }
        Some(Event::Bookmark { revision, initial_events_end: false })
    }

    async fn receive(&mut self, mut previous: Previous<'_>) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.at_hand(previous.as_deref_mut())? {
                return Ok(event);
            }
            self.latency.iter_mut().for_each(|latency| latency.flush());
            let least = self.wanted.as_ref().map(|wanted| wanted.from.max(self.position));
            let bookmarks = self.bookmarks.as_mut().filter(|_| self.wanted.is_none());
            let Registration { shared, buffer, .. } = &mut self.registration;
            tokio::select! {
                biased;
                change = buffer.recv() => match change {
                    Some(change) => self.held = Some(change),
                    None => return Err(self.registration.ended()),
                },
                _ = shared.dispatched_from(least.unwrap_or_default()), if least.is_some() => {}
                () = shared.currency().until_confirmed(self.upto), if least == Some(self.upto) => {}
                () = shared.currency().bookmark_due(bookmarks) => self.want_bookmark(),
            }
        }
    }
}

#[async_trait]
impl Watch for CacheWatch {
    async fn next(&mut self) -> Result<Event, Error> {
        self.receive(None).await
    }

    async fn next_with_previous(&mut self) -> Result<(Event, Option<Arc<Object>>), Error> {
        let mut previous = None;
        Ok((self.receive(Some(&mut previous)).await?, previous))
    }

    fn is_in_initial_state(&self) -> bool {
        self.state.is_some()
    }
}
