//! What every request passes on its way to the handler, outermost first.
//!
//! ```text
//! begin → panic → request info → headers → drain → deadline → warnings → CORS → authentication → audit → impersonation
//!       → priority and fairness → authorization → metrics → handler
//! ```
//! A [`Filter`] answers itself or asks the [`Next`]; what is to happen when the answer is out stands in the [`Call`].
//! Promises: upstream's order; a refusal in the form that the client asked for.
//! Does not: know what is served. Source: apiserver `pkg/server/config.go` (`DefaultBuildHandlerChain`).
//!
//! [`Call`]: crate::call::Call

pub(crate) mod answer;
mod audit;
mod authn;
mod authz;
mod begin;
mod body;
mod cors;
mod drain;
mod flow_control;
mod headers;
mod impersonate;
mod metrics;
mod panic;
pub(crate) mod permit;
mod request_info;
mod stats;
mod timeout;
mod warnings;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::user::User;
use http::{Request, Response};

use crate::audit::Auditor;
use crate::authn::Authenticator;
use crate::authz::Authorizer;
use crate::call::Call;
use crate::flow_control::Admission;
use crate::handler::Handler;
use crate::lifecycle::Lifecycle;
use crate::metrics::Metrics;
use crate::request::Info;

pub(crate) use cors::{BadOrigin, Cors};
pub(crate) use headers::Headers;

/// One thing that is looked after around the handler.
#[async_trait]
pub(crate) trait Filter: fmt::Debug + Send + Sync {
    /// Answers the request, or lets the next do so.
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body>;
}

/// The filters that are still to come, and the handler behind them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Next<'c> {
    filters: &'c [Box<dyn Filter>],
    handler: &'c dyn Handler,
}

impl Next<'_> {
    /// Their answer.
    pub(crate) async fn serve(self, request: Request<Body>) -> Response<Body> {
        match self.filters.split_first() {
            Some((first, filters)) => first.pass(request, Next { filters, ..self }).await,
            None => self.handler.serve(request).await,
        }
    }
}

/// What the chain is made from.
#[derive(Clone, Debug)]
pub(crate) struct Parts {
    /// Who asks.
    pub authenticator: Arc<dyn Authenticator>,
    /// For whom tokens must be; empty for anybody.
    pub audiences: Vec<String>,
    /// Whether it may.
    pub authorizer: Arc<dyn Authorizer>,
    /// What is written down; `None` for nothing.
    pub auditor: Option<Arc<Auditor>>,
    /// Whose turn it is.
    pub admission: Admission,
    /// Whether we are on our way out.
    pub lifecycle: Lifecycle,
    /// What is counted.
    pub metrics: Metrics,
    /// Headers that go with every answer.
    pub headers: Headers,
    /// Pages of which other hosts may ask.
    pub cors: Cors,
    /// The longest that a request may take which does not run long by its nature.
    pub request_timeout: Duration,
}

/// A handler with all filters around it.
#[derive(Debug)]
pub(crate) struct Chain {
    filters: Vec<Box<dyn Filter>>,
    handler: Arc<dyn Handler>,
}

impl Chain {
    /// Around `handler`.
    pub(crate) fn new(parts: Parts, handler: Arc<dyn Handler>) -> Chain {
        let Parts { authenticator, audiences, authorizer, auditor, admission, .. } = parts;
        let (lifecycle, metrics) = (parts.lifecycle, parts.metrics);
        let filters: Vec<Box<dyn Filter>> = vec![
            Box::new(begin::Begin),
            Box::new(panic::Recover),
            Box::new(request_info::Read),
            Box::new(parts.headers),
            Box::new(drain::Drain { lifecycle }),
            Box::new(timeout::Deadline {
                longest: parts.request_timeout,
                auditor: auditor.clone(),
                metrics: metrics.clone(),
            }),
            Box::new(warnings::Write),
            Box::new(parts.cors),
            Box::new(authn::Authenticate {
                authenticator,
                audiences,
                auditor: auditor.clone(),
                metrics: metrics.clone(),
            }),
            Box::new(audit::Audit { auditor }),
            Box::new(impersonate::Impersonate { authorizer: Arc::clone(&authorizer) }),
            Box::new(flow_control::Wait { admission, longest: parts.request_timeout / 4, metrics: metrics.clone() }),
            Box::new(authz::Authorize { authorizer, metrics: metrics.clone() }),
            Box::new(metrics::Count { served: metrics.served }),
        ];
        Chain { filters, handler }
    }
}

#[async_trait]
impl Handler for Chain {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        Next { filters: &self.filters, handler: &*self.handler }.serve(request).await
    }
}

/// What the filters before have found out about a request.
fn found<T: Clone + Send + Sync + 'static>(request: &Request<Body>) -> T {
    request.extensions().get::<T>().cloned().expect("an earlier filter of the chain puts it there")
}

fn call(request: &Request<Body>) -> Arc<Call> {
    found(request)
}

fn info(request: &Request<Body>) -> Arc<Info> {
    found(request)
}

fn user(request: &Request<Body>) -> Arc<User> {
    found(request)
}

/// Whether a request runs for as long as its client wants it to: no deadline, no seat, ended at shutdown.
pub(crate) fn is_long_running(info: &Info) -> bool {
    matches!(info.verb.as_ref(), "watch" | "proxy")
        || info.is_resource && matches!(info.subresource.as_str(), "attach" | "exec" | "proxy" | "log" | "portforward")
}

#[cfg(test)]
mod chain_test;
