//! Attaches a route to the listeners that its parent references select and that allow it.

use std::collections::BTreeSet;
use std::sync::Arc;

use fairlead_api::json;
use fairlead_api::selector::Labels;
use fairlead_client::cache::Key;
use fairlead_client::typed::Lister;
use fairlead_typed::Kind;
use fairlead_typed::core_v1::Namespace;

use super::listener::{Gateway, Listener};
use super::objects::{FilterSpec, Parsed, Reference, RouteKind, RouteSpec, RuleSpec};
use super::status::{Condition, Outcome};
use super::{GROUP, Grants, rule};
use crate::holders::{ACME_CHALLENGES, is_holdable};
use crate::plan::Compiler;
use crate::table::{Mode, RouteRule};

/// A route's conditions for one of its parent references.
pub(super) type Parent = (Reference, Vec<Condition>);

/// The pattern for the hosts that match both, if there are any.
fn intersection<'h>(first: &'h str, second: &'h str) -> Option<&'h str> {
    let covers = |wide: &str, narrow: &str| {
        wide.is_empty() || wide == narrow || wide.strip_prefix('*').is_some_and(|suffix| narrow.ends_with(suffix))
    };
    covers(first, second).then_some(second).or(covers(second, first).then_some(first))
}

fn overlap(first: &str, second: &str) -> bool {
    intersection(first, second).is_some()
}

fn has_only(route: &RouteSpec, is_such: impl Fn(&RuleSpec) -> bool) -> bool {
    route.rules.as_ref().is_some_and(|rules| !rules.is_empty() && rules.iter().all(is_such))
}

fn is_challenge(rule: &RuleSpec) -> bool {
    !rule.matches.is_empty() && rule.matches.iter().all(|each| each.path.value.starts_with(ACME_CHALLENGES))
}

/// Whether it only sends clients to the same URL with HTTPS, which shows a request to nobody.
fn is_redirect_to_https(rule: &RuleSpec) -> bool {
    let [FilterSpec { kind, request_redirect: to, .. }] = rule.filters.as_slice() else { return false };
    rule.backend_refs.is_empty()
        && kind == "RequestRedirect"
        && to.scheme.as_deref() == Some("https")
        && to.hostname.is_none()
        && to.path.is_none()
        && to.port.is_none_or(|port| port == 443)
}

fn allows(gateway: &Gateway, listener: &Listener, namespace: &str, namespaces: &Lister<Namespace>) -> bool {
    let allowed = &listener.spec.allowed_routes.namespaces;
    let is_selected = || {
        let selector = json::decode_value(allowed.selector.as_ref()?.to_string().as_bytes()).ok()?;
        let namespace = namespaces.named("", namespace)?;
        Some(Labels::from_object(Some(&selector)).ok()?.matches(|key| namespace.label(key)))
    };
    match allowed.from.as_str() {
        "All" => true,
        "Selector" => is_selected() == Some(true),
        "" | "Same" => namespace == gateway.object.namespace(),
        _ => false,
    }
}

/// The indexes of the listeners that a reference attaches to, or why there are none.
fn select(
    gateway: &Gateway,
    reference: &Reference,
    kind: RouteKind,
    namespace: &str,
    hostnames: &[String],
    namespaces: &Lister<Namespace>,
) -> Result<Vec<usize>, Condition> {
    let mut selected: Vec<_> = gateway.listeners.iter().enumerate().collect();
    let mut narrow = |keep: &dyn Fn(&Listener) -> bool, reason, message| {
        selected.retain(|(_, listener)| keep(listener));
        if selected.is_empty() { Err(Condition::no("Accepted", reason, message)) } else { Ok(()) }
    };
    let is_named = |Listener { spec, .. }: &Listener| {
        reference.section_name.as_ref().is_none_or(|name| *name == spec.name)
            && reference.port.is_none_or(|port| port == spec.port)
    };
    narrow(&is_named, "NoMatchingParent", "the Gateway is not accepted, or has no listener with this name and port")?;
    let is_allowed =
        |listener: &Listener| listener.kinds.contains(&kind) && allows(gateway, listener, namespace, namespaces);
    narrow(&is_allowed, "NotAllowedByListeners", "no listener allows this kind of route from this namespace")?;
    let shares_host = |listener: &Listener| hostnames.iter().any(|name| overlap(name, &listener.spec.hostname));
    narrow(&shares_host, "NoMatchingListenerHostname", "no listener has one of the route's hostnames")?;
    Ok(selected.into_iter().map(|(index, _)| index).collect())
}

/// Adds a route to the plan. Returns its conditions for each parent that is a Gateway of ours.
pub(super) fn attach(
    compiler: &mut Compiler<'_>,
    grants: &Grants,
    namespaces: &Lister<Namespace>,
    Outcome { gateways, policies, .. }: &mut Outcome,
    kind: RouteKind,
    route: &Parsed<RouteSpec>,
) -> Vec<Parent> {
    let position = |reference: &Reference| {
        let key = reference.key(&route.object);
        gateways.iter().position(|gateway| reference.is(GROUP, "Gateway") && Key::of(&gateway.object) == key)
    };
    let ours: Vec<_> = route.spec.parent_refs.iter().filter_map(|it| Some((it, position(it)?))).collect();
    if ours.is_empty() {
        return Vec::new();
    }
    let keys: Vec<_> = ours.iter().map(|(reference, _)| reference.key(&route.object)).collect();
    // What is passed through has its own TLS.
    let mut compile = |mode| {
        rule::compile(compiler.backends, grants, kind, route, &mut |service, port| {
            if mode == Mode::Passthrough { Ok(None) } else { policies.tls(service, port, &keys) }
        })
    };
    let compiled = compile(if kind == RouteKind::Tls { Mode::Passthrough } else { Mode::Http });
    let hostnames = if route.spec.hostnames.is_empty() { &[String::new()][..] } else { &route.spec.hostnames };
    let (mut parents, mut attached) = (Vec::new(), BTreeSet::new());
    for (reference, index) in ours {
        let mut conditions = vec![Condition::yes("Accepted"), compiled.resolved.clone()];
        match select(&gateways[index], reference, kind, route.object.namespace(), hostnames, namespaces) {
            Err(rejection) => conditions[0] = rejection,
            Ok(listeners) => {
                attached.extend(listeners.into_iter().map(|listener| (index, listener)));
                match &compiled.unsupported {
                    Some(message) if compiled.has_valid_rule => {
                        let condition =
                            Condition::no("PartiallyInvalid", "UnsupportedValue", format!("Dropped Rule {message}"));
                        conditions.push(Condition { is_true: true, ..condition });
                    }
                    Some(message) => {
                        conditions[0] = Condition::no("Accepted", "UnsupportedValue", format!("rule {message}"))
                    }
                    None => {}
                }
            }
        }
        parents.push((reference.clone(), conditions));
    }
    let namespace: Arc<str> = route.object.namespace().into();
    for &(gateway, listener) in &attached {
        let is_for_all_hosts =
            *gateways[gateway].object.namespace() == *namespace && has_only(&route.spec, is_redirect_to_https);
        let listener = &mut gateways[gateway].listeners[listener];
        listener.attached_routes += usize::from(compiled.has_valid_rule);
        if let Some(table) = listener.local_port.and_then(|port| compiler.plan.tables.get_mut(&port)) {
            let terminated = (listener.mode == Mode::Terminate).then(|| compile(Mode::Terminate));
            let rules = &mut table.listeners.entry(&listener.spec.hostname).rules;
            for hostname in hostnames.iter().filter(|name| overlap(name, &listener.spec.hostname)) {
                let guest = (!is_holdable(hostname) && !is_for_all_hosts).then(|| namespace.clone());
                let own = terminated.as_ref().unwrap_or(&compiled).rules.iter();
                rules.entry(hostname).extend(own.map(|rule| RouteRule { rule: rule.clone(), guest: guest.clone() }));
            }
        }
    }
    for (gateway, listener) in attached {
        let (gateway, listener) = (&gateways[gateway], &gateways[gateway].listeners[listener]);
        let gained = hostnames.iter().filter_map(|name| {
            let common = intersection(name, &listener.spec.hostname)?;
            // A route without a hostname of its own has its listener's.
            if is_holdable(name) { (!has_only(&route.spec, is_challenge)).then_some(common) } else { listener.held() }
        });
        for hostname in gained {
            gateway.hold(compiler, listener, hostname, &namespace);
        }
    }
    parents
}
