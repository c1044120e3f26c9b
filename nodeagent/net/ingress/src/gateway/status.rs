//! The status of GatewayClasses, Gateways, routes and BackendTLSPolicies. Entries and conditions of other controllers are kept.

use std::collections::HashMap;
use std::sync::Arc;

use fairlead_api::json;
use fairlead_api::object::Object;
use fairlead_client::rest::{self, Client, ListOptions, Resource};
use serde_json::{Value, json};

use super::address::{self, Placement};
use super::listener::Gateway;
use super::objects::{Reference, field};
use super::policy::{Policies, Policy};
use super::route::Parent;
use super::{CLASSES, GATEWAYS, GROUP};
use crate::config::CONTROLLER;
use crate::status::{Situation, Update};

/// The most that a policy's status can hold.
const ANCESTORS_MAX: usize = 16;
/// By the names of the conformance suite, sorted as the API requires.
const FEATURES: &str = "BackendTLSPolicy BackendTLSPolicySANValidation GRPCRoute Gateway GatewayAddressEmpty \
    GatewayHTTPListenerIsolation GatewayPort8080 HTTPRoute HTTPRoute303RedirectStatusCode HTTPRoute307RedirectStatusCode \
    HTTPRoute308RedirectStatusCode HTTPRouteBackendProtocolH2C HTTPRouteBackendProtocolWebSocket \
    HTTPRouteBackendRequestHeaderModification HTTPRouteBackendTimeout HTTPRouteDestinationPortMatching HTTPRouteHostRewrite \
    HTTPRouteMethodMatching HTTPRouteNamedRouteRule HTTPRouteParentRefPort HTTPRoutePathRedirect HTTPRoutePathRewrite \
    HTTPRoutePortRedirect HTTPRouteQueryParamMatching HTTPRouteRequestTimeout HTTPRouteResponseHeaderModification \
    HTTPRouteSchemeRedirect ReferenceGrant TLSRoute TLSRouteModeMixed TLSRouteModeTerminate";
/// The condition types that we set and remove.
const TYPES: [&str; 5] = ["Accepted", "Conflicted", "PartiallyInvalid", "Programmed", "ResolvedRefs"];

#[derive(Clone)]
pub(super) struct Condition {
    pub(super) kind: &'static str,
    pub(super) is_true: bool,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl Condition {
    pub(super) fn yes(kind: &'static str) -> Condition {
        Condition { kind, is_true: true, reason: kind, message: String::new() }
    }

    pub(super) fn no(kind: &'static str, reason: &'static str, message: impl Into<String>) -> Condition {
        Condition { kind, is_true: false, reason, message: message.into() }
    }
}

/// What compiling found out about each object.
#[derive(Default)]
pub(crate) struct Outcome {
    pub(super) classes: Vec<(Arc<Object>, Condition)>,
    pub(super) gateways: Vec<Gateway>,
    pub(super) routes: Vec<(Resource, Arc<Object>, Vec<Parent>)>,
    pub(super) policies: Policies,
    pub(super) lists_features: bool,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Replaces the status of one object.
struct Editor<'a> {
    object: &'a Object,
    old: Value,
    now: &'a str,
}

impl<'a> Editor<'a> {
    fn new(object: &'a Object, situation: &'a Situation) -> Editor<'a> {
        let old = field(object, "status").ok().filter(Value::is_object).unwrap_or(json!({}));
        Editor { object, old, now: &situation.now }
    }

    /// The conditions to replace those of `holder`, a part of the old status.
    fn conditions(&self, holder: Option<&Value>, wanted: &[Condition]) -> Value {
        let old = || items(holder.map_or(&Value::Null, |holder| &holder["conditions"]));
        let ours = wanted.iter().map(|condition| {
            let status = if condition.is_true { "True" } else { "False" };
            let unchanged = old().find(|each| each["type"] == condition.kind && each["status"] == status);
            json!({
                "type": condition.kind,
                "status": status,
                "reason": condition.reason,
                "message": condition.message,
                "observedGeneration": self.object.generation(),
                "lastTransitionTime": unchanged.and_then(|each| each["lastTransitionTime"].as_str()).unwrap_or(self.now),
            })
        });
        ours.chain(old().filter(|each| TYPES.iter().all(|kind| each["type"] != *kind)).cloned()).collect()
    }

    fn update(&self, resource: Resource, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Option<Update> {
        let mut status = self.old.clone();
        for (name, value) in fields {
            status[name] = value;
        }
        let mut object = (status != self.old).then(|| self.object.clone());
        if let Some(object) = &mut object {
            object.fields.insert("status", json::decode_value(status.to_string().as_bytes()).ok()?);
        }
        remove_times(&mut status);
        Some(Update { resource, uid: self.object.uid().into(), wanted: status.to_string(), object })
    }
}

fn remove_times(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_times),
        Value::Object(fields) => {
            fields.remove("lastTransitionTime");
            fields.values_mut().for_each(remove_times);
        }
        _ => {}
    }
}

fn of_gateway(gateway: &Gateway, situation: &Situation) -> Option<Update> {
    let editor = Editor::new(&gateway.object, situation);
    let ports: Vec<_> = gateway.listeners.iter().filter(|it| it.is_valid).map(|it| it.spec.port).collect();
    let listed: Vec<_> =
        items(&editor.old["addresses"]).filter_map(|it| it["value"].as_str().map(Into::into)).collect();
    let has_ports = !ports.is_empty() && ports.iter().all(|port| gateway.placement.local_port(*port).is_some());
    let addresses = match &gateway.placement {
        Placement::Nodes if has_ports => situation.addresses(&listed, situation.serves(ports.iter().copied())),
        Placement::Service(Some(service)) if has_ports => {
            address::addresses(service, gateway.static_address.as_deref())
        }
        _ => Vec::new(),
    };
    let service = address::service_name(&gateway.object);
    let (obstacle, note) = match gateway.placement {
        Placement::Nodes => ("no ready node listens on all ports; see the events".to_owned(), String::new()),
        Placement::Service(_) => (
            format!("waiting for the address and node ports of Service {service}; see the events of both"),
            format!("served through Service {service}, and not on the nodes' own ports"),
        ),
    };
    let programmed = |is_valid: bool, waiting| match (is_valid, addresses.is_empty()) {
        (false, _) => Condition::no("Programmed", "Invalid", "see the other conditions"),
        (true, true) => Condition::no("Programmed", waiting, &obstacle),
        (true, false) => Condition { message: note.clone(), ..Condition::yes("Programmed") },
    };
    let listeners = gateway.listeners.iter().map(|it| {
        let old = items(&editor.old["listeners"]).find(|old| old["name"] == it.spec.name);
        let conditions =
            [it.accepted.clone(), programmed(it.is_valid, "Pending"), it.resolved.clone(), it.conflicted.clone()];
        json!({
            "name": it.spec.name,
            "supportedKinds": Vec::from_iter(it.kinds.iter().map(|kind| json!({"group": GROUP, "kind": kind.name()}))),
            "attachedRoutes": it.attached_routes,
            "conditions": editor.conditions(old, &conditions),
        })
    });
    let conditions = [gateway.accepted.clone(), programmed(!ports.is_empty(), "AddressNotAssigned")];
    let fields = [
        ("addresses", addresses.iter().map(|address| json!({"type": "IPAddress", "value": address})).collect()),
        ("conditions", editor.conditions(Some(&editor.old), &conditions)),
        ("listeners", listeners.collect()),
    ];
    editor.update(GATEWAYS, fields)
}

fn of_policy(policy: &Policy, situation: &Situation) -> Option<Update> {
    let ancestors = policy.gateways.iter().take(ANCESTORS_MAX).map(|key| {
        let [group, kind, namespace] = [GROUP, "Gateway", key.namespace()].map(|text| Some(text.to_owned()));
        let reference = Reference { group, kind, namespace, name: key.name().into(), ..Reference::default() };
        (reference, policy.conditions.clone())
    });
    let editor = Editor::new(&policy.parsed.object, situation);
    by_parent(&editor, policy.resource.clone(), ["ancestors", "ancestorRef"], &ancestors.collect::<Vec<_>>())
}

/// Replaces our entries in the `list` of a status, each of which names a Gateway in its field `key`.
fn by_parent(
    editor: &Editor<'_>,
    resource: Resource,
    [list, key]: [&'static str; 2],
    parents: &[Parent],
) -> Option<Update> {
    let (old, is_ours) = (&editor.old[list], |entry: &&Value| entry["controllerName"] == CONTROLLER);
    if parents.is_empty() && !items(old).any(|entry| is_ours(&entry)) {
        return None;
    }
    let mut ours = parents.iter().map(|(reference, conditions)| {
        let reference = json!(reference);
        let conditions = editor.conditions(items(old).filter(is_ours).find(|it| it[key] == reference), conditions);
        json!({key: reference, "controllerName": CONTROLLER, "conditions": conditions})
    });
    // Each entry keeps its place, or two controllers would reorder them for ever.
    let mut entries: Vec<_> =
        items(old).filter_map(|it| if is_ours(&it) { ours.next() } else { Some(it.clone()) }).collect();
    entries.extend(ours);
    editor.update(resource, [(list, entries.into())])
}

impl Outcome {
    /// Keeps only the Gateways, in their current state, and drops those whose spec has changed since compiling.
    pub(crate) async fn reload(&mut self, client: &Client) -> Result<(), rest::Error> {
        self.classes.clear();
        self.routes.clear();
        self.policies.all.clear();
        if self.gateways.is_empty() {
            return Ok(());
        }
        let listed = client.api(&GATEWAYS).list_all(&ListOptions::default()).await?;
        let mut current: HashMap<_, _> = listed.items.into_iter().map(|it| (it.uid().to_owned(), it)).collect();
        self.gateways.retain_mut(|gateway| {
            let same = current.remove(gateway.object.uid()).filter(|it| it.generation() == gateway.object.generation());
            same.map(|object| gateway.object = Arc::new(object)).is_some()
        });
        Ok(())
    }

    pub(crate) fn statuses(&self, situation: &Situation) -> Vec<Update> {
        let classes = self.classes.iter().map(|(class, accepted)| {
            let editor = Editor::new(class, situation);
            let conditions = editor.conditions(Some(&editor.old), std::slice::from_ref(accepted));
            let features = self
                .lists_features
                .then(|| ("supportedFeatures", FEATURES.split(' ').map(|name| json!({"name": name})).collect()));
            editor.update(CLASSES, features.into_iter().chain([("conditions", conditions)]))
        });
        let gateways = self.gateways.iter().filter(|it| !it.is_pending).map(|it| of_gateway(it, situation));
        let routes = self.routes.iter().map(|(resource, route, parents)| {
            by_parent(&Editor::new(route, situation), resource.clone(), ["parents", "parentRef"], parents)
        });
        let policies =
            self.policies.all.iter().filter(|it| !it.conditions.is_empty()).map(|policy| of_policy(policy, situation));
        classes.chain(gateways).chain(routes).chain(policies).flatten().collect()
    }
}
