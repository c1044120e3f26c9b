//! What an Ingress, a route or a Gateway does with host names. No I/O.

use std::collections::BTreeSet;

use fairlead_api::field::shown;
use fairlead_api::object::{Object, Value};
use fairlead_typed::Kind as _;
use fairlead_typed::networking_v1::{Ingress, IngressRule};

const ALIASES: &str = "nginx.ingress.kubernetes.io/server-alias";
/// cert-manager adds such a path for any host that a tenant names, so it proves nothing.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

/// A host, and something that an object does with it. A change of only the backend is no new claim.
pub(super) type Claim = (String, String);

/// Whether some name matches both. `*` stands for any number of labels, as in the Gateway API.
pub(super) fn overlap(one: &str, other: &str) -> bool {
    let covers = |wide: &str, narrow: &str| wide.strip_prefix('*').is_some_and(|suffix| narrow.ends_with(suffix));
    one == other || covers(one, other) || covers(other, one)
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

fn spec_list<'o>(object: &'o Object, name: &str) -> &'o [Value] {
    object.fields.map("spec").map_or(&[], |spec| spec.list(name))
}

/// The hosts that belong to the object's namespace because of it.
pub(super) fn held(object: &Object) -> Vec<String> {
    let mut hosts: Vec<String> = match as_ingress(object) {
        Some(ingress) => {
            let rules = ingress.spec().rules().iter().filter(|rule| !is_challenge(rule));
            rules.map(|rule| rule.host().to_owned()).chain(aliases(ingress)).collect()
        }
        None => {
            // A listener's wildcard is there to be divided among routes.
            let listeners = spec_list(object, "listeners").iter().filter_map(|listener| listener.at(&["hostname"]));
            let listeners = listeners.filter_map(Value::as_str).filter(|host| !host.starts_with('*'));
            let routes = spec_list(object, "hostnames").iter().filter_map(Value::as_str);
            listeners.chain(routes).map(str::to_owned).collect()
        }
    };
    hosts.retain(|host| !host.is_empty());
    hosts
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
    // Many namespaces have a copy of the same wildcard certificate.
    let certified = spec.tls().iter().flat_map(|tls| tls.hosts()).filter(|host| !host.starts_with('*'));
    claims.extend(certified.map(|host| (host.to_owned(), "certificate".to_owned())));
    claims
}

fn of_route(route: &Object) -> BTreeSet<Claim> {
    let matches = spec_list(route, "rules").iter().map(|rule| rule.at(&["matches"]).map(shown).unwrap_or_default());
    let settings = Vec::from_iter(matches.chain(spec_list(route, "parentRefs").iter().map(shown)));
    let claims = |host: String| settings.iter().map(move |setting| (host.clone(), setting.clone()));
    held(route).into_iter().flat_map(claims).collect()
}

/// The hosts for which `new` asks for more than `old` did.
pub(super) fn added(new: &Object, old: Option<&Object>) -> BTreeSet<String> {
    let all = |object: &Object| as_ingress(object).map_or_else(|| of_route(object), of_ingress);
    let before = old.map(all).unwrap_or_default();
    let added = all(new).into_iter().filter(|claim| !before.contains(claim));
    added.map(|(host, _)| host).filter(|host| !host.is_empty()).collect()
}
