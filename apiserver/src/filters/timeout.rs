//! A deadline for every request that does not run long by its nature: the server's, or an earlier one of the client's.
//!
//! Answers that stream on past it are cut off. `?timeout=` of a watch is the handler's.
//! Source: apiserver `pkg/endpoints/filters/request_deadline.go`, `pkg/server/filters/timeout.go`.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::status::Status;
use fairlead_api::time;
use http::{Request, Response};
use http_body::Body as _;
use tokio::time::{sleep_until, timeout_at};

use super::body::{Stop, until};
use super::{Filter, Next, answer, call, info, is_long_running};
use crate::audit::Auditor;
use crate::metrics::{Labels, Metrics};
use crate::request::parameter;
use crate::server::SendLimit;

/// See above.
#[derive(Debug)]
pub(super) struct Deadline {
    pub(super) longest: Duration,
    pub(super) auditor: Option<Arc<Auditor>>,
    pub(super) metrics: Metrics,
}

/// How long the request may take, by what its URL says.
fn allowed(query: &str, longest: Duration) -> Result<Duration, String> {
    let Some(wish) = parameter(query, "timeout").filter(|wish| !wish.is_empty()) else { return Ok(longest) };
    let wish = time::Duration::parse(&wish)
        .map_err(|error| format!("invalid timeout specified in the request URL - {error}"))?;
    Ok(match u64::try_from(wish.0) {
        Ok(nanos) if nanos > 0 => Duration::from_nanos(nanos).min(longest),
        _ => longest,
    })
}

#[async_trait]
impl Filter for Deadline {
    async fn pass(&self, request: Request<Body>, next: Next<'_>) -> Response<Body> {
        let (call, info) = (call(&request), info(&request));
        if is_long_running(&info) {
            return next.serve(request).await;
        }
        let allowed = match allowed(&info.query, self.longest) {
            Ok(allowed) => allowed,
            Err(why) => {
                let status = Status::bad_request(why);
                if let Some(auditor) = &self.auditor {
                    auditor.refused(&request, &call, &info, &status);
                }
                return answer::refuse(&request, &status);
            }
        };
        let (deadline, method) = (call.started + allowed, request.method().clone());
        match timeout_at(deadline, next.serve(request)).await {
            // What is in memory goes out at the client's pace; only what is still being made is bounded.
            Ok(response) if response.body().size_hint().exact().is_some() => response,
            Ok(response) if response.extensions().get::<SendLimit>().is_some() => response,
            Ok(mut response) => {
                response.extensions_mut().insert(SendLimit::Stall(self.longest));
                response.map(|body| until(body, sleep_until(deadline), Stop::Cut))
            }
            Err(_) => {
                let labels = Labels::of(&method, &info, "");
                self.metrics.requests.terminations.with_label_values(&labels.ended("504")).inc();
                answer::plain_json(&Status::timeout("request did not complete within the allotted timeout", 0))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_may_shorten_the_deadline_and_not_lengthen_it() {
        let longest = Duration::from_secs(60);
        for (query, seconds) in
            [("", 60), ("timeout=", 60), ("timeout=5s", 5), ("timeout=2m", 60), ("timeout=0s", 60), ("timeout=-1s", 60)]
        {
            assert_eq!(allowed(query, longest), Ok(Duration::from_secs(seconds)), "{query}");
        }
        assert_eq!(
            allowed("timeout=5", longest).unwrap_err(),
            r#"invalid timeout specified in the request URL - time: missing unit in duration "5""#
        );
    }
}
