//! Holds the requests that arrive before the apiserver knows its roles, CRDs and APIServices.
//!
//! They would get 403 or 404, which no client repeats, and which makes an informer list again.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use fairlead_api::status::Status;
use http::header::RETRY_AFTER;
use http::{HeaderValue, Request, Response, StatusCode};
use tokio_util::sync::CancellationToken;

use super::tasks::{Tasks, Until};
use crate::filters::answer;
use crate::handler::Handler;
use crate::health::Check;

/// After this time since the start nothing is held, so that an apiserver without a store responds. Its 403 and 404 become 503.
const HOLD_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const NEVER_HELD: [&str; 5] = ["/readyz", "/livez", "/healthz", "/metrics", "/version"];

#[derive(Debug)]
pub(super) struct Starting {
    released: CancellationToken,
    loaded: CancellationToken,
    next: Arc<dyn Handler>,
}

impl Starting {
    /// Holds requests until `checks` have passed.
    pub(super) fn new(checks: Vec<Arc<dyn Check>>, next: Arc<dyn Handler>, tasks: &mut Tasks) -> Starting {
        let loaded = CancellationToken::new();
        let (released, load) = (loaded.child_token(), loaded.clone());
        let release = released.clone();
        tasks.add(Until::Stopping, |end| async move {
            let mut passing = pin!(passed(checks));
            let waiting = async {
                if tokio::time::timeout(HOLD_MAX, &mut passing).await.is_err() {
                    release.cancel();
                    passing.await;
                }
                load.cancel();
            };
            end.run_until_cancelled(waiting).await;
            release.cancel();
        });
        Starting { released, loaded, next }
    }
}

async fn passed(checks: Vec<Arc<dyn Check>>) {
    for check in checks {
        while check.check().await.is_err() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

#[async_trait]
impl Handler for Starting {
    async fn serve(&self, request: Request<Body>) -> Response<Body> {
        if self.loaded.is_cancelled() || NEVER_HELD.iter().any(|path| request.uri().path().starts_with(path)) {
            return self.next.serve(request).await;
        }
        self.released.cancelled().await;
        let is_loaded = self.loaded.is_cancelled();
        let response = self.next.serve(request).await;
        if is_loaded || !matches!(response.status(), StatusCode::FORBIDDEN | StatusCode::NOT_FOUND) {
            return response;
        }
        let status = Status::service_unavailable("the apiserver has not yet loaded its roles, CRDs and APIServices");
        let mut response = answer::refuse(&Request::default(), &status);
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::health::Hook;

    #[derive(Debug)]
    struct Forbidding;

    #[async_trait]
    impl Handler for Forbidding {
        async fn serve(&self, _: Request<Body>) -> Response<Body> {
            Response::builder().status(StatusCode::FORBIDDEN).body(Body::empty()).unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_the_checks_but_not_for_ever() {
        for (path, loaded_after, expected) in
            [("/api/v1/pods", 2, (2, 403)), ("/api/v1/pods", 9, (5, 503)), ("/readyz", 2, (0, 403))]
        {
            let ((hook, done), mut tasks, start) = (Hook::new("roles"), Tasks::default(), Instant::now());
            let starting = Starting::new(vec![Arc::new(hook)], Arc::new(Forbidding), &mut tasks);
            let running = tasks.start(&CancellationToken::new());
            let request = async {
                let response = starting.serve(Request::get(path).body(Body::empty()).unwrap()).await;
                (start.elapsed().as_secs(), response.status().as_u16())
            };
            let load = async {
                sleep(Duration::from_secs(loaded_after)).await;
                done.tell();
            };
            assert_eq!(tokio::join!(request, load).0, expected, "{path}");
            sleep(CHECK_INTERVAL * 2).await;
            assert_eq!(starting.serve(Request::get(path).body(Body::empty()).unwrap()).await.status(), 403);
            running.end().await;
        }
    }
}
