//! The pages, by path. Each sets its layout, then keeps its regions current.

mod attention;
mod clients;
pub(crate) mod context;
mod demo;
mod details;
pub(crate) mod events;
mod explain;
mod federation;
pub(crate) mod keys;
mod list;
mod logs;
mod object;
mod overview;
mod plane;
mod search;
mod store;
mod terminal;
mod tree;

use std::time::Duration;

use fairlead_client::rest::Selection;
use fairlead_client::typed::resource;
use fairlead_inspect::Target;
use fairlead_typed::core_v1::Namespace;
use maud::{Html, html};

use crate::problem::{Cause, Result};
use crate::view::{REFRESH, View};

const NAMESPACES_SUGGESTED_MAX: u32 = 300;

/// Never returns.
pub(crate) async fn show(view: &View) {
    let page = async {
        while let Err(problem) = route(view).await {
            view.set("main", Err(problem)).await;
            tokio::time::sleep(REFRESH).await;
        }
    };
    let scope = view.live("scope", Duration::from_secs(10), || scope(view));
    tokio::join!(context::follow(view), Box::pin(crate::vitals::follow(view)), page, scope);
}

async fn route(view: &View) -> Result<()> {
    if view.needs_cluster() {
        view.cluster()?.session.client.log_in().await?;
    }
    match view.path.as_str() {
        "/" if view.settings.cluster.is_some() => Box::pin(overview::show(view)).await,
        "/" | "/store" => Box::pin(store::show(view)).await,
        "/keys" => Box::pin(keys::show(view)).await,
        "/clients" => Box::pin(clients::show(view)).await,
        "/plane" => Box::pin(plane::show(view)).await,
        "/federation" => Box::pin(federation::show(view)).await,
        "/demo" => demo::show(view).await,
        "/kinds" | "/search" => Box::pin(search::show(view)).await,
        "/create" => crate::actions::create::show(view).await,
        _ => match target(view).await? {
            target if target.name.is_empty() => Box::pin(list::show(view, &target.resource)).await,
            target => Box::pin(object::show(view, &target)).await,
        },
    }
}

/// Resolves a path from [`crate::ui::url`]. A list has no name.
pub(crate) async fn target(view: &View) -> Result<Target> {
    let unknown = || Cause::NotFound.with("There is no such page.");
    let decode = |part: &str| form_urlencoded::parse(part.as_bytes()).map(|(text, _)| text).collect::<String>();
    let parts: Vec<_> = view.path.strip_prefix("/r/").ok_or_else(unknown)?.split('/').map(decode).collect();
    let resource = view.cluster()?.resource(&parts[0]).await?;
    match &parts[1..] {
        rest if rest.iter().any(|part| matches!(part.as_str(), "" | "." | "..") || part.contains('/')) => {
            Err(unknown())
        }
        [] => Ok(Target::new(resource, "", "")),
        [name] if !resource.namespaced => Ok(Target::new(resource, "", name)),
        [namespace, name] => Ok(Target::new(resource, namespace, name)),
        _ => Err(unknown()),
    }
}

/// The namespace is free text, so it works without the right to list namespaces, and without an apiserver.
async fn scope(view: &View) -> Result<Html> {
    let listed =
        view.cluster()?.first(&resource::<Namespace>(), "", Selection::default(), NAMESPACES_SUGGESTED_MAX).await;
    let namespace = view.namespace().await.unwrap_or_default();
    Ok(html! {
        input type="search" name="ns" value=(namespace) list="namespaces" placeholder="All namespaces" aria-label="Namespace" autocomplete="off";
        datalist #namespaces { @for each in &listed.unwrap_or_default().items { option value=(each.name()) {} } }
    })
}

fn scope_name(namespace: &str) -> String {
    if namespace.is_empty() { "All namespaces".to_owned() } else { format!("Namespace {namespace}") }
}
