//! The audit log: who asked for what, and what became of it.
//!
//! ```text
//! request ─▶ Auditor: Policy → Wish ─▶ Record ─┬─ RequestReceived ─┐
//!                                              ├─ ResponseStarted ─┼─▶ line ─▶ each Sink: log file, webhook
//!                                              └─ ResponseComplete ┘
//! ```
//! Promises: an event is encoded once for all sinks; what a policy does not want costs no more than its rules.
//! Does not: hold up a request for a sink in batch mode: what is too much for its queue is lost, counted and logged.
//! Source: apiserver `pkg/audit/context.go`, `pkg/endpoints/filters/audit.go`.

mod batch;
mod event;
mod log;
mod objects;
pub mod policy;
mod record;
mod source;
mod webhook;

use std::fmt;
use std::sync::Arc;

use axum::body::Body;
use fairlead_api::status::Status;
use fairlead_api::user::User;
use http::Request;

use crate::call::Call;
use crate::metrics;
use crate::request::Info;

pub use batch::{Batch, Batches, Options as BatchOptions, Send, batch};
pub use log::{Log, Options as LogOptions};
pub use policy::Policy;
pub use record::Record;
pub use webhook::Webhook;

/// One event as JSON, without a line end.
pub type Line = Arc<str>;

/// Where events go.
pub trait Sink: fmt::Debug + std::marker::Send + Sync {
    /// Its name in metrics.
    fn name(&self) -> &'static str;

    /// Takes an event. Quick, or it holds up the request.
    ///
    /// # Errors
    /// Why it is lost.
    fn take(&self, line: &Line) -> Result<(), String>;

    /// Whether a request is refused when its first event is lost.
    fn is_strict(&self) -> bool {
        false
    }
}

/// A policy and where its events go.
#[derive(Debug)]
pub struct Auditor {
    policy: Policy,
    sinks: Vec<Arc<dyn Sink>>,
    metrics: metrics::Audit,
}

impl Auditor {
    /// Writes what `policy` wants to all `sinks`.
    pub fn new(policy: Policy, sinks: Vec<Arc<dyn Sink>>, metrics: metrics::Audit) -> Auditor {
        Auditor { policy, sinks, metrics }
    }

    /// The record of a request; `None` if the policy wants none.
    pub fn open(
        self: &Arc<Self>,
        request: &Request<Body>,
        call: &Arc<Call>,
        info: &Info,
        user: Arc<User>,
    ) -> Option<Record> {
        let wish = self.policy.wish(&info.attributes(Arc::clone(&user)));
        self.metrics.levels.of(wish.level.word()).inc();
        (wish.level != policy::Level::None)
            .then(|| Record::new(Arc::clone(self), wish, request, Arc::clone(call), info, user))
    }

    /// Writes down a request that was refused before it was known who asks.
    pub fn refused(self: &Arc<Self>, request: &Request<Body>, call: &Arc<Call>, info: &Info, status: &Status) {
        if let Some(record) = self.open(request, call, info, Arc::default()) {
            record.answered(Some(Arc::new(status.clone())), status.code);
            record.write(policy::Stage::ResponseStarted);
        }
    }

    /// Whether all sinks that must have it have taken it.
    fn write(&self, event: &event::Event<'_>) -> bool {
        let line: Line = match event.to_json() {
            Ok(line) => line.into(),
            Err(error) => {
                tracing::error!(error = %error, "cannot encode an audit event");
                return false;
            }
        };
        self.metrics.events.inc();
        let lost = |sink: &&Arc<dyn Sink>| match sink.take(&line) {
            Ok(()) => false,
            Err(why) => {
                self.metrics.errors.with_label_values(&[sink.name()]).inc();
                tracing::error!(
                    plugin = sink.name(),
                    error = why,
                    event = event.audit_id,
                    "failed to write an audit event; dropping it"
                );
                sink.is_strict()
            }
        };
        // Each sink is tried, whatever became of the others.
        self.sinks.iter().filter(lost).count() == 0
    }

    fn count_rejected(&self) {
        self.metrics.rejected_requests.inc();
    }
}

#[cfg(test)]
mod audit_test;
