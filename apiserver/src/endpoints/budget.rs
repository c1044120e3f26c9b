//! Bounds the memory that the bodies of all requests take once they are decoded.
//!
//! Two bytes of a body can become a list item with defaults of 400 bytes. So before a body is decoded, its request waits for a
//! share of a budget, for as many values as the body could hold, and then keeps only what its object turns out to have. A share
//! is held while a webhook decides. One resource can therefore take only half of the budget, and its requests queue among themselves.
//! Does not: refuse a body for its size. One that could hold more than that half runs alone in its resource.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A request with no more values needs no share. Flow control bounds the sum of those.
const FREE_VALUES_MAX: usize = 2 << 10;
const RESOURCE_VALUES_MAX: usize = 1 << 20;
/// How long a request waits for its share before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// One apiserver's budget, in values.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    total: Arc<Semaphore>,
    /// The resources whose requests hold a share or wait for one.
    by_resource: Arc<Mutex<HashMap<String, Weak<Semaphore>>>>,
}

/// One request's share, which it returns when it ends.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Budget,
    /// Of its resource's half, and of the total.
    held: Mutex<Option<[OwnedSemaphorePermit; 2]>>,
}

impl Budget {
    pub(crate) fn new() -> Budget {
        Budget { total: Arc::new(Semaphore::new(2 * RESOURCE_VALUES_MAX)), by_resource: Arc::default() }
    }

    /// An empty share.
    pub(crate) fn share(&self) -> Share {
        Share { budget: self.clone(), held: Mutex::default() }
    }

    fn of_resource(&self, resource: String) -> Arc<Semaphore> {
        let mut by_resource = self.by_resource.lock().unwrap_or_else(PoisonError::into_inner);
        by_resource.retain(|_, half| half.strong_count() > 0);
        let known = by_resource.entry(resource).or_default();
        let half = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(RESOURCE_VALUES_MAX)));
        *known = Arc::downgrade(&half);
        half
    }
}

impl Share {
    fn held(&self) -> MutexGuard<'_, Option<[OwnedSemaphorePermit; 2]>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `body` may be decoded.
    ///
    /// # Errors
    /// 429, if others keep the budget for too long.
    pub(super) async fn reserve(
        &self,
        group: &str,
        resource: &str,
        body: &[u8],
        content_type: &str,
    ) -> Result<(), Status> {
        let values = values_max(body, content_type);
        if values <= FREE_VALUES_MAX {
            return Ok(());
        }
        let values = u32::try_from(values.min(RESOURCE_VALUES_MAX)).expect("the budget is less than 2^32");
        let acquire = move |semaphore: Arc<Semaphore>| {
            semaphore.acquire_many_owned(values).map(|it| it.expect("it is never closed"))
        };
        let half = self.budget.of_resource(format!("{group}/{resource}"));
        let total = Arc::clone(&self.budget.total);
        let mut permits = std::pin::pin!(async move { [acquire(half).await, acquire(total).await] });
        let permits = if let Some(permits) = (&mut permits).now_or_never() {
            permits
        } else {
            fairlead_apiserver_base::pacing::release();
            let refusal =
                |_| Status::too_many_requests("too many large requests are in progress, please try again later", 1);
            tokio::time::timeout(WAIT_MAX, permits).await.map_err(refusal)?
        };
        *self.held() = Some(permits);
        Ok(())
    }

    /// Returns what the decoded object does not need.
    pub(super) fn settle(&self, object: &Object) {
        let mut held = self.held();
        let Some(permits) = held.as_mut() else { return };
        match values_in(&object.fields) {
            ..=FREE_VALUES_MAX => *held = None,
            values => {
                for permit in permits {
                    drop(permit.split(permit.num_permits().saturating_sub(values)));
                }
            }
        }
    }
}

/// A value takes at least two bytes in every encoding, and in JSON it follows a comma or an opening bracket. A body that copies
/// parts of itself or of the stored object can have any number.
fn values_max(body: &[u8], content_type: &str) -> usize {
    let content_type = content_type.split(';').next().unwrap_or_default();
    let is_yaml = content_type.contains("yaml");
    let is_json =
        content_type.contains("json") || is_yaml && serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok();
    if content_type.contains("json-patch") && may_copy(body)
        || is_yaml && !is_json && body.contains(&b'&') && body.contains(&b'*')
    {
        RESOURCE_VALUES_MAX
    } else if is_json {
        body.iter().filter(|byte| b",[{".contains(byte)).count()
    } else {
        body.len() / 2
    }
}

fn may_copy(json_patch: &[u8]) -> bool {
    #[derive(serde::Deserialize)]
    struct Operation<'a> {
        op: &'a str,
    }
    !serde_json::from_slice::<Vec<Operation<'_>>>(json_patch).is_ok_and(|all| all.iter().all(|each| each.op != "copy"))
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
    use super::*;

    #[test]
    fn only_a_body_that_can_copy_holds_more_values_than_its_length_allows() {
        for (content_type, body, may_copy) in [
            ("application/yaml", "a: &a [1]\nb: *a", true),
            ("application/yaml; not=json", "a: &a [1]\nb: *a", true),
            ("application/apply-patch+yaml", "{a: &a [1], b: *a}", true),
            ("application/apply-patch+yaml", r#"{"a":"b && c *"}"#, false),
            ("application/json-patch+json", r#"[{"op":"copy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"\u0063opy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"add","value":"copy"}]"#, false),
            ("application/json", r#"{"copy":"&*"}"#, false),
        ] {
            assert_eq!(values_max(body.as_bytes(), content_type) > body.len(), may_copy, "{body}");
        }
    }
}
