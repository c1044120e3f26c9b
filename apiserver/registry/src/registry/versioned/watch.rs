//! Watches that convert their events, many in one call, and then apply their selector.
//!
//! While the webhook fails, a watch holds its events back and tries again, so that it outlasts a restart of the webhook.

use std::collections::{HashSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::status::Status;
use fairlead_stall::Stall;
use futures::FutureExt as _;
use tokio::time::{Instant, sleep_until};

use super::CALL_BYTES_MAX;
use crate::registry::store::Store;
use crate::registry::terms::Place;
use crate::registry::{codec, views};
use crate::storage::{
    Error, Event, Everything, Key, Object, Predicate, Revision, Undecodable, Watch, WatchFrom, WatchOptions,
};

/// How long a watch waits for a webhook that fails. A short watch waits half its life, or its client would never see the error.
const PATIENCE: Duration = Duration::from_secs(20);
/// The pause after a failure is a quarter of the time waited so far, within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The versions whose changes are converted as they happen.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followed(Arc<Mutex<HashSet<GroupVersionKind>>>);

impl Followed {
    fn lock(&self) -> MutexGuard<'_, HashSet<GroupVersionKind>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store {
    /// Like [`Store::watch`], with objects as the place's kind. With `is_optional`, a watch without a selector delivers what the
    /// webhook fails to convert as it is stored.
    ///
    /// # Errors
    /// As for [`Store::watch`]. The webhook's status is the source of an [`Error::Undecodable`] in the stream.
    #[fairlead_task::compiled_once]
    pub async fn watch_converted(
        &self,
        place: &Place,
        mut options: WatchOptions,
        is_optional: bool,
    ) -> Result<Box<dyn Watch>, Status> {
        if self.model().converter().is_none() {
            return self.watch(place, options).await;
        }
        let predicate = std::mem::replace(&mut options.predicate, Arc::new(Everything));
        let life = options.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        Ok(Box::new(Converting {
            patience: life.map_or(PATIENCE, |life| PATIENCE.min(life / 2)),
            is_initial: options.initial_events || !matches!(options.from, WatchFrom::After(_)),
            stall: Stall::default(),
            not_before: None,
            watch: self.watch(place, options).await?,
            store: Store(self.0.clone()),
            kind: place.kind.clone(),
            is_optional: is_optional && predicate.is_everything(),
            predicate,
            received: Vec::new(),
            ready: VecDeque::new(),
            end: None,
        }))
    }

    /// Converts later changes to the place's version as they happen, so that its next list does not depend on the webhook.
    #[fairlead_task::compiled_once]
    pub async fn keep_converted(&self, place: &Place) {
        let is_needed = self.model().converter().is_some() && place.kind != self.0.kind;
        let Some(followed) = self.0.followed.as_ref().filter(|it| is_needed && !it.lock().contains(&place.kind)) else {
            return;
        };
        let Ok(now) = self.revision(place).await else { return };
        let options = WatchOptions::new(self.0.collection.everything(), WatchFrom::After(now));
        let Ok(mut watch) = self.watch_converted(place, options, true).await else { return };
        let (followed, kind) = (followed.clone(), place.kind.clone());
        if followed.lock().insert(kind.clone()) {
            fairlead_task::spawn(async move {
                while watch.next().await.is_ok() {}
                followed.lock().remove(&kind);
            });
        }
    }
}

/// An event as it is stored, with the states that decide what the client sees of it.
struct Received {
    event: Event,
    before: Option<Arc<Object>>,
    after: Option<Arc<Object>>,
}

impl Received {
    fn states(&self) -> impl Iterator<Item = &Arc<Object>> {
        self.before.iter().chain(&self.after)
    }
}

struct Converting {
    watch: Box<dyn Watch>,
    store: Store,
    kind: GroupVersionKind,
    predicate: Arc<dyn Predicate>,
    is_optional: bool,
    patience: Duration,
    /// Whether it still sends the state that takes the place of a list. That fails at once, as a list does.
    is_initial: bool,
    /// Runs while the received events are being converted.
    stall: Stall,
    not_before: Option<Instant>,
    received: Vec<Received>,
    ready: VecDeque<Event>,
    /// What follows the received events.
    end: Option<Error>,
}

impl Converting {
    /// Waits for an event, and takes those behind it that are at hand.
    async fn receive(&mut self) {
        let (mut next, mut bytes) = (self.watch.next_with_previous().now_or_never(), 0);
        if next.is_none() {
            // The initial state is always at hand.
            self.is_initial = false;
            next = Some(self.watch.next_with_previous().await);
        }
        while let Some(result) = next {
            let Ok((event, previous)) = result.map_err(|error| self.end = Some(error)) else { return };
            let (before, after) = match &event {
                Event::Added(object) => (None, Some(Arc::clone(object))),
                Event::Modified(object) => {
                    (previous.filter(|_| !self.predicate.is_everything()), Some(Arc::clone(object)))
                }
                Event::Deleted(object) => (previous.or_else(|| Some(Arc::clone(object))), None),
                Event::Bookmark { .. } => (None, None),
            };
            let received = Received { event, before, after };
            bytes += received.states().map(|object| object.bytes()).sum::<usize>();
            self.received.push(received);
            next = if bytes < CALL_BYTES_MAX { self.watch.next_with_previous().now_or_never() } else { None };
        }
    }

    async fn convert(&mut self) -> Result<(), Status> {
        let stored: Vec<_> = self.received.iter().flat_map(Received::states).cloned().collect();
        let mut converted = self.store.in_version(&stored, &self.kind, self.is_optional).await?.into_iter();
        for Received { event, before, after } in std::mem::take(&mut self.received) {
            let [before, after] = [before, after].map(|state| {
                state.and_then(|_| converted.next()).filter(|object| self.predicate.matches(&object.attributes))
            });
            let was_selected =
                before.is_some() || (self.predicate.is_everything() && matches!(event, Event::Modified(_)));
            self.ready.extend(match (before, after) {
                (_, Some(after)) if was_selected => Some(Event::Modified(after)),
                (_, Some(after)) => Some(Event::Added(after)),
                (Some(before), None) => Some(Event::Deleted(departed(&before, event.revision())?)),
                (None, None) => matches!(event, Event::Bookmark { .. }).then_some(event),
            });
        }
        Ok(())
    }
}

fn departed(object: &Object, revision: Revision) -> Result<Arc<Object>, Status> {
    views::versions(object).departed.get_or_init(|| codec::at_revision(object, revision)).clone()
}

#[async_trait]
impl Watch for Converting {
    async fn next(&mut self) -> Result<Event, Error> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                self.is_initial &= !matches!(event, Event::Bookmark { initial_events_end: true, .. });
                return Ok(event);
            }
            let Some(revision) = self.received.first().map(|first| first.event.revision()) else {
                match &self.end {
                    Some(error) => return Err(error.clone()),
                    None => self.receive().await,
                }
                continue;
            };
            if let Some(at) = self.not_before {
                sleep_until(at).await;
            }
            self.stall.begin();
            match self.convert().await {
                Ok(()) => {
                    self.stall.end();
                    self.not_before = None;
                }
                // Without received events the failure came after the webhook's call, and events would be lost.
                Err(_) if !self.is_initial && !self.received.is_empty() && self.stall.duration() < self.patience => {
                    self.not_before = Some(Instant::now() + (self.stall.duration() / 4).clamp(PAUSE_MIN, PAUSE_MAX));
                }
                Err(status) => {
                    let key = Key::new(Arc::clone(self.store.0.collection.prefix()));
                    return Err(Error::Undecodable(Arc::new(Undecodable { key, revision, source: status.into() })));
                }
            }
        }
    }
}
