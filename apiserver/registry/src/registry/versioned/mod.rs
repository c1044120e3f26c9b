//! Reads of custom resources that a webhook converts. Selectors see each object in the version that the client asked for.
//!
//! An object is converted once for each revision and version. The result stays with the object for as long as that is cached, and
//! concurrent readers share one call, which runs in a task of its own so that none of them can stall or cancel it.

mod list;
mod watch;

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::status::Status;
use fairlead_apiserver_base::recover;
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout_at};

pub(super) use watch::Followed;

use super::store::Store;
use super::{conversions, views};
use crate::storage::Object;

/// Bytes of the objects of one call, unless a single one is larger.
const CALL_BYTES_MAX: usize = 1 << 20;
/// Objects of a first call. Later ones have as many as the webhook has converted in a quarter of [`STALL`].
const FIRST_CALL_OBJECTS: usize = 8;
/// A call that has taken this long may hang. Later readers make another, and those that can do without it stop waiting.
const STALL: Duration = Duration::from_secs(2);

/// When a task began its current call.
type Called = Arc<Mutex<Instant>>;

/// The conversion of one object to one version.
#[derive(Debug)]
struct Conversion {
    result: SetOnce<Result<Arc<Object>, Status>>,
    called: Called,
}

type Slot = Arc<Conversion>;

impl Conversion {
    fn stalls_at(&self) -> Instant {
        *self.called.lock().unwrap_or_else(PoisonError::into_inner) + STALL
    }

    fn is_worth_sharing(&self) -> bool {
        self.result.get().map_or_else(|| Instant::now() < self.stalls_at(), Result::is_ok)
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
    /// The slot of a version, and whether the caller has to fill it. A failure is not kept for later readers.
    fn claim(&self, version: &GroupVersion, called: &Called) -> (Slot, bool) {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|(of, slot)| of != version || slot.is_worth_sharing());
        if let Some((_, slot)) = slots.iter().find(|(of, _)| of == version) {
            return (Arc::clone(slot), false);
        }
        let slot = Arc::new(Conversion { result: SetOnce::new(), called: Arc::clone(called) });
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
    #[doc(hidden)]
    #[fairlead_task::compiled_once]
    pub async fn in_version(
        &self,
        objects: &[Arc<Object>],
        kind: &GroupVersionKind,
        is_optional: bool,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let (mut objects, mut may_repeat) = (objects.to_vec(), true);
        'attempt: loop {
            for (position, slot, is_own) in self.start_conversions(&objects, kind) {
                while is_optional && !slot.result.initialized() && slot.is_worth_sharing() {
                    timeout_at(slot.stalls_at(), slot.result.wait()).await.ok();
                }
                match if is_optional { slot.result.get() } else { Some(slot.result.wait().await) } {
                    Some(Ok(converted)) => objects[position] = Arc::clone(converted),
                    // Another reader's call may have been rejected for an object that is not ours.
                    Some(Err(_)) if may_repeat && !is_own && Instant::now() < slot.stalls_at() => {
                        may_repeat = false;
                        continue 'attempt;
                    }
                    Some(Err(status)) if !is_optional => return Err(status.clone()),
                    _ => {}
                }
            }
            return Ok(objects);
        }
    }

    /// For each object that is in another version: its position, its conversion, and whether this call has started that.
    fn start_conversions(&self, objects: &[Arc<Object>], kind: &GroupVersionKind) -> Vec<(usize, Slot, bool)> {
        let (version, called) = (kind.group_version(), Called::new(Mutex::new(Instant::now())));
        let (mut awaited, mut claimed) = (Vec::new(), Vec::new());
        let is_due = |object: &Object| self.model().converter().is_some() && !self.holds(object, kind);
        for (position, object) in objects.iter().enumerate().filter(|(_, object)| is_due(object)) {
            let (slot, is_own) = views::versions(object).claim(&version, &called);
            if is_own {
                claimed.push((Arc::clone(object), Arc::clone(&slot)));
            }
            awaited.push((position, slot, is_own));
        }
        if !claimed.is_empty() {
            fairlead_task::spawn(Store(self.0.clone()).fill(claimed, version));
        }
        awaited
    }

    async fn fill(self, claimed: Vec<(Arc<Object>, Slot)>, version: GroupVersion) {
        let failure = match recover::catching(self.call_webhook(&claimed, &version)).await {
            Some(Err(status)) => status,
            _ => Status::internal("the conversion did not return this object"),
        };
        for (_, slot) in claimed.iter().filter(|(_, slot)| !slot.result.initialized()) {
            slot.result.set(Err(failure.clone())).ok();
        }
    }

    async fn call_webhook(&self, mut rest: &[(Arc<Object>, Slot)], version: &GroupVersion) -> Result<(), Status> {
        let mut objects_max = FIRST_CALL_OBJECTS;
        while let Some(converter) = self.model().converter().filter(|_| !rest.is_empty()) {
            let mut bytes = 0;
            let fitting = rest.iter().take(objects_max).take_while(|(object, _)| {
                bytes += object.encoded.len();
                bytes <= CALL_BYTES_MAX
            });
            let call;
            (call, rest) = rest.split_at(fitting.count().max(1));
            let started = Instant::now();
            *call[0].1.called.lock().unwrap_or_else(PoisonError::into_inner) = started;
            let decoded = call.iter().map(|(object, _)| self.decoded_once(object).map(Arc::unwrap_or_clone));
            let decoded: Vec<_> = decoded.collect::<Result<_, _>>()?;
            let converted = converter.convert(&decoded, version).await?;
            let in_time = call.len() as u128 * (STALL / 4).as_micros() / started.elapsed().as_micros().max(1);
            objects_max = usize::try_from(in_time).unwrap_or(usize::MAX).max(FIRST_CALL_OBJECTS);
            for ((object, slot), (converted, original)) in call.iter().zip(converted.iter().zip(&decoded)) {
                slot.result.set(Ok(self.0.codec.converted(object, &conversions::restored(converted, original)))).ok();
            }
        }
        Ok(())
    }
}
