//! What an Ingress, a route or a Gateway does with host names. No I/O.

use std::collections::BTreeSet;

use fairlead_api::field::shown;
use fairlead_api::object::{Object, Value};
use fairlead_typed::Kind as _;
use fairlead_typed::networking_v1::{Ingress, IngressRule};

use super::listeners;

const ALIASES: &str = "nginx.ingress.kubernetes.io/server-alias";
/// cert-manager adds such a path for any host that a tenant names, so it proves nothing.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

/// A host, and something that an object does with it. A change of only the backend is no new claim.
pub(super) type Claim = (String, String);

/// Whether a wildcard of this object covers the host. `*` stands for one label in an Ingress, and for any in the Gateway API.
pub fn covers(object: &Object, wildcard: &str, host: &str) -> bool {
    let labels = wildcard.strip_prefix('*').and_then(|suffix| host.strip_suffix(suffix));
    labels.is_some_and(|labels| as_ingress(object).is_none() || !labels.contains('.'))
}

/// Whether the object is an Ingress with a certificate of its own for the host.
pub(super) fn is_certified(object: &Object, host: &str) -> bool {
    let mut entries = as_ingress(object).into_iter().flat_map(|ingress| ingress.spec().tls());
    entries.any(|tls| tls.hosts().is_empty() || tls.hosts().iter().any(|it| it == host || covers(object, it, host)))
}

/// The wildcards for which `new` has a certificate, and `old` had none.
pub(super) fn added_wildcard_certificates<'o>(new: &'o Object, old: Option<&Object>) -> Vec<&'o str> {
    let hosts = as_ingress(new).into_iter().flat_map(|ingress| ingress.spec().tls()).flat_map(|tls| tls.hosts());
    let had = |host: &str| {
        old.and_then(as_ingress).is_some_and(|old| old.spec().tls().iter().any(|tls| tls.hosts().contains(host)))
    };
    hosts.filter(|host| host.starts_with('*') && !had(host)).collect()
}

pub(super) fn class(object: &Object) -> Option<&str> {
    let ingress = as_ingress(object)?;
    ingress.annotation("kubernetes.io/ingress.class").or(ingress.spec().ingress_class_name())
}

fn as_ingress(object: &Object) -> Option<&Ingress> {
    (object.kind.kind == "Ingress").then(|| Ingress::from_ref(object))
}

fn aliases(ingress: &Ingress) -> impl Iterator<Item = String> {
    let names = ingress.annotation(ALIASES).unwrap_or_default().split(',').flat_map(str::split_whitespace);
    names.map(str::to_ascii_lowercase)
}

fn is_challenge(rule: &IngressRule) -> bool {
    rule.http().is_some_and(|http| http.paths().iter().all(|path| path.path().starts_with(ACME_CHALLENGES)))
}

fn is_challenge_route(route: &Object) -> bool {
    let is_challenge = |each: &Value| {
        each.at(&["path", "value"]).and_then(Value::as_str).is_some_and(|path| path.starts_with(ACME_CHALLENGES))
    };
    let has_only_challenges = |rule: &Value| {
        rule.at(&["matches"])
            .and_then(Value::as_list)
            .is_some_and(|all| !all.is_empty() && all.iter().all(is_challenge))
    };
    let rules = spec_list(route, "rules");
    !rules.is_empty() && rules.iter().all(has_only_challenges)
}

/// Nobody has a whole top-level domain, and an alias may be anything.
pub(super) fn is_holdable(host: &str) -> bool {
    let is_wildcard = host.strip_prefix("*.").is_some_and(|domain| domain.contains('.'));
    !host.is_empty() && (!host.starts_with('*') || is_wildcard)
}

fn hostnames(route: &Object) -> impl Iterator<Item = String> {
    let names = spec_list(route, "hostnames").iter().filter_map(Value::as_str);
    names.filter(|host| is_holdable(host)).map(str::to_owned)
}

pub(super) fn spec_list<'o>(object: &'o Object, name: &str) -> &'o [Value] {
    object.fields.map("spec").map_or(&[], |spec| spec.list(name))
}

/// The hosts that belong to the object's namespace because of it. A Gateway may keep them from a route.
pub fn held(object: &Object) -> Vec<String> {
    match as_ingress(object) {
        Some(ingress) => {
            let rules = ingress.spec().rules().iter().filter(|rule| !is_challenge(rule));
            rules.map(|rule| rule.host().to_owned()).chain(aliases(ingress)).filter(|host| is_holdable(host)).collect()
        }
        None if is_challenge_route(object) => Vec::new(),
        None => {
            let of_listeners = listeners::of(object).filter_map(|listener| listener.held().map(str::to_owned));
            of_listeners.chain(hostnames(object)).collect()
        }
    }
}

fn of_ingress(ingress: &Ingress) -> BTreeSet<Claim> {
    let (spec, mut claims) = (ingress.spec(), BTreeSet::new());
    for rule in spec.rules() {
        let paths = rule.http().into_iter().flat_map(|http| http.paths());
        claims.extend(paths.map(|path| (rule.host().to_owned(), format!("{:?} {}", path.path_type(), path.path()))));
    }
    // Many annotations act on a whole host, or widen a path.
    let annotations = ingress.annotations().filter(|(key, _)| key.contains("ingress") || key.contains("nginx"));
    let mut settings = Vec::from_iter(annotations.map(|(key, value)| format!("{key}={value}")));
    settings.push(format!("class {:?}", spec.ingress_class_name()));
    settings.extend(spec.default_backend().map(|_| "default backend".to_owned()));
    settings.extend(spec.tls().iter().any(|tls| tls.hosts().is_empty()).then(|| "certificate".to_owned()));
    for host in spec.rules().iter().map(|rule| rule.host().to_owned()).chain(aliases(ingress)) {
        claims.extend(settings.iter().map(|setting| (host.clone(), setting.clone())));
    }
    // Many namespaces have a copy of the same wildcard certificate, so those are judged apart.
    let certified = spec.tls().iter().flat_map(|tls| tls.hosts()).filter(|host| !host.starts_with('*'));
    claims.extend(certified.map(|host| (host.to_owned(), "certificate".to_owned())));
    claims
}

fn of_route(route: &Object) -> BTreeSet<Claim> {
    let matches = spec_list(route, "rules").iter().map(|rule| rule.at(&["matches"]).map(shown).unwrap_or_default());
    let settings = Vec::from_iter(matches.chain(spec_list(route, "parentRefs").iter().map(shown)));
    let claims = |host: String| settings.iter().map(move |setting| (host.clone(), setting.clone()));
    hostnames(route).flat_map(claims).collect()
}

/// The hosts for which `new` asks for more than `old` did.
pub(super) fn added(new: &Object, old: Option<&Object>) -> BTreeSet<String> {
    let all = |object: &Object| {
        let mut claims = as_ingress(object).map_or_else(|| of_route(object), of_ingress);
        claims.extend(held(object).into_iter().map(|host| (host, "held".to_owned())));
        claims
    };
    let before = old.map(all).unwrap_or_default();
    let added = all(new).into_iter().filter(|claim| !before.contains(claim));
    added.map(|(host, _)| host).filter(|host| !host.is_empty()).collect()
}
