//! The summary of an object: its columns, containers, conditions, data and metadata.

use fairlead_api::object::Object;
use fairlead_inspect::Target;
use fairlead_typed::core_v1::{ConfigMap, ContainerStatus, Event, Pod, Secret};
use fairlead_typed::{Entries, Kind as _, Quantity};
use maud::{Markup, html};

use crate::cluster::{kind, workload};
use crate::health::{condition_tone, conditions, status_tone};
use crate::manifest;
use crate::problem::Result;
use crate::table::{self, Table};
use crate::ui::{self, Tone};
use crate::view::{View, query};

/// The YAML tab has the rest.
const VALUE_CHARACTERS_MAX: usize = 10_000;

pub(super) async fn render(view: &View, target: &Target) -> Result<Markup> {
    let (cluster, path) = (view.cluster()?, target.resource.path(&target.namespace, &target.name, ""));
    let (object, table) = tokio::join!(cluster.get(target), table::read(cluster, path, String::new()));
    let object = object?;
    let placement = super::federation::placement(cluster, &object).await;
    Ok(html! {
        (ui::card("Details", facts(view, target, &object, &table.unwrap_or_default())))
        (placement)
        (containers(&object))
        @if conditions(&object).next().is_some() {
            section.card { h2 { "Conditions" } ul.feed { @for each in conditions(&object) {
                li {
                    div { b { (each.type_()) } " " (ui::pill(condition_tone(each), each.status())) " " span.soft { (each.reason()) } }
                    time { (ui::ago(each.last_transition_time())) }
                    @if !each.message().is_empty() { p { (ui::clip(each.message(), 1000)) } }
                }
            } } }
        }
        (data(view, &object))
    })
}

fn facts(view: &View, target: &Target, object: &Object, table: &Table) -> Markup {
    // This one repeats the whole object.
    let annotations =
        || object.annotations().filter(|(key, _)| *key != "kubectl.kubernetes.io/last-applied-configuration");
    html! {
        dl.pairs {
            @for row in table.rows() { @for (index, column) in table.columns().iter().enumerate() {
                @if !matches!(column.name.as_str(), "Name" | "Age" | "Containers" | "Images") && !matches!(row.text(index).as_str(), "" | "<none>") {
                    dt { (column.name) } dd { (row.cell(index, column)) }
                }
            } }
            @if kind(object) == ("", "Event") { dt { "About" } dd { (super::events::subject(Event::from_ref(object))) } }
            dt { "Created" } dd { (ui::ago(object.creation_timestamp())) }
            @if object.labels().next().is_some() {
                dt { "Labels" }
                dd.chips { @for label in object.labels().map(|(key, value)| format!("{key}={value}")) {
                    a href={ (ui::list_url(&target.resource)) "?" (query(&[("labels", &label)])) } { (label) }
                } }
            }
            @if annotations().next().is_some() {
                dt { "Annotations" }
                dd.chips { @for (key, value) in annotations() { span { (key) ": " (ui::clip(&shown(view, object, value), 120)) } } }
            }
            @if object.finalizers().next().is_some() {
                dt { "Finalizers" } dd.chips { @for each in object.finalizers() { span { (each) } } }
            }
        }
    }
}

fn shown(view: &View, object: &Object, value: &str) -> String {
    let is_secret = object.kind.kind == "Secret" || manifest::embeds_secret(value);
    if is_secret && !view.has("reveal") { manifest::masked(value) } else { value.to_owned() }
}

fn container_state(status: &ContainerStatus) -> Markup {
    html! {
        @match (status.state().waiting(), status.state().terminated()) {
            (Some(waiting), _) => (ui::pill(status_tone(waiting.reason()), waiting.reason())),
            (_, Some(ended)) => (ui::pill(status_tone(ended.reason()), &format!("{}, exit code {}", ended.reason(), ended.exit_code()))),
            _ => { @if status.ready() { (ui::pill(Tone::Ok, "Running")) } @else { (ui::pill(Tone::Warn, "Running, not ready")) } },
        }
        @if status.restart_count() > 0 { " " span.soft { "restarts: " (status.restart_count()) } }
    }
}

fn containers(object: &Object) -> Markup {
    let pod = (kind(object) == ("", "Pod")).then(|| Pod::from_ref(object));
    let Some(spec) = pod.map(Pod::spec).or(workload(object).map(|(_, spec)| spec)) else { return html! {} };
    let statuses = || {
        pod.into_iter()
            .flat_map(|pod| pod.status().init_container_statuses().iter().chain(pod.status().container_statuses()))
    };
    let amounts = |what: &str, amounts: Entries<'_, Quantity>| {
        html! {
            @for (name, amount) in amounts.iter() { span { (name) " " (what) " " (amount) } }
        }
    };
    html! {
        section.card { h2 { "Containers" } ul.feed { @for container in spec.all_containers() {
            li {
                div {
                    b { (container.name()) } " " @for status in statuses().filter(|status| status.name() == container.name()) { (container_state(status)) }
                }
                a href={ "?tab=logs&" (query(&[("container", container.name())])) } { "Logs" }
                p.chips {
                    span { (container.image()) }
                    @for port in container.ports() { span { (port.container_port()) "/" (port.protocol()) } }
                    (amounts("request", container.resources().requests())) (amounts("limit", container.resources().limits()))
                }
            }
        } } }
    }
}

fn data(view: &View, object: &Object) -> Markup {
    let text = |bytes: Vec<u8>| {
        String::from_utf8(bytes).unwrap_or_else(|error| format!("({} bytes of binary data)", error.as_bytes().len()))
    };
    let entries: Vec<(&str, String)> = match kind(object) {
        ("", "Secret") => Secret::from_ref(object).data().iter().map(|(key, value)| (key, text(value))).collect(),
        ("", "ConfigMap") => {
            ConfigMap::from_ref(object).data().iter().map(|(key, value)| (key, value.to_owned())).collect()
        }
        _ => return html! {},
    };
    html! {
        section.card {
            h2 { "Data" @if object.kind.kind == "Secret" { (ui::reveal(view)) } }
            @if entries.is_empty() { (ui::empty("No data.")) }
            ul.feed {
                @for (key, value) in entries {
                    li { b { (key) } pre { (ui::clip(&shown(view, object, &value), VALUE_CHARACTERS_MAX)) } }
                }
            }
        }
    }
}
