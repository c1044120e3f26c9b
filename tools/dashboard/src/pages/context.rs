//! Says which cluster a page shows and as whom, and offers the other contexts.

use std::collections::BTreeSet;
use std::time::Duration;

use maud::{Html, html};

use crate::Cluster;
use crate::contexts::{Contexts, HOW_TO_SWITCH};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

const BAR_REFRESH: Duration = Duration::from_secs(10);

/// Keeps the regions `context` and `login` current.
pub(super) async fn follow(view: &View) {
    let Ok(cluster) = view.cluster() else { return };
    view.set("context", Ok(bar(view, cluster, &cluster.known_user()))).await;
    let named = view.live("context", BAR_REFRESH, || async { Ok(bar(view, cluster, &cluster.user().await)) });
    tokio::join!(named, follow_login(view, cluster));
}

async fn follow_login(view: &View, cluster: &Cluster) {
    let advice = "Complete it in the browser, or in the terminal that runs the dashboard.";
    // A quick renewal is not worth a notice.
    let mut was_waiting = cluster.session.client.is_logging_in();
    loop {
        let is_waiting = cluster.session.client.is_logging_in();
        let notice = (was_waiting && is_waiting).then(|| ui::notice(Tone::Lead, "Waiting for your login", advice));
        view.set("login", Ok(notice.unwrap_or_default())).await;
        was_waiting = is_waiting;
        tokio::time::sleep(REFRESH / 2).await;
    }
}

fn bar(view: &View, cluster: &Cluster, user: &str) -> Html {
    let contexts = view.settings.cluster.as_ref().and_then(|first| first.contexts.as_ref());
    let mut names: BTreeSet<_> = contexts.into_iter().flat_map(Contexts::names).collect();
    names.insert(cluster.label().to_owned());
    html! {
        @if names.len() > 1 && view.settings.all_contexts {
            select aria-label="Context" title=(cluster.config.server) autocomplete="off" {
                @for name in &names { option value=(name) selected[name == cluster.label()] { (name) } }
            }
        } @else {
            b title={ (cluster.config.server) @if names.len() > 1 { "\n" (HOW_TO_SWITCH) } } { (cluster.label()) }
        }
        span.soft title=(user) { "as " (user) }
    }
}

/// Where an action takes effect. The namespace may be empty.
pub(crate) async fn destination(cluster: &Cluster, namespace: &str) -> Html {
    let user = cluster.user().await;
    html! {
        dl.pairs.destination {
            dt { "Context" } dd { b { (cluster.label()) } @if !cluster.context().is_empty() { " " span.soft { (cluster.config.server) } } }
            dt { "User" } dd { (user) }
            @if !namespace.is_empty() { dt { "Namespace" } dd { (namespace) } }
        }
    }
}
