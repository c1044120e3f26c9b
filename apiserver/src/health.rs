//! `/healthz`, `/livez` and `/readyz`: a list of checks, each with a name.
//!
//! ```text
//! /readyz            ok, or 500 with all checks
//! /readyz?verbose    all checks, always
//! /readyz?exclude=a  without that one
//! /readyz?include=b  with that optional one
//! /readyz/a          that one alone
//! ```
//! Source: apiserver `pkg/server/healthz/healthz.go`, `pkg/server/healthz.go`.

mod checks;
mod log;

use std::fmt::{self, Write as _};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::body::Body;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use tokio::time::Instant;

use crate::filters::answer;
use crate::metrics::Metrics;
use crate::request::parameters;

pub(crate) use checks::EtcdMember;
pub(crate) use checks::{Component, Etcd, Fine, Hook, Keys, Stopping};
pub(crate) use fairlead_apiserver_base::done::Done;
pub(crate) use log::Log;

/// Something that can be well or not.
#[async_trait]
pub trait Check: fmt::Debug + Send + Sync {
    /// Its name, as in `etcd`.
    fn name(&self) -> &str;

    /// Whether it is well; quick, and bounded.
    ///
    /// # Errors
    /// What is wrong: for the log, not for whoever asks.
    async fn check(&self) -> Result<(), String>;
}

/// Which of the three questions a check belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Whether to send requests: `/readyz` alone.
    Ready,
    /// All three; `/livez` overlooks it for the grace period.
    Hook,
    /// All three.
    All,
}

/// The checks of a process.
#[derive(Debug)]
pub(crate) struct Health {
    checks: Vec<(Scope, Arc<dyn Check>)>,
    /// Checks that run only if a request includes them.
    optional: Vec<Arc<dyn Check>>,
    started: Instant,
    grace: Duration,
    metrics: Metrics,
}

impl Health {
    /// With these checks, in this order. `grace` is how long a start may take before `/livez` says that it hangs.
    pub(crate) fn new(checks: Vec<(Scope, Arc<dyn Check>)>, grace: Duration, metrics: Metrics) -> Health {
        Health { checks, optional: Vec::new(), started: Instant::now(), grace, metrics }
    }

    /// Adds the optional checks of the store.
    pub(crate) fn with_store(self, member: EtcdMember) -> Health {
        let status = |name, judge| {
            Arc::new(checks::EtcdStatus { name, judge, client: member.client.clone(), timeout: member.timeout })
        };
        let (alarms, space) = (status("etcd-alarms", checks::has_no_alarm), status("etcd-space", checks::has_space));
        self.with_optional(Arc::new(member)).with_optional(alarms).with_optional(space)
    }

    fn with_optional(mut self, check: Arc<dyn Check>) -> Health {
        self.optional.push(check);
        self
    }

    fn of(&self, question: &str) -> impl Iterator<Item = &Arc<dyn Check>> {
        let is_in_grace = question == "livez" && self.started.elapsed() < self.grace;
        let belongs = move |scope: Scope| match scope {
            Scope::Ready => question == "readyz",
            Scope::Hook => !is_in_grace,
            Scope::All => true,
        };
        self.checks.iter().filter(move |(scope, _)| belongs(*scope)).map(|(_, check)| check)
    }

    /// The answer, if the path is one of ours.
    pub(crate) async fn serve(&self, path: &str, query: &str) -> Option<Response<Body>> {
        let (question, name) = match path.strip_prefix('/')?.split_once('/') {
            Some((question, name)) => (question, Some(name)),
            None => (path.trim_start_matches('/'), None),
        };
        if !matches!(question, "healthz" | "livez" | "readyz") {
            return None;
        }
        match name {
            None => Some(self.all(question, query).await),
            Some(name) => {
                let check = self.of(question).chain(&self.optional).find(|check| check.name() == name)?;
                Some(match check.check().await {
                    Ok(()) => text(String::from("ok")),
                    Err(why) => {
                        answer::words(StatusCode::INTERNAL_SERVER_ERROR, &format!("internal server error: {why}"))
                    }
                })
            }
        }
    }

    async fn all(&self, question: &str, query: &str) -> Response<Body> {
        let parameters: Vec<(String, String)> = parameters(query).collect();
        let mut excluded: Vec<(&str, bool)> =
            parameters.iter().filter(|(name, _)| name == "exclude").map(|(_, name)| (name.as_str(), false)).collect();
        let (mut said, mut failed) = (String::new(), Vec::new());
        let is_included =
            |check: &&Arc<dyn Check>| parameters.iter().any(|it| it.0 == "include" && it.1 == check.name());
        let checks: Vec<_> = self.of(question).chain(self.optional.iter().filter(is_included)).collect();
        // Side by side, so that a load balancer waits for one time-out of the store and not for their sum.
        let due = checks.iter().filter(|check| excluded.iter().all(|(name, _)| *name != check.name()));
        let due: Vec<_> = due.map(|check| check.check()).collect();
        let mut results = futures::future::join_all(due).await.into_iter();
        for check in checks {
            let name = check.name();
            if let Some((_, is_known)) = excluded.iter_mut().find(|(each, _)| *each == name) {
                *is_known = true;
                say(&mut said, format_args!("[+]{name} excluded: ok"));
                continue;
            }
            let result = results.next().expect("each check that is not excluded has run");
            self.count(name, question, result.is_ok());
            match result {
                Ok(()) => say(&mut said, format_args!("[+]{name} ok")),
                Err(why) => {
                    say(&mut said, format_args!("[-]{name} failed: reason withheld"));
                    failed.push(format!("{name}: {why}"));
                }
            }
        }
        let unknown: Vec<String> =
            excluded.iter().filter(|(_, is_known)| !is_known).map(|(name, _)| format!("{name:?}")).collect();
        if !unknown.is_empty() {
            let unknown = unknown.join(",");
            say(&mut said, format_args!("warn: some health checks cannot be excluded: no matches for {unknown}"));
        }
        if !failed.is_empty() {
            // A log that is stuck would keep the answer, too.
            if !failed.iter().any(|failure| failure.starts_with("log: ")) {
                tracing::info!(check = question, failed = failed.join("; "), "health check failed");
            }
            return answer::words(StatusCode::INTERNAL_SERVER_ERROR, &format!("{said}{question} check failed"));
        }
        match parameters.iter().any(|(name, _)| name == "verbose") {
            true => text(format!("{said}{question} check passed\n")),
            false => text(String::from("ok")),
        }
    }

    fn count(&self, name: &str, question: &str, is_well: bool) {
        let status = if is_well { "success" } else { "error" };
        self.metrics.health_checks.with_label_values(&[name, question, status]).inc();
        self.metrics.health_check.with_label_values(&[name, question]).set(is_well.into());
    }
}

fn say(said: &mut String, line: fmt::Arguments<'_>) {
    writeln!(said, "{line}").expect("writing to a string cannot fail");
}

fn text(text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(http::header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;
    use prometheus::Registry;

    use super::*;

    async fn asked(health: &Health, url: &str) -> (u16, String) {
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let Some(response) = health.serve(path, query).await else { return (404, String::new()) };
        let code = response.status().as_u16();
        (code, String::from_utf8(response.into_body().collect().await.unwrap().to_bytes().to_vec()).unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn answers_are_those_of_upstream() {
        let (hook, done) = Hook::new("poststarthook/a");
        let stopping = Stopping(tokio_util::sync::CancellationToken::new());
        let checks: Vec<(Scope, Arc<dyn Check>)> = vec![
            (Scope::All, Arc::new(Fine("ping"))),
            (Scope::Hook, Arc::new(hook)),
            (Scope::Ready, Arc::new(stopping.clone())),
        ];
        let health = Health::new(checks, Duration::from_secs(5), Metrics::new(&Registry::new()).unwrap());
        let failed = "[+]ping ok\n[-]poststarthook/a failed: reason withheld\n[+]shutdown ok\nreadyz check failed\n";
        assert_eq!(asked(&health, "/readyz").await, (500, failed.to_owned()));
        assert_eq!(asked(&health, "/livez").await, (200, "ok".to_owned()), "a start has its time");
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(asked(&health, "/livez").await.0, 500);
        assert_eq!(
            asked(&health, "/livez/poststarthook/a").await,
            (500, "internal server error: not finished\n".to_owned())
        );
        done.tell();
        let all = "[+]ping ok\n[+]poststarthook/a ok\n[+]shutdown ok\nreadyz check passed\n";
        assert_eq!(asked(&health, "/readyz?verbose").await, (200, all.to_owned()));
        stopping.0.cancel();
        assert_eq!(asked(&health, "/readyz").await.0, 500);
        assert_eq!(asked(&health, "/readyz?exclude=shutdown").await, (200, "ok".to_owned()));
        let unknown = asked(&health, "/livez?verbose&exclude=x").await.1;
        assert!(unknown.contains("warn: some health checks cannot be excluded: no matches for \"x\"\n"), "{unknown}");
        assert_eq!(asked(&health, "/livez/shutdown").await.0, 404);
        assert_eq!(asked(&health, "/version").await.0, 404);

        let health = health.with_optional(Arc::new(Hook::new("optional").0));
        for (url, code) in
            [("/livez", 200), ("/livez?include=x", 200), ("/livez?include=optional", 500), ("/livez/optional", 500)]
        {
            assert_eq!(asked(&health, url).await.0, code, "{url}");
        }
    }
}
