//! A Service's ports and endpoints, an Ingress's rules, and what a NetworkPolicy's empty fields mean.

use fairlead_client::typed::resource;
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Service;
use fairlead_typed::discovery_v1::{Endpoint, EndpointSlice};
use fairlead_typed::networking_v1::{Ingress, IngressBackend, NetworkPolicy};
use maud::{Html, ToHtml as _, html};

use super::{chips, pairs, reference, row};
use crate::Cluster;
use crate::cluster::by_labels;
use crate::problem::Result;
use crate::ui::{self, Tone};
use crate::view::query;

const SLICES_MAX: u32 = 20;
const ENDPOINTS_SHOWN_MAX: usize = 100;

pub(super) async fn service(cluster: &Cluster, service: &Service) -> Html {
    if service.spec().type_() == "ExternalName" {
        return html! {};
    }
    let endpoints = endpoints(cluster, service).await.unwrap_or_else(|problem| problem.to_html());
    let ports = html! {
        @for port in service.spec().ports() { tr {
            td { (port.port()) "/" (port.protocol()) " " span.soft { (port.name()) } }
            td { @if let Some(target) = port.target_port() { (target) } }
            td { @if port.node_port() > 0 { (port.node_port()) } @else { span.soft { "–" } } }
        } }
    };
    html! {
        (ui::card("Ports", ui::table(&["Port", "Target port", "Node port"], ports, "No ports.")))
        (ui::card("Endpoints", endpoints))
    }
}

async fn endpoints(cluster: &Cluster, service: &Service) -> Result<Html> {
    let (slices, label) = (resource::<EndpointSlice>(), format!("kubernetes.io/service-name={}", service.name()));
    let list = cluster.first(&slices, service.namespace(), by_labels(label.clone()), SLICES_MAX).await?;
    let all = list.items.iter().map(EndpointSlice::from_ref);
    let all: Vec<_> = all.flat_map(|slice| slice.endpoints().iter().map(move |each| (slice, each))).collect();
    let rows = html! { @for (slice, each) in all.iter().take(ENDPOINTS_SHOWN_MAX) { (endpoint(slice, each)) } };
    Ok(html! {
        (ui::table(&["Address", "Ports", "State", "Target"], rows, "No endpoints: connections to this Service fail."))
        @if all.len() > ENDPOINTS_SHOWN_MAX || !list.continued.is_empty() {
            footer { a href={ (ui::list_url(&slices)) "?" (query(&[("ns", service.namespace()), ("labels", &label)])) } { "All endpoints" } }
        }
    })
}

fn endpoint(slice: &EndpointSlice, endpoint: &Endpoint) -> Html {
    let state = match (endpoint.conditions().terminating(), endpoint.conditions().ready()) {
        (Some(true), _) => ui::pill(Tone::Warn, "Terminating"),
        (_, Some(false)) => ui::pill(Tone::Bad, "Not ready"),
        _ => ui::pill(Tone::Ok, "Ready"),
    };
    html! {
        tr {
            td { (endpoint.addresses().first().unwrap_or_default()) }
            td { (chips(slice.ports().iter().filter_map(|port| port.port()))) }
            td { (state) }
            td { @if let Some(target) = endpoint.target_ref() { (reference(target.kind(), "", target.namespace(), target.name())) } }
        }
    }
}

fn backend(namespace: &str, backend: &IngressBackend) -> Html {
    html! {
        @if let Some(service) = backend.service() {
            (reference("Service", "", namespace, service.name())) span.kind { " port " }
            @if service.port().name().is_empty() { (service.port().number()) } @else { (service.port().name()) }
        }
        @if let Some(other) = backend.resource() { (reference(other.kind(), other.api_group().unwrap_or_default(), namespace, other.name())) }
    }
}

pub(super) fn policy(policy: &NetworkPolicy) -> Html {
    let (spec, selector) = (policy.spec(), policy.spec().pod_selector());
    let selects_all = selector.match_labels().is_empty() && selector.match_expressions().is_empty();
    let effect = |direction, is_empty| match (spec.policy_types().iter().any(|each| each == direction), is_empty) {
        (false, _) => "Not restricted by this policy",
        (true, true) => "Denied, unless another policy allows it",
        (true, false) => "Allowed by the rules below, in which {} matches everything",
    };
    let rows = html! {
        @if selects_all { (row("Applies to", "All pods of the namespace")) }
        (row("Ingress", effect("Ingress", spec.ingress().is_empty())))
        (row("Egress", effect("Egress", spec.egress().is_empty())))
    };
    pairs("Effect", rows)
}

pub(super) fn ingress(ingress: &Ingress) -> Html {
    let (spec, namespace) = (ingress.spec(), ingress.namespace());
    let rules = html! {
        @for rule in spec.rules() { @for path in rule.http().into_iter().flat_map(|http| http.paths()) { tr {
            td { @if rule.host().is_empty() { "*" } @else { (rule.host()) } }
            td { code { (path.path()) } " " span.kind { (path.path_type().unwrap_or_default()) } }
            td { (backend(namespace, path.backend())) }
        } } }
        @if let Some(default) = spec.default_backend() { tr { td.soft colspan="2" { "Any other request" } td { (backend(namespace, default)) } } }
    };
    let certificates = html! {
        @for tls in spec.tls() { tr {
            td { (chips(tls.hosts())) }
            td { @if tls.secret_name().is_empty() { "The default one" } @else { (reference("Secret", "", namespace, tls.secret_name())) } }
        } }
    };
    html! {
        (ui::card("Rules", ui::table(&["Host", "Path", "Backend"], rules, "No rules.")))
        @if !spec.tls().is_empty() { (ui::card("TLS", ui::table(&["Hosts", "Certificate"], certificates, ""))) }
    }
}
