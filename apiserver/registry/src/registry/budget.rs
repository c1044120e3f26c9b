//! Bounds the memory that all requests take for decoded objects: their bodies, and the stored objects that they work on.
//!
//! Two bytes of a body can become a list item with defaults of 400 bytes. So before a body is decoded, its request waits for a
//! share of a budget, for as many values as the body could hold, and then keeps only what its object turns out to have. If the
//! stored object has more values, the share grows to that number. A share is held while a webhook decides. One resource can
//! therefore take only half of the budget, and its requests queue among themselves.
//! Does not: refuse a body for its size. One that could hold more than that half runs alone in its resource.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A request with no more values needs no share. Flow control bounds the sum of those.
const FREE_VALUES_MAX: usize = 2 << 10;
const RESOURCE_VALUES_MAX: usize = 1 << 20;
/// How long a request waits for its share before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// A budget, in values. Clones share it.
#[derive(Clone, Debug)]
pub struct Budget {
    total: Arc<Semaphore>,
    /// The resources whose requests hold a share or wait for one.
    by_resource: Arc<Mutex<HashMap<GroupResource, Weak<Semaphore>>>>,
}

/// One request's share, which it returns when it ends.
#[derive(Debug)]
pub struct Share {
    budget: Budget,
    /// Of its resource's half, and of the total.
    held: Mutex<Option<[OwnedSemaphorePermit; 2]>>,
    /// The values of the stored objects that it covers.
    stored: AtomicUsize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { total: Arc::new(Semaphore::new(2 * RESOURCE_VALUES_MAX)), by_resource: Arc::default() }
    }
}

impl Budget {
    /// An empty share.
    pub fn share(&self) -> Share {
        Share { budget: self.clone(), held: Mutex::default(), stored: AtomicUsize::new(0) }
    }

    fn of_resource(&self, resource: &GroupResource) -> Arc<Semaphore> {
        let mut by_resource = self.by_resource.lock().unwrap_or_else(PoisonError::into_inner);
        by_resource.retain(|_, half| half.strong_count() > 0);
        let known = by_resource.entry(resource.clone()).or_default();
        let half = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(RESOURCE_VALUES_MAX)));
        *known = Arc::downgrade(&half);
        half
    }
}

impl Share {
    fn held(&self) -> MutexGuard<'_, Option<[OwnedSemaphorePermit; 2]>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until so many values may be decoded.
    ///
    /// # Errors
    /// 429, if others keep the budget for too long.
    pub async fn reserve(&self, resource: &GroupResource, values: usize) -> Result<(), Status> {
        if values <= FREE_VALUES_MAX {
            return Ok(());
        }
        let values = u32::try_from(values.min(RESOURCE_VALUES_MAX)).expect("the budget is less than 2^32");
        if let Some(permits) = self.held().as_mut() {
            return grow(permits, values);
        }
        let acquire = move |semaphore: Arc<Semaphore>| {
            semaphore.acquire_many_owned(values).map(|it| it.expect("it is never closed"))
        };
        let half = self.budget.of_resource(resource);
        let total = Arc::clone(&self.budget.total);
        let mut permits = std::pin::pin!(async move { [acquire(half).await, acquire(total).await] });
        let permits = if let Some(permits) = (&mut permits).now_or_never() {
            permits
        } else {
            fairlead_apiserver_base::pacing::release();
            tokio::time::timeout(WAIT_MAX, permits).await.map_err(|_| refusal())?
        };
        *self.held() = Some(permits);
        Ok(())
    }

    /// Waits until stored objects with this JSON may be decoded.
    ///
    /// # Errors
    /// As [`Share::reserve`].
    pub fn cover<'s>(
        &self,
        resource: &GroupResource,
        stored: impl IntoIterator<Item = &'s [u8]>,
    ) -> impl Future<Output = Result<(), Status>> {
        let values = stored.into_iter().map(values_in_json).sum();
        self.stored.store(values, Ordering::Relaxed);
        self.reserve(resource, values)
    }

    /// Returns what neither the decoded object nor the stored one needs.
    pub fn settle(&self, object: &Object) {
        let mut held = self.held();
        let Some(permits) = held.as_mut() else { return };
        match values_in(&object.fields).max(self.stored.load(Ordering::Relaxed)) {
            ..=FREE_VALUES_MAX => *held = None,
            values => {
                for permit in permits {
                    drop(permit.split(permit.num_permits().saturating_sub(values)));
                }
            }
        }
    }
}

fn refusal() -> Status {
    Status::too_many_requests("too many large requests are in progress, please try again later", 1)
}

/// Requests that hold a share must not wait for each other's. Half of what is needed is enough, because an update's body usually
/// has slightly fewer values than the stored object, and nothing is free while others queue.
fn grow(permits: &mut [OwnedSemaphorePermit; 2], values: u32) -> Result<(), Status> {
    let held = u32::try_from(permits[0].num_permits()).expect("the budget is less than 2^32");
    match permits.each_ref().map(|it| Arc::clone(it.semaphore()).try_acquire_many_owned(values.saturating_sub(held))) {
        [Ok(of_resource), Ok(of_total)] => {
            permits[0].merge(of_resource);
            permits[1].merge(of_total);
            Ok(())
        }
        _ if 2 * held >= values => Ok(()),
        _ => Err(refusal()),
    }
}

/// The values in an object's JSON: each follows a comma or an opening bracket. 0 if they are too few to need a share.
fn values_in_json(json: &[u8]) -> usize {
    // This count includes strings, but is much faster, and enough for nearly all objects.
    if json.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count() <= FREE_VALUES_MAX {
        return 0;
    }
    let (mut values, mut is_string, mut bytes) = (0, false, json.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => drop(bytes.next()),
            b'"' => is_string = !is_string,
            b',' | b'[' | b'{' if !is_string => values += 1,
            _ => {}
        }
    }
    values
}

fn values_in(map: &Map) -> usize {
    fn values(value: &Value) -> usize {
        1 + match value {
            Value::Map(map) => values_in(map),
            Value::List(items) => items.iter().map(values).sum(),
            _ => 0,
        }
    }
    map.iter().map(|(_, value)| values(value)).sum()
}

#[cfg(test)]
mod tests {
    use fairlead_api::gvk::GroupVersionKind;

    use super::*;

    const FOOS: GroupResource = GroupResource::of("a.b", "foos");

    fn list(items: usize) -> Vec<u8> {
        format!("[{}0]", "0,".repeat(items - 1)).into_bytes()
    }

    #[test]
    fn text_holds_no_values() {
        let text = format!(r#"["\"{}\\",0,[0]]"#, ",[{".repeat(FREE_VALUES_MAX));
        assert_eq!([text.as_bytes(), &list(5_000)].map(values_in_json), [4, 5_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stored_object_keeps_its_share_although_a_patch_empties_it() {
        let (budget, large) = (Budget::default(), list(RESOURCE_VALUES_MAX / 2 + 1));
        let first = budget.share();
        first.cover(&FOOS, [&large[..]]).await.unwrap();
        first.settle(&Object { kind: GroupVersionKind::of("a.b", "v1", "Foo"), fields: Map::new() });
        assert_eq!(budget.share().cover(&FOOS, [&large[..]]).await.unwrap_err().code, 429);
        budget.share().cover(&FOOS, [&list(FREE_VALUES_MAX)[..]]).await.unwrap();
        budget.share().cover(&GroupResource::of("a.b", "bars"), [&large[..]]).await.unwrap();
        drop(first);
        budget.share().cover(&FOOS, [&large[..]]).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_has_a_share_does_not_wait_for_more() {
        let (budget, started) = (Budget::default(), tokio::time::Instant::now());
        let (small, large) = (budget.share(), budget.share());
        small.reserve(&FOOS, 5_000).await.unwrap();
        small.cover(&FOOS, [&list(20_000)[..]]).await.unwrap();
        large.reserve(&FOOS, RESOURCE_VALUES_MAX - 20_000).await.unwrap();
        small.cover(&FOOS, [&list(40_000)[..]]).await.unwrap();
        assert_eq!(small.cover(&FOOS, [&list(40_001)[..]]).await.unwrap_err().code, 429);
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
