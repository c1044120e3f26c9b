//! The debug message that says where a request's time went.
//!
//! It has the path, and no query, header or body: those can hold users' values.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_task::BoxFuture;
use http::{Method, Request, Response};
use tokio::time::Instant;

use super::{Next, call};
use crate::call::Call;
use crate::timeline::{self, Timeline};

pub(super) fn is_enabled() -> bool {
    tracing::enabled!(tracing::Level::DEBUG)
}

/// Serves the request with its steps recorded, and logs them when its response has ended.
pub(super) fn serve(request: Request<Body>, next: Next<'_>) -> BoxFuture<'_, Response<Body>> {
    let measured = Box::pin(async move {
        timeline::with(|timeline| timeline.has_steps = true);
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let mut pending = Pending { call: call(&request), method, path, code: None };
        let response = next.serve(request).await;
        pending.responded(&response);
        response
    });
    // The change journal and tracing give some requests a timeline, which must not be hidden by another.
    match timeline::with(|_| ()) {
        Some(()) => measured,
        None => Box::pin(Timeline::default().scope(measured)),
    }
}

/// Reads the timeline when it is dropped, so a request whose client has left is logged too.
struct Pending {
    call: Arc<Call>,
    method: Method,
    path: String,
    code: Option<u16>,
}

impl Pending {
    fn responded(&mut self, response: &Response<Body>) {
        self.code = Some(response.status().as_u16());
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let phases = timeline::with(|timeline| Phases::of(timeline)).unwrap_or_default();
        let (method, path, code) = (self.method.clone(), std::mem::take(&mut self.path), self.code);
        let (id, started, responded) = (self.call.id.clone(), self.call.started, Instant::now());
        self.call.at_end(move |_| {
            tracing::debug!(
                %method,
                path,
                code,
                "audit-id" = id,
                authentication_us = micros(phases.authentication),
                queue_us = micros(phases.queue),
                authorization_us = micros(phases.authorization),
                admission_us = micros(phases.admission),
                slowest_webhook = phases.slowest_webhook,
                store_us = micros(phases.store),
                send_us = micros(responded.elapsed()),
                total_us = micros(started.elapsed()),
                "request stats"
            );
        });
    }
}

#[derive(Default)]
struct Phases {
    authentication: Duration,
    queue: Duration,
    authorization: Duration,
    admission: Duration,
    slowest_webhook: Option<String>,
    store: Duration,
}

impl Phases {
    fn of(timeline: &Timeline) -> Phases {
        let named = |name: &'static str| timeline.steps.iter().filter(move |step| step.name == name);
        let sum = |name| named(name).map(|step| step.end - step.start).sum::<Duration>();
        let slowest_webhook = named("webhook").max_by_key(|step| step.end - step.start);
        Phases {
            authentication: sum("authentication"),
            queue: sum("flow control"),
            authorization: sum("authorization"),
            admission: sum("mutating admission") + sum("validating admission"),
            slowest_webhook: slowest_webhook.map(|step| step.detail.to_string()),
            store: timeline.store,
        }
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
