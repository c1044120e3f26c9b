//! Reads of custom resources that a webhook converts. Selectors see each object in the version that the client asked for.
//!
//! For lists and watches, an object is converted once for each revision and version. The result is reused for [`REUSED_FOR`], and
//! concurrent readers share one call, which runs in a task of its own so that none of them can stall or cancel it.

mod list;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use fairlead_api::gvk::{GroupResource, GroupVersion, GroupVersionKind};
use fairlead_api::status::Status;
use fairlead_apiserver_base::recover;
use tokio::sync::SetOnce;
use tokio::time::{Instant, sleep_until};

pub(super) use watch::Followed;

use super::store::Store;
use super::{conversions, views};
use crate::storage::{Memo, Object};

/// Bytes of the objects of one call, unless a single one is larger.
const CALL_BYTES_MAX: usize = 1 << 20;
/// Objects of a first call. Later ones have as many as the webhook has converted in a quarter of [`STALL`].
const FIRST_CALL_OBJECTS: usize = 8;
/// A call that has taken this long may hang. A later reader's task takes over, and readers that can do without it stop waiting.
const STALL: Duration = Duration::from_secs(2);
/// A webhook that returned wrong results may have been repaired by then.
const REUSED_FOR: Duration = Duration::from_secs(300);

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A task that converts objects, in one call after another.
#[derive(Debug)]
struct Task {
    /// When its current call began.
    called: Mutex<Instant>,
    /// `Ok` if each of its objects is converted, or has been taken over.
    end: SetOnce<Result<(), Status>>,
}

impl Task {
    fn stalls_at(&self) -> Instant {
        *lock(&self.called) + STALL
    }

    fn is_stalled(&self) -> bool {
        Instant::now() >= self.stalls_at()
    }

    async fn stalled(&self) {
        while !self.is_stalled() {
            sleep_until(self.stalls_at()).await;
        }
    }
}

/// The conversion of one object to one version.
#[derive(Debug)]
struct Conversion {
    /// From whichever call succeeds first, however late.
    converted: SetOnce<Arc<Object>>,
    first_claimed: Instant,
    /// The task that has claimed it last.
    task: Mutex<Arc<Task>>,
}

type Slot = Arc<Conversion>;

impl Conversion {
    fn is_left_to(&self, task: &Arc<Task>) -> bool {
        !self.converted.initialized() && Arc::ptr_eq(&lock(&self.task), task)
    }
}

/// The other versions of one object.
#[derive(Debug, Default)]
pub(super) struct Versions {
    slots: Mutex<Vec<(GroupVersion, Slot)>>,
    /// The object at the revision of the change that replaced it.
    departed: OnceLock<Result<Arc<Object>, Status>>,
}

impl Versions {
    /// The slot of a version, and whether `own` has hereby got to fill it: it is new, or its task has failed or stalled.
    fn claim(&self, version: &GroupVersion, own: &Arc<Task>) -> (Slot, bool) {
        let mut slots = lock(&self.slots);
        slots.retain(|(_, slot)| !slot.converted.initialized() || slot.first_claimed.elapsed() < REUSED_FOR);
        if let Some((_, slot)) = slots.iter().find(|(of, _)| of == version) {
            let mut task = lock(&slot.task);
            let takes_over = !slot.converted.initialized() && (task.end.initialized() || task.is_stalled());
            if takes_over {
                *task = Arc::clone(own);
            }
            return (Arc::clone(slot), takes_over);
        }
        let task = Mutex::new(Arc::clone(own));
        let slot = Arc::new(Conversion { converted: SetOnce::new(), first_claimed: Instant::now(), task });
        slots.push((version.clone(), Arc::clone(&slot)));
        (slot, true)
    }
}

impl Store {
    /// These objects as `kind`, where a webhook converts them; otherwise as they are. With `is_optional`, they also stay as they
    /// are if the webhook fails or stalls.
    ///
    /// # Errors
    /// Those of the webhook.
    #[fairlead_task::compiled_once]
    pub async fn in_version(
        &self,
        objects: &[Arc<Object>],
        kind: &GroupVersionKind,
        is_optional: bool,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let (mut objects, mut may_repeat) = (objects.to_vec(), true);
        'attempt: loop {
            let own = Arc::new(Task { called: Mutex::new(Instant::now()), end: SetOnce::new() });
            for (position, slot, task) in self.start_conversions(&objects, kind, &own) {
                let end = tokio::select! {
                    biased;
                    converted = slot.converted.wait() => {
                        objects[position] = Arc::clone(converted);
                        continue;
                    }
                    end = task.end.wait() => end,
                    () = task.stalled(), if is_optional => continue,
                };
                match end {
                    // Another task has taken over.
                    Ok(()) => continue 'attempt,
                    // Another reader's call may have been rejected for an object that is not ours.
                    Err(_) if may_repeat && !Arc::ptr_eq(&task, &own) && !task.is_stalled() => {
                        may_repeat = false;
                        continue 'attempt;
                    }
                    Err(_) if is_optional => {}
                    Err(status) => return Err(status.clone()),
                }
            }
            return Ok(objects);
        }
    }

    /// The same object without the conversions that readers have made of it, so that the webhook is called again. A client may
    /// write back what it gets, and must not get what an earlier, faulty webhook made of it.
    pub fn unconverted(&self, object: Arc<Object>, kind: &GroupVersionKind) -> Arc<Object> {
        if self.model().converter().is_none() || self.holds(&object, kind) {
            return object;
        }
        let (key, encoded, attributes) = (object.key.clone(), object.encoded.clone(), object.attributes.clone());
        Arc::new(Object { key, encoded, attributes, memo: Memo::default(), ..*object })
    }

    /// For each object that is in another version: its position, its conversion, and the task that makes that.
    fn start_conversions(
        &self,
        objects: &[Arc<Object>],
        kind: &GroupVersionKind,
        own: &Arc<Task>,
    ) -> Vec<(usize, Slot, Arc<Task>)> {
        let (version, mut awaited, mut claimed) = (kind.group_version(), Vec::new(), Vec::new());
        let is_due = |object: &Object| self.model().converter().is_some() && !self.holds(object, kind);
        for (position, object) in objects.iter().enumerate().filter(|(_, object)| is_due(object)) {
            let (slot, is_claimed) = views::versions(object).claim(&version, own);
            if is_claimed {
                claimed.push((Arc::clone(object), Arc::clone(&slot)));
            }
            let task = Arc::clone(&lock(&slot.task));
            awaited.push((position, slot, task));
        }
        if !claimed.is_empty() {
            fairlead_task::spawn(Store(self.0.clone()).fill(Arc::clone(own), claimed, version));
        }
        awaited
    }

    async fn fill(self, task: Arc<Task>, claimed: Vec<(Arc<Object>, Slot)>, version: GroupVersion) {
        let end = recover::catching(self.call_webhook(&task, claimed, &version)).await;
        task.end.set(end.unwrap_or_else(|| Err(Status::internal("the conversion panicked")))).ok();
    }

    async fn call_webhook(
        &self,
        task: &Arc<Task>,
        mut rest: Vec<(Arc<Object>, Slot)>,
        version: &GroupVersion,
    ) -> Result<(), Status> {
        let mut objects_max = FIRST_CALL_OBJECTS;
        let resource = GroupResource { group: self.0.kind.group.clone(), resource: self.0.kind.kind.clone() };
        while let Some(converter) = self.model().converter().filter(|_| !rest.is_empty()) {
            let mut bytes = 0;
            let fitting = rest.iter().take(objects_max).take_while(|(object, _)| {
                bytes += object.encoded.len();
                bytes <= CALL_BYTES_MAX
            });
            let call = &rest[..fitting.count().max(1)];
            let (share, stored) = (self.0.conversions.share(), call.iter().map(|(object, _)| &object.encoded[..]));
            // A client would repeat its request after a 429, although it may be a write that has succeeded.
            share.cover(&resource, stored).await.map_err(|refusal| Status::internal(&refusal.message))?;
            let started = Instant::now();
            *lock(&task.called) = started;
            let decoded = call.iter().map(|(object, _)| self.decoded_once(object).map(Arc::unwrap_or_clone));
            let decoded: Vec<_> = decoded.collect::<Result<_, _>>()?;
            let converted = converter.convert(&decoded, version).await?;
            if converted.len() != call.len() {
                return Err(Status::internal("the conversion did not return every object"));
            }
            let in_time = call.len() as u128 * (STALL / 4).as_micros() / started.elapsed().as_micros().max(1);
            objects_max = usize::try_from(in_time).unwrap_or(usize::MAX).max(FIRST_CALL_OBJECTS);
            for ((object, slot), (converted, original)) in call.iter().zip(converted.iter().zip(&decoded)) {
                slot.converted.set(self.0.codec.converted(object, &conversions::restored(converted, original))).ok();
            }
            rest.retain(|(_, slot)| slot.is_left_to(task));
        }
        Ok(())
    }
}
