//! On a federation's hub: the members, and what runs where and why.

use fairlead_api::object::Object;
use fairlead_api::time::Precision;
use fairlead_federation_api::{self as federation, Member, ObjectId, Placed};
use fairlead_typed::{Instant, Quantity};
use maud::{Html, html};

use crate::Cluster;
use crate::cluster::{APISERVER, READ_TIMEOUT};
use crate::problem::{Result, within};
use crate::ui::{self, Tone};
use crate::view::{REFRESH, View};

const OBJECTS_SHOWN_MAX: usize = 50;
/// In the list; the object's own page has all.
const CLUSTERS_SHOWN_MAX: usize = 6;

pub(super) async fn show(view: &View) -> Result<()> {
    let filter = html! { form data-filter { (ui::field(view, "q", "Object or cluster")) } };
    view.layout(html! { (ui::heading("Federation", "What runs where, and why", filter)) (ui::region("content")) })
        .await;
    view.live("content", REFRESH, || render(view)).await;
    Ok(())
}

fn state(state: &str) -> Html {
    let tone = match state {
        "Ready" => Tone::Ok,
        "Lost" | "Failed" => Tone::Bad,
        _ => Tone::Warn,
    };
    ui::pill(tone, state)
}

async fn render(view: &View) -> Result<Html> {
    let reading = federation::status(&view.cluster()?.session.client, view.namespace().await?);
    let Some(mut status) = within(READ_TIMEOUT, APISERVER, reading).await? else {
        return Ok(ui::card(
            "",
            ui::empty("This cluster is not a federation's hub. To try one, run: fairlead dev --clusters 3"),
        ));
    };
    let text = view.get("q");
    status.objects.retain(|each| {
        each.object.to_string().contains(text) || each.clusters.iter().any(|at| at.cluster.contains(text))
    });
    status.objects.sort_by_key(|each| each.ready);
    let columns = ["Name", "State", "Nodes ready", "CPU", "Memory", "Heartbeat", "Labels"];
    Ok(html! {
        @for note in &status.notes { (ui::notice(Tone::Soft, "Not permitted", note)) }
        @for each in &status.members { @for problem in &each.problems { (ui::notice(Tone::Warn, &each.name, problem)) } }
        (ui::card("Members", ui::table(&columns, html! { @for each in &status.members { (member(each)) } }, "No member is listed.")))
        @if status.objects.is_empty() { (ui::card("Objects", ui::empty("No placed object matches."))) }
        @for each in status.objects.iter().take(OBJECTS_SHOWN_MAX) {
            @let ObjectId { group, kind, namespace, name, .. } = &each.object;
            (placed(html! {
                span.kind { (kind) } " " a href=(ui::url(kind, group, namespace, name)) { (name) } " " span.kind { (namespace) }
            }, each, CLUSTERS_SHOWN_MAX))
        }
        @if status.objects.len() > OBJECTS_SHOWN_MAX {
            p.soft { (status.objects.len() - OBJECTS_SHOWN_MAX) " more objects are not shown; use the filter." }
        }
    })
}

fn member(member: &Member) -> Html {
    let amount = |name: &str| {
        member
            .properties
            .get(name)
            .and_then(|text| Quantity::parse(text).ok())
            .map_or(0.0, |amount| amount.milli_value() as f64 / 1000.0)
    };
    let meter = |name: &str, format: fn(f64) -> String| {
        let (total, free) = (amount(name), amount(&format!("free-{name}")));
        ui::meter(total - free, total, &format!("{} free", format(free)))
    };
    html! {
        tr {
            td { b { (member.name) } br; small.soft { (member.version) } }
            td { (state(&member.state)) }
            td { (amount("ready-nodes")) " of " (amount("nodes")) }
            td { (meter("cpu", ui::cores)) } td { (meter("memory", ui::bytes)) }
            td { (ui::ago(member.heartbeat.as_ref().and_then(|time| Instant::parse(time, Precision::Seconds).ok()))) }
            td { div.chips { @for (key, value) in &member.labels { span { (key) "=" (value) } } } }
        }
    }
}

fn placed(title: Html, placed: &Placed, clusters_max: usize) -> Html {
    let rows = html! {
        @for each in placed.clusters.iter().take(clusters_max) {
            tr {
                td { (each.cluster) } td { (state(&each.state)) }
                td { @if let Some(replicas) = each.replicas { (each.ready_replicas) "/" (replicas) } @else { "–" } }
                td.text { (each.why) }
            }
        }
    };
    html! {
        section.card.placement {
            h2 { span { (title) } @if !placed.policy.is_empty() { span.kind { "policy " (placed.policy) } } }
            @for problem in &placed.problems { (ui::notice(Tone::Bad, &problem.reason, &problem.message)) }
            (ui::table(&["Cluster", "State", "Replicas", "Why"], rows, "It is in no cluster."))
            @if placed.clusters.len() > clusters_max { footer { "and " (placed.clusters.len() - clusters_max) " more clusters" } }
        }
    }
}

/// The card of an object's summary; empty unless the server is a hub and a policy selects the object.
pub(super) async fn placement(cluster: &Cluster, object: &Object) -> Html {
    match within(READ_TIMEOUT, APISERVER, federation::object(&cluster.session.client, &ObjectId::of(object))).await {
        Ok(Some(found)) if !found.clusters.is_empty() || !found.problems.is_empty() => {
            placed(html! { "Placement" }, &found, usize::MAX)
        }
        Ok(_) => html! {},
        Err(problem) => ui::card("Placement", html! { (problem) }),
    }
}
