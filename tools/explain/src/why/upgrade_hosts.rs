//! The certificates and routes that no longer count for another namespace's host after the upgrade from 0.6.0.

use std::collections::BTreeSet;

use fairlead_api::object::{Object, Value};
use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::Namespace;
use fairlead_typed::networking_v1::Ingress;
use fairlead_typed::well_known::SYSTEM;

use super::upgrade::{Found, GATEWAY_API, Upgrade, installed};
use super::{Context, id, ingress, names, suspect};

pub(super) fn routes<'f>(cx: &Context<'f>) -> Vec<&'f Object> {
    ["HTTPRoute", "GRPCRoute", "TLSRoute"].into_iter().flat_map(|kind| installed(cx, kind)).collect()
}

fn list<'v>(value: &'v Value, name: &str) -> &'v [Value] {
    value.at(&[name]).and_then(Value::as_list).unwrap_or_default()
}

fn spec_list<'o>(object: &'o Object, name: &str) -> &'o [Value] {
    object.fields.get("spec").map_or(&[], |spec| list(spec, name))
}

fn text<'v>(value: &'v Value, path: &[&str]) -> Option<&'v str> {
    value.at(path)?.as_str()
}

fn port(value: &Value) -> Option<i64> {
    value.at(&["port"])?.as_int()
}

fn hostname(listener: &Value) -> &str {
    text(listener, &["hostname"]).unwrap_or_default()
}

/// Whether a route's parent references select the listener.
fn selects(route: &Object, gateway: &Object, listener: &Value) -> bool {
    spec_list(route, "parentRefs").iter().any(|parent| {
        text(parent, &["name"]) == Some(gateway.name())
            && text(parent, &["namespace"]).unwrap_or(route.namespace()) == gateway.namespace()
            && text(parent, &["sectionName"]).is_none_or(|name| Some(name) == text(listener, &["name"]))
            && port(parent).is_none_or(|number| Some(number) == port(listener))
    })
}

/// Whether a route only sends clients to the same URL with HTTPS.
fn only_redirects_to_https(route: &Object) -> bool {
    let is_redirect = |filter: &Value| {
        filter.at(&["requestRedirect"]).is_some_and(|to| {
            text(to, &["scheme"]) == Some("https")
                && to.at(&["hostname"]).or(to.at(&["path"])).is_none()
                && port(to).is_none_or(|number| number == 443)
        })
    };
    let rules = spec_list(route, "rules");
    !rules.is_empty()
        && rules.iter().all(|rule| {
            list(rule, "backendRefs").is_empty() && matches!(list(rule, "filters"), [only] if is_redirect(only))
        })
}

/// Whether an Ingress or a route has a rule for every request for the host.
fn takes_all(object: &Object, host: &str) -> bool {
    if object.kind.kind == "Ingress" {
        let mut paths = ingress::paths(Ingress::from_ref(object));
        return paths.any(|(name, path)| name == host && path.path() == "/" && path.path_type() != Some("Exact"));
    }
    let is_root = |each: &Value| {
        each.as_map().is_some_and(|conditions| conditions.len() == 1)
            && text(each, &["path", "value"]) == Some("/")
            && text(each, &["path", "type"]) != Some("Exact")
    };
    let mut matches = spec_list(object, "rules").iter().map(|rule| list(rule, "matches"));
    matches.any(|all| all.is_empty() || all.iter().any(is_root))
}

fn is_built_in(cx: &Context, gateway: &Object) -> bool {
    let name = gateway.fields.get("spec").and_then(|spec| text(spec, &["gatewayClassName"])).unwrap_or_default();
    let class = cx.get_any(format!("GatewayClass.{GATEWAY_API}"), "", name).found();
    class.and_then(|class| text(class.fields.get("spec")?, &["controllerName"])) == Some("fairlead.io/ingress")
}

impl Upgrade {
    /// The Gateways that keep the host from the object, if that is a route.
    pub(super) fn kept_by<'f>(&self, cx: &Context<'f>, object: &Object, host: &str) -> Vec<&'f Object> {
        if !object.kind.kind.ends_with("Route") {
            return Vec::new();
        }
        let namespace = cx.get::<Namespace>("", object.namespace()).found().map(|it| &**it);
        (self.keeping)(&Vec::from_iter(installed(cx, "Gateway")), object.namespace(), namespace, host)
    }

    /// Whether the Ingress names a Secret for the host.
    fn certifies(&self, object: &Ingress, host: &str) -> bool {
        let matches = |name: &str| name.is_empty() || name == host || (self.covers)(object, name, host);
        let rules = object.spec().rules();
        object.spec().tls().iter().filter(|tls| !tls.secret_name().is_empty()).any(|tls| match tls.hosts().is_empty() {
            true => rules.is_empty() || rules.iter().any(|rule| matches(rule.host())),
            false => tls.hosts().iter().any(matches),
        })
    }

    /// The Ingresses with a host whose only certificate is in another namespace's Ingress.
    pub(super) fn borrowed_certificates<'f>(&self, served: &[&'f Ingress]) -> Found<'f> {
        let held = Vec::from_iter(served.iter().map(|object| (*object, (self.hosts)(object))));
        let lender = |host: &String| {
            let holders = held.iter().filter(|(_, hosts)| hosts.contains(host)).map(|(object, _)| object.namespace());
            let namespaces = BTreeSet::from_iter(holders.chain([SYSTEM]));
            let all = || served.iter().filter(|other| self.certifies(other, host));
            all().next().filter(|_| !all().any(|other| namespaces.contains(other.namespace())))
        };
        let examine = |(object, hosts): &(&'f Ingress, Vec<String>)| {
            let (host, other) = hosts.iter().find_map(|host| Some((host, lender(host)?)))?;
            let summary = format!(
                "{host} will no longer get the certificate of {} in namespace {}. Give this Ingress a secretName for it, or \
                 name the shared Secret in an Ingress in {SYSTEM}",
                id(other),
                other.namespace()
            );
            Some((&***object, suspect("SharedCertificate", summary)))
        };
        held.iter().filter_map(examine).collect()
    }

    /// Routes without hostnames, which no longer get the requests for another namespace's host.
    pub(super) fn fallback_routes<'f>(&self, cx: &Context<'f>, served: &[&'f Ingress]) -> Found<'f> {
        let gateways = Vec::from_iter(installed(cx, "Gateway").iter().filter(|it| is_built_in(cx, it)));
        let listeners =
            || gateways.iter().flat_map(|it| spec_list(it, "listeners").iter().map(move |each| (*it, each)));
        let routes = routes(cx);
        let objects = served.iter().map(|it| &***it).chain(routes.iter().copied()).chain(gateways.iter().copied());
        let mut held = Vec::from_iter(objects.flat_map(|it| (self.hosts)(it).into_iter().map(move |host| (host, it))));
        held.retain(|(host, object)| self.kept_by(cx, object, host).is_empty());
        let loses = |route: &Object, gateway: &Object, listener: &Value, host: &str| {
            let matches = |name: &str| name.is_empty() || name == host || (self.covers)(gateway, name, host);
            let is_narrower = |(_, other): (_, &Value)| {
                port(other) == port(listener)
                    && hostname(other) != hostname(listener)
                    && matches(hostname(other))
                    && (hostname(other) == host || hostname(other).len() > hostname(listener).len())
            };
            let is_home = route.namespace() == gateway.namespace();
            let is_attached = |holder: &Object| selects(holder, gateway, listener);
            let holders = || held.iter().filter(|(name, _)| name == host).map(|(_, holder)| *holder);
            // The HTTP and the HTTPS port share their hosts, and a Gateway's namespace has those of its routes.
            let is_in_force = |holder: &Object| matches!(port(listener), Some(80 | 443)) || is_attached(holder);
            let spares = |holder: &Object| {
                holder.namespace() == route.namespace()
                    || is_home && spec_list(gateway, "listeners").iter().any(|it| selects(holder, gateway, it))
                    || (holder.kind.kind == "Ingress" || is_attached(holder)) && takes_all(holder, host)
            };
            matches(hostname(listener))
                && hostname(listener) != host
                && !(is_home && only_redirects_to_https(route))
                && holders().any(is_in_force)
                && !holders().any(spares)
                && !listeners().any(is_narrower)
        };
        let examine = |route: &'f Object| {
            let parents = Vec::from_iter(listeners().filter(|(gateway, listener)| selects(route, gateway, listener)));
            let is_lost = |host: &&String| parents.iter().any(|(gateway, it)| loses(route, gateway, it, host));
            let lost = BTreeSet::from_iter(held.iter().map(|(host, _)| host).filter(is_lost));
            let summary = format!(
                "it will no longer get the unmatched requests for {}. If it should, add a route with those hostnames, or \
                 move it and its Services to {SYSTEM}",
                (!lost.is_empty()).then(|| names(lost))?
            );
            Some((route, suspect("Fallback", summary)))
        };
        let hostless = routes.iter().filter(|it| it.namespace() != SYSTEM && spec_list(it, "hostnames").is_empty());
        hostless.copied().filter_map(examine).collect()
    }
}
