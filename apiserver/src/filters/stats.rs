//! The debug message that says where a request's time went.
//!
//! It has the path and the audit ID, and no query, other header or body: those can hold users' values.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use fairlead_apiserver_base::phases;
use fairlead_task::BoxFuture;
use http::{Request, Response};
use tokio::time::Instant;

use super::{Next, call};
use crate::call::Call;

/// What a client has chosen is cut to this many bytes.
const TEXT_BYTES_MAX: usize = 1024;

pub(super) fn is_enabled() -> bool {
    tracing::enabled!(tracing::Level::DEBUG)
}

/// Serves the request with its phases measured, and logs them when its response has ended.
pub(super) fn serve(request: Request<Body>, next: Next<'_>) -> BoxFuture<'_, Response<Body>> {
    Box::pin(phases::scope(async move {
        let (method, path) = (clipped(request.method().as_str()), clipped(request.uri().path()));
        let mut pending = Pending { call: call(&request), method, path, code: None };
        let response = next.serve(request).await;
        pending.responded(&response);
        response
    }))
}

/// Reads the phases when it is dropped, so a request whose client has left is logged too.
struct Pending {
    call: Arc<Call>,
    method: String,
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
        let (method, path, code) = (std::mem::take(&mut self.method), std::mem::take(&mut self.path), self.code);
        let (id, started) = (clipped(&self.call.id), self.call.started);
        let (phases, responded) = (phases::current(), Instant::now());
        self.call.at_end(move |_| {
            tracing::debug!(
                method,
                path,
                code,
                "audit-id" = id,
                authentication_us = micros(phases.authentication),
                queue_us = micros(phases.queue),
                authorization_us = micros(phases.authorization),
                admission_us = micros(phases.admission),
                slowest_webhook = phases.slowest_webhook.as_ref().map(|(_, name)| name),
                store_us = micros(phases.store),
                send_us = micros(responded.elapsed()),
                total_us = micros(started.elapsed()),
                "request stats"
            );
        });
    }
}

fn clipped(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
