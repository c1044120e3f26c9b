//! The rules of roles, the subjects of bindings, quotas and limit ranges.

use fairlead_client::rest::Selection;
use fairlead_client::typed::resource;
use fairlead_typed::core_v1::{LimitRange, ResourceQuota};
use fairlead_typed::rbac_v1::{PolicyRule, RoleRef, Subject};
use fairlead_typed::{Kind as _, List, Struct as _};
use maud::{Html, html};

use super::{chips, fields, pairs, reference, row};
use crate::problem::Result;
use crate::{Cluster, ui};

/// Quotas, and limit ranges, of one namespace.
const POLICIES_SHOWN_MAX: u32 = 50;

pub(super) fn rules(rules: List<'_, PolicyRule>) -> Html {
    let rows = html! {
        @for rule in rules { tr {
            td { (chips(rule.api_groups().iter().map(|group| if group.is_empty() { "core" } else { group }))) }
            td { (chips(rule.resources().iter().chain(rule.non_resource_urls()))) }
            td { @if rule.resource_names().is_empty() { span.soft { "any" } } (chips(rule.resource_names())) }
            td { (chips(rule.verbs())) }
        } }
    };
    ui::card("Rules", ui::table(&["API groups", "Resources or URLs", "Names", "Verbs"], rows, "It permits nothing."))
}

pub(super) fn binding(namespace: &str, role: &RoleRef, subjects: List<'_, Subject>) -> Html {
    let subjects = html! {
        @for subject in subjects { div {
            @if subject.kind() == "ServiceAccount" {
                @let namespace = if subject.namespace().is_empty() { namespace } else { subject.namespace() };
                (reference(subject.kind(), "", namespace, subject.name())) span.kind { " in " (namespace) }
            } @else { span.kind { (subject.kind()) } " " (subject.name()) }
        } }
    };
    let role =
        reference(role.kind(), role.api_group(), if role.kind() == "Role" { namespace } else { "" }, role.name());
    pairs("Binding", html! { (row("Grants", role)) (row("To", subjects)) })
}

pub(super) async fn of_namespace(cluster: &Cluster, name: &str) -> Result<Html> {
    let quotas = cluster.first(&resource::<ResourceQuota>(), name, Selection::default(), POLICIES_SHOWN_MAX).await?;
    let ranges = cluster.first(&resource::<LimitRange>(), name, Selection::default(), POLICIES_SHOWN_MAX).await?;
    Ok(html! {
        @for each in &quotas.items { (quota(ResourceQuota::from_ref(each))) }
        (pairs("Limit ranges", html! { @for range in ranges.items.iter().map(LimitRange::from_ref) {
            (row(range.name(), html! { @for limit in range.spec().limits() { (fields::of(limit.as_map())) } }))
        } }))
    })
}

pub(super) fn quota(quota: &ResourceQuota) -> Html {
    let rows = html! {
        (row("Scopes", chips(quota.spec().scopes())))
        @if let Some(selector) = quota.spec().scope_selector() { (row("Scope selector", html! { @for each in selector.match_expressions() { (fields::of(each.as_map())) } })) }
        @for (name, hard) in quota.spec().hard().iter() {
            @match quota.status().used().get(name) {
                Some(used) => (row(name, ui::meter(ui::number(&used), ui::number(&hard), &format!("{used} of {hard}")))),
                None => (row(name, format!("at most {hard}"))),
            }
        }
    };
    pairs(&format!("Quota {}", quota.name()), rows)
}
