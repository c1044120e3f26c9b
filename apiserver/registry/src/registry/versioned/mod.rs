//! Reads of custom resources that a webhook converts. Selectors see each object in the version that the client asked for.
//!
//! An object is converted once for each revision and version. The result stays with the object for as long as that is cached, and
//! concurrent readers share one call, which runs in a task of its own so that none of them can stall or cancel it.

mod list;
mod watch;

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::status::Status;
use fairlead_apiserver_base::recover;
use tokio::sync::SetOnce;

pub(super) use watch::Followed;

use super::store::Store;
use super::{conversions, views};
use crate::storage::Object;

/// Bytes of the objects of one call, unless a single one is larger.
const CALL_BYTES_MAX: usize = 1 << 20;

type Slot = Arc<SetOnce<Result<Arc<Object>, Status>>>;

/// The other versions of one object.
#[derive(Debug, Default)]
pub(super) struct Versions {
    slots: Mutex<Vec<(GroupVersion, Slot)>>,
    /// The object at the revision of the change that replaced it.
    departed: OnceLock<Result<Arc<Object>, Status>>,
}

impl Versions {
    /// The slot of a version, and whether the caller has to fill it. A failure is not kept for later readers.
    fn claim(&self, version: &GroupVersion) -> (Slot, bool) {
        let mut slots = self.slots.lock().unwrap_or_else(PoisonError::into_inner);
        slots.retain(|(_, slot)| !matches!(slot.get(), Some(Err(_))));
        if let Some((_, slot)) = slots.iter().find(|(of, _)| of == version) {
            return (Arc::clone(slot), false);
        }
        let slot = Slot::default();
        slots.push((version.clone(), Arc::clone(&slot)));
        (slot, true)
    }
}

impl Store {
    /// These objects as `kind`, where a webhook converts them; otherwise as they are.
    ///
    /// # Errors
    /// Those of the webhook.
    #[doc(hidden)]
    #[fairlead_task::compiled_once]
    pub async fn in_version(
        &self,
        objects: &[Arc<Object>],
        kind: &GroupVersionKind,
    ) -> Result<Vec<Arc<Object>>, Status> {
        let mut objects = objects.to_vec();
        if self.model().converter().is_none() {
            return Ok(objects);
        }
        match self.replace_with_converted(&mut objects, kind).await {
            // Another reader's call may have failed for an object that is not ours.
            Err((_, false)) => self.replace_with_converted(&mut objects, kind).await,
            result => result,
        }
        .map(|()| objects)
        .map_err(|(status, _)| status)
    }

    /// An error tells whether the call was this reader's own.
    async fn replace_with_converted(
        &self,
        objects: &mut [Arc<Object>],
        kind: &GroupVersionKind,
    ) -> Result<(), (Status, bool)> {
        let (version, mut awaited, mut claimed) = (kind.group_version(), Vec::new(), Vec::new());
        for object in objects.iter_mut().filter(|object| !self.holds(object, kind)) {
            let (slot, is_own) = views::versions(object).claim(&version);
            if is_own {
                claimed.push((Arc::clone(object), Arc::clone(&slot)));
            }
            awaited.push((object, slot, is_own));
        }
        if !claimed.is_empty() {
            fairlead_task::spawn(Store(self.0.clone()).fill(claimed, version));
        }
        for (object, slot, is_own) in awaited {
            *object = slot.wait().await.clone().map_err(|status| (status, is_own))?;
        }
        Ok(())
    }

    async fn fill(self, claimed: Vec<(Arc<Object>, Slot)>, version: GroupVersion) {
        let failure = match recover::catching(self.call_webhook(&claimed, &version)).await {
            Some(Err(status)) => status,
            _ => Status::internal("the conversion did not return this object"),
        };
        for (_, slot) in claimed.iter().filter(|(_, slot)| !slot.initialized()) {
            slot.set(Err(failure.clone())).ok();
        }
    }

    async fn call_webhook(&self, mut rest: &[(Arc<Object>, Slot)], version: &GroupVersion) -> Result<(), Status> {
        while let Some(converter) = self.model().converter().filter(|_| !rest.is_empty()) {
            let mut bytes = 0;
            let fitting = rest.iter().take_while(|(object, _)| {
                bytes += object.encoded.len();
                bytes <= CALL_BYTES_MAX
            });
            let call;
            (call, rest) = rest.split_at(fitting.count().max(1));
            let decoded = call.iter().map(|(object, _)| self.decoded_once(object).map(Arc::unwrap_or_clone));
            let decoded: Vec<_> = decoded.collect::<Result<_, _>>()?;
            let converted = converter.convert(&decoded, version).await?;
            for ((object, slot), (converted, original)) in call.iter().zip(converted.iter().zip(&decoded)) {
                slot.set(Ok(self.0.codec.converted(object, &conversions::restored(converted, original)))).ok();
            }
        }
        Ok(())
    }
}
