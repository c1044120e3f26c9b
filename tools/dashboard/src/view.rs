//! One request's parameters, and its stream of events to the browser.
//!
//! Each stream has its own task and queues one event. A tab that stops reading holds up only that task, which is dropped with its
//! watches after [`STALL_MAX`]; the tab reconnects when it wakes up.

use std::collections::HashMap;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use fairlead_http::Body;
use fairlead_task::BoxFuture;
use maud::{Html, ToHtml as _};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::problem::{Cause, Result};
use crate::vitals::Vitals;
use crate::{Cluster, Settings, Store, lock};

const STALL_MAX: Duration = Duration::from_secs(30);
/// The script takes three missed heartbeats for a lost connection.
const HEARTBEAT: Duration = Duration::from_secs(5);
/// The usual time between two refreshes of a region.
pub(crate) const REFRESH: Duration = Duration::from_secs(2);
const REST_MAX: Duration = Duration::from_secs(5);
const LONG_REST_MAX: Duration = Duration::from_secs(30);

/// An instruction to the script.
#[derive(Serialize)]
#[serde(tag = "do", rename_all = "lowercase")]
pub(crate) enum Event<'a> {
    Set {
        id: &'a str,
        html: &'a str,
    },
    Append {
        id: &'a str,
        html: &'a str,
    },
    /// Keeps the region's content and marks it; `html` is for a region without any.
    Stale {
        id: &'a str,
        html: &'a str,
        reason: &'a str,
    },
    Go {
        url: &'a str,
        message: &'a str,
    },
}

pub(crate) struct View {
    pub(crate) settings: Arc<Settings>,
    /// The cluster of the request's context, unless that is the settings' own.
    other: Option<Arc<Cluster>>,
    pub(crate) path: String,
    parameters: Vec<(String, String)>,
    events: mpsc::Sender<Bytes>,
    stalled: CancellationToken,
    /// The hash of each region's last event.
    sent: Mutex<HashMap<&'static str, u64>>,
    hasher: RandomState,
    pub(crate) vitals: Vitals,
}

impl View {
    /// Runs `produce` for as long as the returned body is read.
    pub(crate) fn stream(
        settings: Arc<Settings>,
        other: Option<Arc<Cluster>>,
        path: &str,
        query: &[u8],
        produce: fn(&View) -> BoxFuture<'_, ()>,
    ) -> Body {
        let (events, receiver) = mpsc::channel(1);
        // A Secret can hold a credential with which its reader could write.
        let is_allowed = |(name, _): &(String, String)| !settings.read_only || name != "reveal";
        let parameters = form_urlencoded::parse(query).into_owned().filter(is_allowed).collect();
        let path = path.to_owned();
        let (stalled, sent, hasher, vitals) = Default::default();
        let view = View { settings, other, path, parameters, events, stalled, sent, hasher, vitals };
        let task = fairlead_task::spawn(async move {
            view.stalled.run_until_cancelled(produce(&view)).await;
        });
        Body::from_stream(futures::stream::unfold((receiver, AbortOnDropHandle::new(task)), |mut state| async move {
            let event = tokio::time::timeout(HEARTBEAT, state.0.recv()).await;
            Some((Ok::<_, Infallible>(event.unwrap_or(Some(Bytes::from_static(b":\n\n")))?), state))
        }))
    }

    pub(crate) fn cluster(&self) -> Result<&Cluster> {
        let missing = || Cause::NotConfigured.with("Start the dashboard with --kubeconfig to see a cluster.");
        self.other.as_deref().or(self.settings.cluster.as_ref()).ok_or_else(missing)
    }

    /// Whether the page reads the Kubernetes API.
    pub(crate) fn needs_cluster(&self) -> bool {
        self.settings.cluster.is_some() && !matches!(self.path.as_str(), "/store" | "/keys" | "/clients" | "/demo")
    }

    /// Whether this is the page of the store's members.
    pub(crate) fn shows_store(&self) -> bool {
        self.path == "/store" || (self.path == "/" && self.settings.cluster.is_none())
    }

    pub(crate) fn store(&self) -> Result<&Store> {
        if let (Some(_), Some(first), Some(_)) = (&self.other, &self.settings.cluster, &self.settings.store) {
            return Err(Cause::NotConfigured
                .with(format!("The dashboard has only the store of the context {}.", first.label())));
        }
        let advice = "The store has its own credentials. Start the dashboard with etcdctl's --endpoints, --cacert, --cert and --key.";
        self.settings.store.as_ref().ok_or_else(|| Cause::NotConfigured.with(advice))
    }

    /// The selected namespace; empty for all.
    pub(crate) async fn namespace(&self) -> Result<&str> {
        match self.find("ns") {
            Some(namespace) => Ok(namespace.trim()),
            None => self.cluster()?.default_scope().await,
        }
    }

    /// The last parameter of this name.
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.parameters.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        !self.get(name).is_empty()
    }

    /// This view's URL with parameters replaced. An empty value removes one.
    pub(crate) fn with(&self, changes: &[(&str, &str)]) -> String {
        let kept = self.parameters.iter().filter(|(key, _)| !changes.iter().any(|(changed, _)| changed == key));
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs(kept).extend_pairs(changes.iter().filter(|(_, value)| !value.is_empty()));
        format!("{}?{}", self.path, query.finish())
    }

    pub(crate) async fn send(&self, event: &Event<'_>) {
        let json = serde_json::to_string(event).expect("events hold only strings");
        if self.events.send_timeout(format!("data: {json}\n\n").into(), STALL_MAX).await.is_err() {
            self.stalled.cancel();
            std::future::pending::<()>().await;
        }
    }

    /// Sets a region's content, unless it has that content already.
    pub(crate) async fn set(&self, id: &'static str, mut content: Result<Html>) {
        if let (Err(problem), Ok(cluster)) = (&mut content, self.cluster())
            && problem.cause == Cause::Unavailable
            && self.needs_cluster()
            && cluster.session.client.is_logging_in()
        {
            problem.message = "waiting for your login".to_owned();
        }
        let (html, problem) = match content {
            Ok(html) => (html.into_string(), None),
            Err(problem) => (problem.to_html().into_string(), Some(problem)),
        };
        let hash = self.hasher.hash_one(&html);
        let previous = lock(&self.sent).insert(id, hash);
        if previous == Some(hash) {
            return;
        }
        let event = match &problem {
            Some(problem) if problem.cause == Cause::Unavailable => {
                Event::Stale { id, html: &html, reason: &problem.message }
            }
            _ => Event::Set { id, html: &html },
        };
        self.send(&event).await;
    }

    /// Sets the page's layout, which has the places of its regions.
    pub(crate) async fn layout(&self, layout: Html) {
        self.set("main", Ok(layout)).await;
    }

    /// Renders a region again and again. It never returns.
    pub(crate) fn live<'a, F>(
        &'a self,
        id: &'static str,
        every: Duration,
        render: impl Fn() -> F + Send + 'a,
    ) -> BoxFuture<'a, ()>
    where
        F: Future<Output = Result<Html>> + Send + 'a,
    {
        Box::pin(self.refresh(id, every, Box::new(move || Box::pin(render()))))
    }

    async fn refresh<'a>(&self, id: &'static str, every: Duration, render: Renderer<'a>) {
        loop {
            let started = Instant::now();
            let rendering = render();
            let content = rendering.await;
            let pause = if content.is_ok() { rest(started, every) } else { REFRESH };
            self.set(id, content).await;
            sleep(pause).await;
        }
    }
}

type Renderer<'a> = Box<dyn Fn() -> BoxFuture<'a, Result<Html>> + Send + 'a>;

/// The pause after a refresh, which is longer after an expensive one.
pub(crate) fn rest(started: Instant, least: Duration) -> Duration {
    (started.elapsed() * 3).min(REST_MAX).max(least)
}

/// The pause after reading whole lists.
pub(crate) fn long_rest(started: Instant, least: Duration) -> Duration {
    (started.elapsed() * 19).min(LONG_REST_MAX).max(least)
}

/// Encodes the pairs whose value is not empty.
pub(crate) fn query(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs.iter().filter(|(_, value)| !value.is_empty()))
        .finish()
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stalled_stream_queues_one_event_and_its_task_is_dropped() {
        let settings = Arc::new(Settings::default());
        let body = View::stream(Arc::clone(&settings), None, "/", b"", |view| {
            Box::pin(async move {
                loop {
                    view.send(&Event::Append { id: "lines", html: "x" }).await;
                }
            })
        });
        sleep(STALL_MAX * 2).await;
        assert_eq!(Arc::strong_count(&settings), 1);
        assert_eq!(
            body.collect().await.unwrap().to_bytes(),
            "data: {\"do\":\"append\",\"id\":\"lines\",\"html\":\"x\"}\n\n"
        );
    }

    #[tokio::test]
    async fn a_read_only_view_neither_reveals_secrets_nor_offers_to() {
        for read_only in [false, true] {
            let settings = Arc::new(Settings { read_only, ..Settings::default() });
            let body = View::stream(settings, None, "/", b"reveal=1&%72eveal=1", |view| {
                Box::pin(async move {
                    let html = format!("{} {}", view.has("reveal"), crate::ui::reveal(view).into_string());
                    view.send(&Event::Set { id: "main", html: &html }).await;
                })
            });
            let sent = String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap();
            assert_eq!([sent.contains("true"), sent.contains("secret values")], [!read_only; 2], "{sent}");
        }
    }
}
