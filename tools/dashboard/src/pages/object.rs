//! An object's page: its heading, its tabs, and the dialog of an action. Logs, history and `why` work for a deleted object too.

use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_typed::core_v1::Pod;
use maud::{Html, html};

use super::{details, events, explain, list, logs, terminal, tree};
use crate::cluster::{pods_of, resource_kind};
use crate::problem::{Cause, Result};
use crate::table::Source;
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};
use crate::{actions, health, manifest};

/// The object that a tab shows.
pub(super) struct Page<'a> {
    pub(super) view: &'a View,
    pub(super) target: &'a Target,
    /// The heading, the tabs and the dialog.
    top: Html,
}

impl Page<'_> {
    pub(super) async fn layout(&self, body: Html) {
        self.view.layout(html! { (self.top) (body) }).await;
    }
}

fn tabs(view: &View, target: &Target) -> Vec<&'static str> {
    let own: &[&str] = match resource_kind(&target.resource) {
        ("", "Pod") if !view.settings.read_only => &["Logs", "Terminal"],
        ("", "Pod") | ("batch", "CronJob") => &["Logs"],
        ("apps", "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet") | ("batch", "Job") | ("", "Service") => {
            &["Pods", "Logs"]
        }
        ("", "Node") => &["Pods"],
        _ => &[],
    };
    [&["Summary"][..], own, &["YAML", "Why", "History", "Trace"]].concat()
}

pub(super) async fn show(view: &View, target: &Target) -> Result<()> {
    let (tab, path) = (view.find("tab").unwrap_or("summary"), &view.path);
    let selected = if tab == "edit" { "yaml" } else { tab };
    let dialog = actions::dialog(view, target).await?;
    let top = html! {
        header.heading {
            p.soft {
                a href=(ui::list_url(&target.resource)) { (ui::plural(&target.resource)) } @if target.resource.namespaced { " / " (target.namespace) }
            }
            h1 { (target.name) }
            (ui::region("state"))
        }
        nav.tabs aria-label="Views of the object" { @for label in tabs(view, target) {
            a href={ (path) "?tab=" (label.to_lowercase()) } aria-current=[label.eq_ignore_ascii_case(selected).then_some("page")] { (label) }
        } }
        div #dialog { (dialog) }
    };
    let page = Page { view, target, top };
    let body = async {
        while let Err(problem) = show_tab(&page, tab).await {
            match problem.cause {
                Cause::Unavailable => view.set("main", Err(problem)).await,
                _ => page.layout(html! { (problem) }).await,
            }
            tokio::time::sleep(REFRESH).await;
        }
    };
    tokio::join!(body, view.live("state", REFRESH / 2, || state(view, target)));
    Ok(())
}

async fn state(view: &View, target: &Target) -> Result<Html> {
    match view.cluster()?.get(target).await {
        Ok(object) => Ok(
            html! { @if let Some(health) = health::of(&object) { (health) } div.tools { (actions::buttons(view, &object)) } },
        ),
        Err(problem) if problem.cause == Cause::NotFound => Ok(ui::pill(Tone::Soft, "Does not exist")),
        Err(problem) if problem.cause == Cause::Forbidden => Ok(ui::pill(Tone::Soft, "Not permitted")),
        Err(problem) => Err(problem),
    }
}

async fn show_tab(page: &Page<'_>, tab: &str) -> Result<()> {
    let (view, target, cluster) = (page.view, page.target, page.view.cluster()?);
    let content = match tab {
        "summary" => {
            let side = html! { (ui::card("Owners and dependents", ui::region("tree"))) (ui::card("Events", ui::region("events"))) };
            page.layout(html! { div.columns.uneven { (ui::region("details")) div { (side) } } }).await;
            // The lists for the tree and the Events must not delay the object itself.
            view.set("details", details::render(view, target).await).await;
            tokio::join!(
                view.live("details", REFRESH, || details::render(view, target)),
                view.live("tree", REFRESH, || tree::render(cluster, target)),
                events::follow(view, target),
            );
            return Ok(());
        }
        "pods" => {
            let selection = pods_of(&cluster.get(target).await?)
                .ok_or_else(|| Cause::NotFound.with("This object selects no pods."))?;
            page.layout(ui::card("", ui::region("list"))).await;
            list::follow(
                view,
                &Source { cluster, resource: &resource::<Pod>(), namespace: &target.namespace, selection },
            )
            .await
        }
        "logs" => return Box::pin(logs::show(page)).await,
        "terminal" => return terminal::show(page).await,
        "edit" => {
            page.layout(actions::edit::form(view, target).await?).await;
            return Ok(());
        }
        "yaml" => view.live("content", REFRESH, || yaml(view, target)),
        // For a namespace it lists all that is in it.
        "why" if target.resource.kind == "Namespace" => {
            view.live("content", REFRESH * 5, || explain::why(view, target))
        }
        "why" => view.live("content", REFRESH, || explain::why(view, target)),
        "history" => view.live("content", REFRESH, || explain::history(view, target)),
        "trace" => view.live("content", REFRESH, || explain::trace(view, target)),
        _ => return Err(Cause::NotFound.with("There is no such tab.")),
    };
    page.layout(ui::region("content")).await;
    content.await;
    Ok(())
}

async fn yaml(view: &View, target: &Target) -> Result<Html> {
    let object = manifest::json(&view.cluster()?.get(target).await?)?;
    Ok(html! {
        @if manifest::has_secret(&object) { div.tools.above { (ui::reveal(view)) } }
        (ui::card("", manifest::code(&manifest::yaml(object, view.has("reveal")))))
    })
}
