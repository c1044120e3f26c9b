//! What every page rests on: that the apiserver responds, that the store accepts writes, and that the namespace exists.
//!
//! A watch does not reveal a server that hangs, and a region may wait long for its own read. So each tab checks these itself.

use std::sync::Mutex;
use std::time::Duration;

use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_store_health::Health;
use fairlead_typed::core_v1::Namespace;
use maud::{Html, html};
use tokio::time::{sleep, timeout};

use crate::cluster::{APISERVER, READ_TIMEOUT};
use crate::problem::{Cause, Problem, Result, within};
use crate::store::{Member, Observer, STATUS_INTERVAL};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};
use crate::{Cluster, lock};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A page is marked as stale while the apiserver's response takes longer.
const HEARTBEAT_LATE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Vitals {
    pub(crate) store: Observer,
    store_by_apiserver: Mutex<Option<Health>>,
    silence: Mutex<Option<Problem>>,
}

/// The store's health by its members, or else by the apiserver. `None` until it is first known.
pub(crate) fn store_health(view: &View) -> Option<Health> {
    match by_members(view)? {
        (health, true) => Some(health),
        (health, false) if !view.needs_cluster() => Some(health),
        _ => lock(&view.vitals.store_by_apiserver).clone(),
    }
}

/// Waits for the first check.
pub(crate) async fn known_store_health(view: &View) -> Health {
    loop {
        if let Some(health) = store_health(view) {
            return health;
        }
        sleep(STATUS_INTERVAL / 10).await;
    }
}

/// Also whether that settles it. Members that cannot be reached from here may still serve the apiserver.
fn by_members(view: &View) -> Option<(Health, bool)> {
    let store = match view.store() {
        Ok(store) => store,
        Err(problem) => return Some((Health::Unchecked(problem.message), false)),
    };
    let seen = view.vitals.store.observation(store)?;
    let health = seen.health();
    let is_settled = !matches!(health, Health::Unchecked(_)) && seen.members.iter().any(Member::responds);
    Some((health, is_settled))
}

/// Keeps the regions `vitals`, `alert` and `missing` current. It never returns.
pub(crate) async fn follow(view: &View) {
    let observe = async {
        if let Ok(store) = view.store() {
            view.vitals.store.run(store, view.shows_store()).await;
        }
    };
    let check_cluster = async {
        match view.cluster() {
            Ok(cluster) if view.needs_cluster() => {
                let namespace = view.live("missing", REFRESH * 2, || missing_namespace(view, cluster));
                tokio::join!(heartbeat(view, cluster), ask_apiserver(view, cluster), namespace);
            }
            _ => view.set("missing", Ok(html! {})).await,
        }
    };
    tokio::join!(observe, check_cluster, publish(view));
}

async fn publish(view: &View) {
    loop {
        let health = store_health(view);
        view.set("vitals", outage(view, health.as_ref()).map_or(Ok(html! {}), Err)).await;
        // These pages say it themselves.
        if view.shows_store() || view.path == "/demo" {
            view.set("alert", Ok(html! {})).await;
        } else if let Some(health) = health {
            view.set("alert", Ok(alert(&health, &health.cause(), view.store().is_ok()))).await;
        }
        sleep(STATUS_INTERVAL).await;
    }
}

/// Why nothing that the page has from the apiserver is current.
fn outage(view: &View, store: Option<&Health>) -> Option<Problem> {
    let cluster = view.cluster().ok().filter(|_| view.needs_cluster())?;
    match store {
        Some(Health::NoQuorum(_)) => Some(Cause::Unavailable.with("no quorum is visible in the store")),
        _ => lock(&view.vitals.silence).clone().filter(|_| !cluster.session.client.is_logging_in()),
    }
}

/// Empty unless writes fail.
pub(crate) fn alert(health: &Health, cause: &str, links: bool) -> Html {
    html! {
        @if let Some(remedy) = health.remedy() {
            div.notice.bad {
                strong { (health.title()) } " " span { (ui::clip(cause, 1000)) "." }
                p {
                    span {
                        @for (index, part) in remedy.advice.split('`').enumerate() { @if index % 2 == 1 { code { (part) } } @else { (part) } }
                        " The manual has the steps in " code { (remedy.runbook) } ". "
                    }
                    @if links { a href="/store" { "Show the members" } }
                }
            }
        }
    }
}

async fn heartbeat(view: &View, cluster: &Cluster) {
    let client = &cluster.session.client;
    loop {
        let request = within(READ_TIMEOUT, APISERVER, client.get_raw("/version".to_owned(), String::new(), "*/*"));
        let mut request = std::pin::pin!(request);
        let response = match timeout(HEARTBEAT_LATE, &mut request).await {
            Ok(response) => response,
            Err(_) => {
                let late = Cause::Unavailable.with(format!("no response from {APISERVER} for over {HEARTBEAT_LATE:?}"));
                *lock(&view.vitals.silence) = Some(late);
                request.await
            }
        };
        *lock(&view.vitals.silence) = response.err().filter(|problem| problem.cause == Cause::Unavailable);
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

async fn ask_apiserver(view: &View, cluster: &Cluster) {
    loop {
        let health = match by_members(view) {
            Some((_, false)) => Some(fairlead_inspect::store::health(&cluster.session).await),
            _ => None,
        };
        let pause = if health.is_some() { REFRESH } else { STATUS_INTERVAL };
        *lock(&view.vitals.store_by_apiserver) = health;
        sleep(pause).await;
    }
}

/// Any other failure says nothing about the namespace.
async fn missing_namespace(view: &View, cluster: &Cluster) -> Result<Html> {
    let name = view.namespace().await.unwrap_or_default();
    let is_missing = !name.is_empty()
        && (cluster.get(&Target::new(resource::<Namespace>(), "", name)).await)
            .is_err_and(|problem| problem.cause == Cause::NotFound);
    Ok(
        html! { @if is_missing { (ui::notice(Tone::Warn, "No such namespace", &format!("The cluster has no namespace {name:?}."))) } },
    )
}
