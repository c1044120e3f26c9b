//! A bug that panics costs one answer: whoever finds one must not be able to end every apiserver with it.
//!
//! Does not: catch panics of other tasks, which requests rely on. Those end the process, which asks [`is_recovering`] (decision 0024).
//! Source: apiserver `pkg/server/filters/wrap.go`.

use std::panic::AssertUnwindSafe;

use async_trait::async_trait;
use axum::body::Body;
use futures::FutureExt as _;
use http::{Request, Response, StatusCode};

use super::{Filter, Next, answer, call};

tokio::task_local! {
    /// Set while a request is answered behind [`Recover`].
    static RECOVERING: ();
}

/// Whether a panic of the code that runs now becomes a request's answer. For panic hooks.
pub fn is_recovering() -> bool {
    RECOVERING.try_with(|()| ()).is_ok()
}

/// Answers 500 where what is behind it panics.
#[derive(Debug)]
pub(super) struct Recover;

#[async_trait]
impl Filter for Recover {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (call, method, uri) = (call(&request), request.method().clone(), request.uri().clone());
        // Whatever was half done belongs to this request, or lies behind locks that tell.
        match AssertUnwindSafe(RECOVERING.scope((), next.serve(request))).catch_unwind().await {
            Ok(response) => response,
            Err(_) => {
                tracing::error!(%method, %uri, "audit-id" = call.id, "a bug: answering this request panicked");
                let text = "This request caused apiserver to panic. Look in the logs for details.";
                answer::words(StatusCode::INTERNAL_SERVER_ERROR, text)
            }
        }
    }
}
