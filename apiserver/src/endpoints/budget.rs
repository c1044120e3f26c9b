//! Bounds the memory that the bodies of all requests take once they are decoded.
//!
//! Two bytes of a body can become a list item with defaults of 400 bytes. So before a body is decoded, its request waits for a
//! share of a budget, for as many values as the body could hold. It keeps only what its object turns out to have, so that a large
//! Secret delays nobody while it waits for a webhook or the store. Small bodies have a budget of their own, and never wait for large ones.
//! Does not: refuse a body for its size. One that could hold more than the whole budget runs alone.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A request with no more values needs no share. Flow control bounds the sum of those.
const FREE_VALUES_MAX: usize = 2 << 10;
/// A body that cannot hold more values is small.
const SMALL_VALUES_MAX: usize = 64 << 10;
const SMALL_BUDGET_VALUES: usize = 256 << 10;
const LARGE_BUDGET_VALUES: usize = 1 << 20;
/// How long a request waits for its share before it gets 429.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// One apiserver's budget, in values.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    small: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

/// One request's share, which it returns when it ends.
#[derive(Debug)]
pub(crate) struct Share {
    budget: Budget,
    held: Mutex<Option<OwnedSemaphorePermit>>,
}

impl Budget {
    pub(crate) fn new() -> Budget {
        let [small, large] = [SMALL_BUDGET_VALUES, LARGE_BUDGET_VALUES].map(|values| Arc::new(Semaphore::new(values)));
        Budget { small, large }
    }

    /// An empty share.
    pub(crate) fn share(&self) -> Share {
        Share { budget: self.clone(), held: Mutex::default() }
    }
}

impl Share {
    fn held(&self) -> MutexGuard<'_, Option<OwnedSemaphorePermit>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `body` may be decoded.
    ///
    /// # Errors
    /// 429, if others keep the budget for too long.
    pub(super) async fn reserve(&self, body: &[u8], content_type: &str) -> Result<(), Status> {
        let values = values_max(body, content_type);
        if values <= FREE_VALUES_MAX {
            return Ok(());
        }
        let budget = if values <= SMALL_VALUES_MAX { &self.budget.small } else { &self.budget.large };
        let values = u32::try_from(values.min(LARGE_BUDGET_VALUES)).expect("the budget is less than 2^32");
        let permit = match Arc::clone(budget).try_acquire_many_owned(values) {
            Ok(permit) => permit,
            Err(_) => {
                fairlead_apiserver_base::pacing::release();
                let waited = tokio::time::timeout(WAIT_MAX, Arc::clone(budget).acquire_many_owned(values)).await;
                let refusal =
                    |_| Status::too_many_requests("too many large requests are in progress, please try again later", 1);
                waited.map_err(refusal)?.expect("the budget is never closed")
            }
        };
        *self.held() = Some(permit);
        Ok(())
    }

    /// Returns what the decoded object does not need.
    pub(super) fn settle(&self, object: &Object) {
        let mut held = self.held();
        let Some(permit) = held.as_mut() else { return };
        match values_in(&object.fields) {
            ..=FREE_VALUES_MAX => *held = None,
            values => drop(permit.split(permit.num_permits().saturating_sub(values))),
        }
    }
}

/// A value takes at least two bytes in every encoding, unless the body copies parts of itself or of the stored object.
fn values_max(body: &[u8], content_type: &str) -> usize {
    let has = |text: &[u8]| body.windows(text.len()).any(|window| window == text);
    let is_json = || serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok();
    let may_copy = match content_type {
        _ if content_type.contains("json-patch") => has(b"copy") || has(br"\u006") || has(br"\u007"),
        _ if content_type.contains("yaml") => body.contains(&b'&') && body.contains(&b'*') && !is_json(),
        _ => false,
    };
    if may_copy { LARGE_BUDGET_VALUES } else { body.len() / 2 }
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
            ("application/apply-patch+yaml", "{a: &a [1], b: *a}", true),
            ("application/apply-patch+yaml", r#"{"a":"b && c *"}"#, false),
            ("application/json-patch+json", r#"[{"op":"copy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"\u0063opy"}]"#, true),
            ("application/json-patch+json", r#"[{"op":"add"}]"#, false),
            ("application/json", r#"{"copy":"&*"}"#, false),
        ] {
            assert_eq!(values_max(body.as_bytes(), content_type) > body.len(), may_copy, "{body}");
        }
    }
}
