//! The first page: what is wrong and why, usage, nodes, and recent changes and warnings.

use std::time::Duration;

use fairlead_client::rest::{Resource, Selection};
use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Node;
use futures::future::join_all;
use maud::{Html, html};

use crate::cluster::{APISERVER, resource_kind};
use crate::monitor::{self, KINDS, NODE_METRICS, State, Summary, Usage};
use crate::problem::{Cause, Result, within};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};
use crate::{Cluster, chart, health, lock};

const NODES_SHOWN_MAX: u32 = 8;
const CHANGES_SHOWN_MAX: usize = 10;
const LOADING_REFRESH: Duration = Duration::from_millis(50);

pub(super) async fn show(view: &View) -> Result<()> {
    let (cluster, namespace) = (view.cluster()?, view.namespace().await?);
    let monitor = cluster.monitors.of(&cluster.session, namespace);
    let layout = html! {
        (ui::heading("Overview", &format!("{} · {}", super::scope_name(namespace), cluster.config.server), html! {}))
        (ui::region("tiles"))
        (ui::card("Needs attention", ui::region("problems")))
        (ui::region("usage"))
        (ui::card("Nodes", ui::region("nodes")))
        div.columns { (ui::card("Recent changes", ui::region("changes"))) (ui::card("Warnings", ui::region("warnings"))) }
    };
    view.layout(layout).await;
    let watched = async {
        // The other regions combine the kinds, so they wait for all.
        while lock(&monitor.state).kinds.iter().any(Option::is_none) {
            let tiles = tiles(&lock(&monitor.state));
            view.set("tiles", tiles).await;
            tokio::time::sleep(LOADING_REFRESH).await;
        }
        let monitor = &*monitor;
        let region = |id, render: fn(&State) -> Result<Html>| {
            view.live(id, REFRESH / 2, move || std::future::ready(render(&lock(&monitor.state))))
        };
        let problems = view.live("problems", REFRESH, || super::attention::render(view, monitor));
        join_all([
            region("tiles", tiles),
            region("usage", usage),
            region("changes", changes),
            region("warnings", warnings),
            problems,
        ])
        .await
    };
    tokio::join!(watched, view.live("nodes", REFRESH, || nodes(cluster)));
    Ok(())
}

/// The kinds that can be listed, by their index in [`KINDS`].
pub(super) fn summaries(state: &State) -> Result<Vec<(usize, &Summary)>> {
    let (mut readable, mut problems) = (Vec::new(), Vec::new());
    for (index, kind) in state.kinds.iter().enumerate() {
        match kind {
            Some(Ok(summary)) => readable.push((index, summary)),
            Some(Err(problem)) => problems.push(problem),
            None => {}
        }
    }
    // A single kind may fail because of one unreadable object.
    let outage = problems.iter().filter(|problem| problem.cause == Cause::Unavailable).nth(1);
    outage
        .or(problems.first().filter(|_| problems.len() == KINDS.len()))
        .map_or(Ok(readable), |problem| Err((*problem).clone()))
}

fn tiles(state: &State) -> Result<Html> {
    summaries(state)?;
    let tile = |resource: &Resource, kind: &Option<Result<Summary>>| {
        let (count, tone, note) = match kind {
            _ if matches!(&*resource.kind, "Namespace" | "Event" | "PersistentVolumeClaim") => return html! {},
            Some(Err(_)) => return html! {},
            None => ("…".to_owned(), Tone::Soft, "Still reading".to_owned()),
            Some(Ok(summary)) => {
                let (tone, note) = verdict(state, resource, summary);
                (summary.count.to_string(), tone, note)
            }
        };
        html! { a href=(ui::list_url(resource)) { (ui::tile(&ui::plural(resource), &count, tone, &note)) } }
    };
    Ok(html! { div.tiles { @for (resource, kind) in KINDS.iter().zip(&state.kinds) { (tile(resource, kind)) } } })
}

fn verdict(state: &State, resource: &Resource, summary: &Summary) -> (Tone, String) {
    let surveyed = state.findings().map(|finding| &finding.object).filter(|object| {
        resource_kind(resource) == (&object.group, &object.kind)
            && !summary.unhealthy.contains_key(&(object.namespace.clone(), object.name.clone()))
    });
    let needs_survey = matches!(&*resource.kind, "Service" | "Ingress");
    let (tone, note) = match (summary.unhealthy.len() + surveyed.count(), &state.survey) {
        _ if summary.count == 0 => (Tone::Soft, "none"),
        (0, None | Some(Err(_))) if needs_survey => (Tone::Soft, "not checked"),
        (0, Some(Ok(report))) if needs_survey && !report.notes.is_empty() => (Tone::Soft, "partly checked"),
        (0, _) => (Tone::Ok, "all healthy"),
        (unhealthy, _) => return (Tone::Bad, format!("{unhealthy} unhealthy")),
    };
    (tone, note.to_owned())
}

fn usage(state: &State) -> Result<Html> {
    let chart = |tone, value: fn(&Usage) -> f64, format: fn(f64) -> String| {
        let samples: Vec<_> = state.samples.iter().map(|(at, usage)| (*at, value(usage))).collect();
        match &state.sample_problem {
            Some(problem) => ui::notice(Tone::Soft, "No metrics", problem),
            None => chart::area(tone, &samples, format, "in use"),
        }
    };
    Ok(html! {
        div.columns {
            (ui::card("CPU", chart(Tone::Lead, |usage| usage.cores, ui::cores)))
            (ui::card("Memory", chart(Tone::Ok, |usage| usage.bytes, ui::bytes)))
        }
    })
}

fn changes(state: &State) -> Result<Html> {
    let mut changes: Vec<_> = summaries(state)?.into_iter().flat_map(|(_, summary)| &summary.changes).collect();
    changes.sort_by_key(|change| std::cmp::Reverse(change.at));
    Ok(html! {
        @if changes.is_empty() { (ui::empty("Nothing has changed.")) }
        ul.feed { @for change in changes.iter().take(CHANGES_SHOWN_MAX) {
            li { div { (ui::link(&change.target)) " " (change.what) } time { (ui::ago(change.at)) } }
        } }
    })
}

fn warnings(state: &State) -> Result<Html> {
    let [.., Some(events)] = &state.kinds else { return Ok(html! {}) };
    Ok(super::events::feed(&events.as_ref().map_err(Clone::clone)?.warnings, true, "No recent warnings."))
}

async fn nodes(cluster: &Cluster) -> Result<Html> {
    let list = cluster.first(&resource::<Node>(), "", Selection::default(), NODES_SHOWN_MAX).await?;
    let (api, mut metrics) = (cluster.api(&NODE_METRICS, ""), Vec::new());
    for node in &list.items {
        metrics.push(within(REFRESH, APISERVER, api.get(node.name())));
    }
    let metrics = join_all(metrics).await;
    let rows = html! {
        @for (node, metrics) in list.items.iter().map(Node::from_ref).zip(metrics) {
            @let total = |name| node.status().allocatable().get(name).map_or(0.0, |amount| ui::number(&amount));
            tr {
                td { a href=(ui::url("nodes", "", "", node.name())) { (node.name()) } }
                td { @if let Some(health) = health::of(node) { (health) } }
                @if let Ok(used) = metrics.map(|metrics| monitor::usage(&[metrics])) {
                    td { (ui::meter(used.cores, total("cpu"), &format!("{} of {}", ui::cores(used.cores), ui::cores(total("cpu"))))) }
                    td {
                        (ui::meter(used.bytes, total("memory"), &format!("{} of {}", ui::bytes(used.bytes), ui::bytes(total("memory")))))
                    }
                } @else {
                    td.soft colspan="2" { "no metrics" }
                }
                td.soft { (node.status().node_info().kubelet_version()) }
            }
        }
    };
    Ok(html! {
        (ui::table(&["Name", "Status", "CPU", "Memory", "Version"], rows, "The cluster has no nodes."))
        @if !list.continued.is_empty() { footer { a href="/r/nodes" { "All nodes" } } }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_is_still_being_read_has_no_count() {
        let mut state = State::default();
        state.kinds[0] = Some(Err(Cause::Forbidden.with("no nodes")));
        let counts = |state: &State| {
            ["Still reading", "none"].map(|text| tiles(state).unwrap().into_string().matches(text).count())
        };
        assert_eq!(counts(&state), [7, 0]);
        state.kinds[1] = Some(Ok(Summary::default()));
        assert_eq!(counts(&state), [6, 1]);
    }
}
