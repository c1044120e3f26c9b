//! Holds the requests that arrive before the apiserver knows its roles and CRDs.
//!
//! They would get 403 or 404, which no client repeats, and which makes an informer list again.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use http::{Request, Response};
use tokio_util::sync::CancellationToken;

use super::tasks::{Tasks, Until};
use crate::handler::Handler;
use crate::health::Check;

/// After this time since the start nothing is held, so that an apiserver without a store responds.
const HOLD_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const NEVER_HELD: [&str; 5] = ["/readyz", "/livez", "/healthz", "/metrics", "/version"];

#[derive(Debug)]
pub(super) struct Starting {
    released: CancellationToken,
    next: Arc<dyn Handler>,
}

impl Starting {
    /// Holds requests until `checks` have passed.
    pub(super) fn new(checks: Vec<Arc<dyn Check>>, next: Arc<dyn Handler>, tasks: &mut Tasks) -> Starting {
        let released = CancellationToken::new();
        let release = released.clone();
        tasks.add(Until::Stopping, |end| async move {
            end.run_until_cancelled(tokio::time::timeout(HOLD_MAX, passed(checks))).await;
            release.cancel();
        });
        Starting { released, next }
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
        if !self.released.is_cancelled() && !NEVER_HELD.iter().any(|path| request.uri().path().starts_with(path)) {
            self.released.cancelled().await;
        }
        self.next.serve(request).await
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::health::Hook;

    #[derive(Debug)]
    struct Empty;

    #[async_trait]
    impl Handler for Empty {
        async fn serve(&self, _: Request<Body>) -> Response<Body> {
            Response::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_the_checks_but_not_for_ever() {
        for (path, loaded_after, held_for) in [("/api/v1/pods", 2, 2), ("/api/v1/pods", 9, 5), ("/readyz", 2, 0)] {
            let ((hook, done), mut tasks, start) = (Hook::new("roles"), Tasks::default(), Instant::now());
            let starting = Starting::new(vec![Arc::new(hook)], Arc::new(Empty), &mut tasks);
            let running = tasks.start(&CancellationToken::new());
            let request = async {
                starting.serve(Request::get(path).body(Body::empty()).unwrap()).await;
                start.elapsed().as_secs()
            };
            let load = async {
                sleep(Duration::from_secs(loaded_after)).await;
                done.tell();
            };
            assert_eq!(tokio::join!(request, load).0, held_for, "{path}");
            running.end().await;
        }
    }
}
