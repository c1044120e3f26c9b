//! Waits until it is the request's turn, or says 429.
//!
//! Seats are held while an answer is made, and not while it goes out: a client that reads slowly, or not at all, must not keep
//! others waiting. A watch holds them until it has begun.
//! Source: apiserver `pkg/server/filters/{priority-and-fairness,maxinflight}.go`.

use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_apiserver_base::pacing;
use fairlead_apiserver_base::phases::Phase;
use http::header::RETRY_AFTER;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use http_body::Body as _;
use tokio::time::Instant;

use super::{Filter, Next, answer, call, info, is_long_running, user};
use crate::endpoints::decode;
use crate::flow_control::{Admission, Class, SHED, Urgency, is_read};
use crate::metrics::{Labels, Metrics};

/// A request waits no longer than this, whatever its deadline.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// The `Retry-After` of an Event under overload: long, because every node retries.
const SHED_RETRY_SECONDS: u16 = 10;

const SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// See above.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) admission: Admission,
    /// How long a request may wait.
    pub(super) longest: Duration,
    pub(super) metrics: Metrics,
}

#[async_trait]
impl Filter for Wait {
    async fn pass(&self, mut request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (call, info, user) = (call(&request), info(&request), user(&request));
        if is_long_running(&info) && info.verb != "watch" {
            return next.serve(request).await;
        }
        let kind = if is_read(&info) { "readOnly" } else { "mutating" };
        match &self.admission {
            Admission::Counted(in_flight) => match in_flight.enter(&info, &user) {
                Some(permit) => self.serve(request, next, permit, kind).await,
                None => self.refuse(&request),
            },
            Admission::Fair(control) => {
                let mut urgency = Urgency::of(&info, &user);
                if urgency.depends_on_body(&info, request.body().size_hint().upper()) {
                    match decode::read(std::mem::take(request.body_mut())).await {
                        Ok(body) => (urgency, *request.body_mut()) = (Urgency::of_body(&body), body.into()),
                        Err(status) => return answer::refuse(&request, &status),
                    }
                }
                let (begun, in_queue) = (Instant::now(), self.metrics.requests.in_queue.of(kind));
                in_queue.inc();
                let leave = Leave(in_queue);
                let deadline = call.started + self.longest.min(WAIT_MAX);
                let timer = Phase::Queue.begin();
                let (class, seat) = control.enter(urgency, &info, &user, deadline).await;
                drop(timer);
                drop(leave);
                let waited = crate::timeline::step("flow control", begun);
                call.add_waited(waited);
                self.metrics.requests.filter_seconds.of("priorityandfairness").observe(waited.as_secs_f64());
                let mut response = match seat {
                    Ok(mut seat) => match seat.permit.take() {
                        Some(permit) => pacing::hold(permit, Box::pin(self.serve(request, next, seat, kind))).await,
                        None => self.serve(request, next, seat, kind).await,
                    },
                    Err(SHED) => {
                        let mut response = self.refuse(&request);
                        response.headers_mut().insert(RETRY_AFTER, SHED_RETRY_SECONDS.into());
                        response
                    }
                    Err(_) => self.refuse(&request),
                };
                write(response.headers_mut(), &class);
                response
            }
        }
    }
}

/// Counts down, also when the request is given up.
struct Leave(prometheus::IntGauge);

impl Drop for Leave {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Wait {
    async fn serve<S: Send>(
        &self,
        request: Request<Body>,
        next: Next<'_>,
        _seat: S,
        kind: &'static str,
    ) -> Response<Body> {
        let in_flight = self.metrics.requests.in_flight.of(kind);
        in_flight.inc();
        let _leave = Leave(in_flight);
        next.serve(request).await
    }

    fn refuse(&self, request: &Request<Body>) -> Response<Body> {
        let labels = Labels::of(request.method(), &info(request), "");
        self.metrics.requests.total.with_label_values(&labels.with_code("429")).inc();
        self.metrics.requests.terminations.with_label_values(&labels.ended("429")).inc();
        let text = "Too many requests, please try again later.";
        let mut response = answer::words(StatusCode::TOO_MANY_REQUESTS, text);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }
}

fn write(headers: &mut HeaderMap, class: &Class) {
    for (name, uid) in [(SCHEMA, &class.schema_uid), (LEVEL, &class.level_uid)] {
        if let Ok(uid) = HeaderValue::from_str(uid) {
            headers.insert(name, uid);
        }
    }
}
