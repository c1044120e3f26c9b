//! Passes a W3C trace context to the store.

use http::{HeaderMap, HeaderValue};

tokio::task_local! {
    static TRACEPARENT: HeaderValue;
}

/// Runs `work`, whose calls to the store carry this `traceparent`. Tasks that it spawns do not inherit it.
pub fn with_traceparent<F: Future>(traceparent: HeaderValue, work: F) -> impl Future<Output = F::Output> {
    TRACEPARENT.scope(traceparent, work)
}

pub(crate) fn inject(headers: &mut HeaderMap) {
    let _ = TRACEPARENT.try_with(|value| headers.insert("traceparent", value.clone()));
}
