//! Lets through what the user may do. Source: apiserver `pkg/endpoints/filters/authorization.go`.

use std::sync::Arc;

use async_trait::async_trait;
use axum::body::Body;
use http::{Request, Response};
use tokio::time::Instant;

use super::body::Stop;
use super::permit::{Permit, stays_open};
use super::{Filter, Next, answer, call, info, user};
use crate::authz::{Authorizer, Decision};
use crate::metrics::Metrics;

const DECISION: &str = "authorization.k8s.io/decision";
const REASON: &str = "authorization.k8s.io/reason";

/// See above.
#[derive(Debug)]
pub(super) struct Authorize {
    pub(super) authorizer: Arc<dyn Authorizer>,
    pub(super) metrics: Metrics,
}

#[async_trait]
impl Filter for Authorize {
    async fn pass(&self, mut request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (call, begun) = (call(&request), Instant::now());
        let attributes = info(&request).attributes(user(&request));
        let decision = self.authorizer.authorize(&attributes).await;
        let took = crate::timeline::step("authorization", begun);
        let result = match &decision {
            Decision::Allow(_) => "allowed",
            Decision::Deny(_) => "denied",
            Decision::NoOpinion(_) => "no-opinion",
            Decision::Failed { .. } => "error",
        };
        let (access, seconds) = (&self.metrics.access, took.as_secs_f64());
        access.authorizations.of(result).inc();
        access.authorization_seconds.of(result).observe(seconds);
        self.metrics.requests.filter_seconds.of("authorization").observe(seconds);
        let note = |decision: &str, reason: &str| {
            call.annotate(DECISION, decision);
            call.annotate(REASON, reason);
        };
        match decision {
            Decision::Allow(reason) => {
                note("allow", &reason);
                if !stays_open(&info(&request), request.headers()) {
                    return next.serve(request).await;
                }
                // A watch's client comes again and is refused. Anything else must not look complete.
                let how = if attributes.verb == "watch" { Stop::Clean } else { Stop::Cut };
                let permit = Permit::grant(&self.authorizer, attributes, &mut request);
                next.serve(request).await.map(|body| permit.send(body, how))
            }
            Decision::Deny(reason) | Decision::NoOpinion(reason) => {
                note("forbid", &reason);
                answer::refuse(&request, &attributes.refusal(&reason))
            }
            Decision::Failed { why, .. } => {
                call.annotate(REASON, "internal error");
                answer::internal(request.uri(), &why)
            }
        }
    }
}
