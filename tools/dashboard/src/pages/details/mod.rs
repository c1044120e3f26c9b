//! The summary of an object, with what `kubectl describe` shows.

mod claim;
mod fields;
mod network;
mod node;
mod pod;
mod policy;

use fairlead_api::object::Object;
use fairlead_explain::secrets::is_embedded_in;
use fairlead_inspect::Target;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::{ConfigMap, Event, Secret};
use fairlead_typed::rbac_v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use maud::{Html, ToHtml, html};

use crate::cluster::kind;
use crate::health::{condition_tone, conditions};
use crate::problem::Result;
use crate::table::{self, Table};
use crate::ui::reference;
use crate::view::{View, query};
use crate::{Cluster, manifest, ui};

/// The YAML tab has the rest.
const VALUE_CHARACTERS_MAX: usize = 10_000;
const RBAC: &str = "rbac.authorization.k8s.io";

pub(super) async fn render(view: &View, target: &Target) -> Result<Html> {
    let (cluster, path) = (view.cluster()?, target.resource.path(&target.namespace, &target.name, ""));
    let (object, table) = tokio::join!(cluster.get(target), table::read(cluster, path, String::new()));
    let object = object?;
    let placement = super::federation::placement(cluster, &object).await;
    let (own, pod) = (cards_of_kind(cluster, &object).await, pod::cards(view, &object).await?);
    Ok(html! {
        (ui::card("Details", facts(view, target, &object, &table.unwrap_or_default())))
        (placement)
        @if conditions(&object).next().is_some() {
            section.card { h2 { "Conditions" } ul.feed { @for each in conditions(&object) {
                li {
                    div { b { (each.type_()) } " " (ui::pill(condition_tone(each), each.status())) " " span.soft { (each.reason()) } }
                    time { (ui::ago(each.last_transition_time())) }
                    @if !each.message().is_empty() { p { (ui::clip(each.message(), 1000)) } }
                }
            } } }
        }
        (own)
        (pod)
        (data(view, &object))
        (fields::cards(&object)?)
    })
}

async fn cards_of_kind(cluster: &Cluster, object: &Object) -> Html {
    match kind(object) {
        ("", "Node") => {
            let capacity = node::capacity(cluster, Kind::from_ref(object)).await;
            let card = node::card(cluster, Kind::from_ref(object)).await;
            html! { (capacity) (card) }
        }
        ("", "PersistentVolumeClaim") => {
            ui::card("Used by", claim::users(cluster, object).await.unwrap_or_else(|problem| problem.to_html()))
        }
        ("networking.k8s.io", "NetworkPolicy") => network::policy(Kind::from_ref(object)),
        ("", "Service") => network::service(cluster, Kind::from_ref(object)).await,
        ("networking.k8s.io", "Ingress") => network::ingress(Kind::from_ref(object)),
        ("", "Namespace") => {
            policy::of_namespace(cluster, object.name()).await.unwrap_or_else(|problem| problem.to_html())
        }
        ("", "ResourceQuota") => policy::quota(Kind::from_ref(object)),
        (RBAC, "Role") => policy::rules(Role::from_ref(object).rules()),
        (RBAC, "ClusterRole") => policy::rules(ClusterRole::from_ref(object).rules()),
        (RBAC, "RoleBinding") => {
            let binding = RoleBinding::from_ref(object);
            policy::binding(object.namespace(), binding.role_ref(), binding.subjects())
        }
        (RBAC, "ClusterRoleBinding") => {
            let binding = ClusterRoleBinding::from_ref(object);
            policy::binding("", binding.role_ref(), binding.subjects())
        }
        _ => html! {},
    }
}

/// A card of [`row`]s, unless there are none.
fn pairs(title: &str, rows: Html) -> Html {
    html! { @if let Some(rows) = ui::non_empty(rows) { (ui::card(title, html! { dl.pairs { (rows) } })) } }
}

/// A label and its value, unless that is empty.
fn row(label: &str, value: impl ToHtml) -> Html {
    html! { @if let Some(value) = ui::non_empty(value.to_html()) { dt { (label) } dd { (value) } } }
}

fn chips(items: impl IntoIterator<Item: ToHtml>) -> Html {
    let items = html! { @for item in items { span { (item) } } };
    html! { @if let Some(items) = ui::non_empty(items) { div.chips { (items) } } }
}

fn facts(view: &View, target: &Target, object: &Object, table: &Table) -> Html {
    // This one repeats the whole object.
    let annotations =
        || object.annotations().filter(|(key, _)| *key != "kubectl.kubernetes.io/last-applied-configuration");
    html! {
        dl.pairs {
            @for row in table.rows() { @for (index, column) in table.columns().iter().enumerate() {
                @if !matches!(column.name.as_str(), "Name" | "Age" | "Created At" | "Containers" | "Images") && !matches!(row.text(index).as_str(), "" | "<none>") {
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
    let is_secret = object.kind.kind == "Secret" || is_embedded_in(value);
    if is_secret && !view.has("reveal") { manifest::masked(value) } else { value.to_owned() }
}

fn data(view: &View, object: &Object) -> Html {
    let text = |bytes: Vec<u8>| {
        String::from_utf8(bytes).unwrap_or_else(|error| format!("({} bytes of binary data)", error.as_bytes().len()))
    };
    let entries: Vec<(&str, String)> = match kind(object) {
        ("", "Secret") => Secret::from_ref(object).data().iter().map(|(key, value)| (key, text(value))).collect(),
        ("", "ConfigMap") => {
            let map = ConfigMap::from_ref(object);
            let binary = map.binary_data().iter().map(|(key, value)| (key, text(value)));
            map.data().iter().map(|(key, value)| (key, value.to_owned())).chain(binary).collect()
        }
        _ => return html! {},
    };
    html! {
        section.card {
            h2 { "Data" @if object.kind.kind == "Secret" || entries.iter().any(|(_, value)| is_embedded_in(value)) { (ui::reveal(view)) } }
            @if entries.is_empty() { (ui::empty("No data.")) }
            ul.feed {
                @for (key, value) in entries {
                    li { b { (key) } pre { (ui::clip(&shown(view, object, &value), VALUE_CHARACTERS_MAX)) } }
                }
            }
        }
    }
}
