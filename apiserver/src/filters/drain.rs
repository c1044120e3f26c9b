//! Ends the long-running requests when the process drains, and refuses new ones.
//!
//! Other requests are served: they were sent before their client saw the GOAWAY, and `server` waits for them.
//! Source: apiserver `pkg/server/filters/{waitgroup,watch_termination,with_retry_after}.go`.

use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::status::Status;
use http::header::{CONNECTION, RETRY_AFTER};
use http::{HeaderValue, Request, Response};
use tokio::time::{Instant, sleep_until};

use super::body::{Stop, until};
use super::{Filter, Next, answer, info, is_long_running};
use crate::lifecycle::Lifecycle;

/// See above.
#[derive(Debug)]
pub(super) struct Drain {
    pub(super) lifecycle: Lifecycle,
}

/// client-go's informers list again after a watch that ends within a second and without an event.
const WATCH_LIFE_MIN: Duration = Duration::from_secs(1);

#[async_trait]
impl Filter for Drain {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (draining, info) = (&self.lifecycle.draining, info(&request));
        if !is_long_running(&info) {
            return next.serve(request).await;
        }
        if draining.is_cancelled() {
            let mut response = answer::refuse(&request, &Status::service_unavailable("apiserver is shutting down"));
            let headers = response.headers_mut();
            headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
            return response;
        }
        let (response, draining) = (next.serve(request).await, draining.clone());
        let earliest = Instant::now() + if info.verb == "watch" { WATCH_LIFE_MIN } else { Duration::ZERO };
        let end = async move {
            draining.cancelled().await;
            sleep_until(earliest).await;
        };
        response.map(|body| until(body, end, Stop::Clean))
    }
}
