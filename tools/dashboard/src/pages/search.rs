//! All kinds by group, and the search for kinds and for objects by name.

use std::collections::BTreeMap;

use fairlead_client::rest::{ListOptions, Resource};
use fairlead_inspect::{KindInfo, Target};
use futures::future::join_all;
use maud::{Html, html};

use crate::cluster::{APISERVER, READ_TIMEOUT, page};
use crate::problem::{Cause, Result, within};
use crate::view::{REFRESH, View, long_rest};
use crate::{Cluster, ui};

const MATCHES_PER_KIND_MAX: usize = 10;
const KINDS_AT_ONCE: usize = 6;
const CHUNK_OBJECTS: u32 = 500;

pub(super) async fn show(view: &View) -> Result<()> {
    let mut is_first = true;
    loop {
        let started = tokio::time::Instant::now();
        search(view, std::mem::take(&mut is_first)).await?;
        tokio::time::sleep(long_rest(started, REFRESH)).await;
    }
}

/// Only the first search shows its progress, so that later ones take no results away while they run.
async fn search(view: &View, is_first: bool) -> Result<()> {
    let (cluster, text) = (view.cluster()?, view.get("q").trim().to_lowercase());
    let kinds = within(READ_TIMEOUT, APISERVER, cluster.session.rediscover()).await?;
    let kinds: Vec<&KindInfo> =
        kinds.iter().filter(|kind| kind.preferred && kind.verbs.iter().any(|verb| verb == "list")).collect();
    if view.path == "/kinds" || text.is_empty() {
        let heading =
            ui::heading("All kinds", "Everything that the apiserver lists, custom resources included", html! {});
        view.layout(html! { (heading) (groups(&kinds, "")) }).await;
        return Ok(());
    }
    let namespace = view.namespace().await?;
    let heading = ui::heading(&format!("Search: {text}"), &super::scope_name(namespace), html! {});
    view.layout(html! { (heading) (groups(&kinds, &text)) (ui::card("Objects", ui::region("found"))) }).await;
    let is_stored = |kind: &&&KindInfo| kind.resource.kind != "Event" && kind.verbs.iter().any(|verb| verb == "watch");
    let searched: Vec<&Resource> = kinds.iter().filter(is_stored).map(|kind| &kind.resource).collect();
    let (mut found, mut forbidden) = (Vec::new(), 0);
    for batch in searched.chunks(KINDS_AT_ONCE) {
        let lists: Vec<_> = batch.iter().map(|resource| matches(cluster, resource, namespace, &text)).collect();
        for list in join_all(lists).await {
            match list {
                Ok(targets) => found.extend(ui::non_empty(items(&targets, &text))),
                Err(problem) if problem.cause == Cause::Forbidden => forbidden += 1,
                Err(problem) => found.push(html! { li { p { (problem.message) } } }),
            }
        }
        if is_first {
            view.set("found", Ok(html! { ul.feed { @for item in &found { (item) } } footer { "Searching…" } })).await;
        }
    }
    let result = html! {
        ul.feed { @for item in &found { (item) } }
        @if found.is_empty() { (ui::empty("No object's name contains this text.")) }
        @if forbidden > 0 { footer { (forbidden) " kinds were not searched, because you may not list them." } }
    };
    view.set("found", Ok(result)).await;
    Ok(())
}

fn groups(kinds: &[&KindInfo], text: &str) -> Html {
    let mut groups: BTreeMap<&str, Vec<&Resource>> = BTreeMap::new();
    for kind in
        kinds.iter().filter(|kind| kind.resource.name.contains(text) || kind.aliases.iter().any(|alias| alias == text))
    {
        groups.entry(&kind.resource.group_version.group).or_default().push(&kind.resource);
    }
    html! {
        @if !groups.is_empty() {
            section.card { dl.pairs { @for (group, resources) in groups {
                dt { @if group.is_empty() { "core" } (group) }
                dd.chips { @for resource in resources { a href=(ui::list_url(resource)) { (ui::plural(resource)) } } }
            } } }
        }
    }
}

fn items(targets: &[Target], text: &str) -> Html {
    html! {
        @for target in targets.iter().take(MATCHES_PER_KIND_MAX) { li { div { (ui::link(target)) } span.soft { (target.namespace) } } }
        @if let Some(Target { resource, .. }) = targets.get(MATCHES_PER_KIND_MAX) {
            li { a href={ (ui::list_url(resource)) "?" (crate::view::query(&[("q", text)])) } { "More " (ui::plural(resource)) "…" } }
        }
    }
}

async fn matches(cluster: &Cluster, resource: &Resource, namespace: &str, text: &str) -> Result<Vec<Target>> {
    let (api, mut found) = (cluster.api(resource, namespace).metadata(), Vec::new());
    let mut options = ListOptions { limit: CHUNK_OBJECTS, ..ListOptions::default() };
    loop {
        let list = page(&api, &options).await?;
        found.extend(
            list.items
                .iter()
                .filter(|each| each.name().to_lowercase().contains(text))
                .map(|each| ui::target(resource, each)),
        );
        options.continued = list.continued;
        if options.continued.is_empty() || found.len() > MATCHES_PER_KIND_MAX {
            return Ok(found);
        }
    }
}
