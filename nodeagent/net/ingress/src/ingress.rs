//! Compiles Ingresses into routing tables, and computes their status.

use std::collections::HashSet;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, resource};
use fairlead_typed::Kind;
use fairlead_typed::networking_v1::{Ingress, IngressBackend, IngressClass, IngressLoadBalancerIngress};
use http::StatusCode;

use crate::annotations::{self, Meaning};
use crate::backend::{Backend, PortName};
use crate::config::{CLASS, CONTROLLER, Config};
use crate::filter::Filters;
use crate::path::literal_prefix;
use crate::plan::{Compiler, Plan};
use crate::status::{Situation, Update};
use crate::table::{self, Action, Ingresses, Matcher, Rule, Table, Target};

/// Whether this proxy serves an Ingress. One without a class is ours if a class of ours is the default, or if no other
/// controller has a class.
pub fn is_ours(ingress: &Ingress, classes: &[Cached<IngressClass>]) -> bool {
    let is_ours = |class: &Cached<IngressClass>| class.spec().controller() == CONTROLLER;
    let is_default =
        |class: &&Cached<IngressClass>| class.annotation("ingressclass.kubernetes.io/is-default-class") == Some("true");
    match ingress.annotation("kubernetes.io/ingress.class").or(ingress.spec().ingress_class_name()) {
        Some(name) => classes.iter().find(|class| class.name() == name).map_or(name == CLASS, is_ours),
        None => classes.iter().filter(is_default).any(is_ours) || classes.iter().all(is_ours),
    }
}

/// The names of the Ingress's annotations that have this meaning.
fn annotated(ingress: &Ingress, meaning: Meaning) -> Vec<&str> {
    annotations::with_meaning(ingress, meaning, !ingress.spec().tls().is_empty())
}

fn ports(config: &Config, ingress: &Ingress) -> impl Iterator<Item = u16> {
    let has_https = !ingress.spec().tls().is_empty() || !annotated(ingress, Meaning::HttpsOnly).is_empty();
    [config.http_port].into_iter().chain(has_https.then_some(config.https_port))
}

/// Reports the annotations that have no effect. Returns whether the Ingress may be served without them.
fn check_annotations(plan: &mut Plan, ingress: &Ingress) -> bool {
    let [ignored, lacking] = [Meaning::Ignored, Meaning::Unenforceable].map(|it| annotated(ingress, it).join(", "));
    if !ignored.is_empty() {
        plan.warn(
            ingress,
            "IgnoredAnnotations",
            format!("annotations for other controllers have no effect: {ignored}"),
        );
    }
    if !lacking.is_empty() {
        let message = format!("requests get 503, because {}", annotations::advice(&lacking));
        plan.warn(ingress, "UnsupportedProtection", message);
    }
    lacking.is_empty()
}

/// The hosts that an Ingress protects as a whole, in a way that we cannot enforce. A rule without paths protects its host, as in
/// NGINX's mergeable Ingresses.
fn closed_hosts(ingress: &Ingress) -> impl Iterator<Item = &str> {
    let lacking = annotated(ingress, Meaning::Unenforceable);
    let rules = ingress.spec().rules().iter();
    let closed =
        rules.filter(move |rule| lacking.iter().any(|key| rule.http().is_none() || annotations::covers_host(key)));
    closed.map(|rule| rule.host())
}

/// Adds our Ingresses, oldest first, to the plan.
pub(crate) fn compile(compiler: &mut Compiler<'_>, ours: &[Cached<Ingress>]) {
    let (mut all, mut last_resorts) = (Ingresses::default(), Vec::new());
    let closed: HashSet<_> = ours.iter().flat_map(|ingress| closed_hosts(ingress)).collect();
    // A canary relies on the protections of the Ingress whose paths it repeats, so it must not replace that.
    let mut ordered: Vec<_> = ours.iter().collect();
    ordered.sort_by_key(|ingress| ingress.annotation("nginx.ingress.kubernetes.io/canary") == Some("true"));
    for ingress in ordered {
        let (spec, is_served) = (ingress.spec(), check_annotations(&mut compiler.plan, ingress));
        let needs_tls = !annotated(ingress, Meaning::HttpsOnly).is_empty();
        // An Ingress that is not served keeps its paths, or a wider rule could lead to the same backend.
        let mut action = |backend| {
            let backend = is_served.then(|| resolve(compiler, ingress, backend)).flatten();
            let backend = backend.ok_or(StatusCode::SERVICE_UNAVAILABLE);
            let targets = vec![Target { weight: 1, backend, filters: Filters::default() }];
            Arc::new(Action { targets, timeout: None, needs_tls })
        };
        let hosts = || spec.rules().iter().map(|rule| rule.host());
        for rule in spec.rules() {
            for path in rule.http().into_iter().flat_map(|http| http.paths()) {
                let matcher = match path.path_type() {
                    Some("Exact") => Matcher::of_path(path.path(), true),
                    _ if !is_served => Matcher::of_path(literal_prefix(path.path()), false),
                    Some("Prefix") => Matcher::of_path(path.path(), false),
                    _ => Matcher::of_path(path.path().strip_suffix("/*").unwrap_or(path.path()), false),
                };
                let (rules, action) = (all.rules.entry(rule.host()), action(path.backend()));
                let is_pattern = path.path_type() != Some("Prefix") || literal_prefix(path.path()) != path.path();
                if !is_served && !matcher.is_exact && is_pattern {
                    rules.push(Rule { matcher: Matcher::covering(path.path()), action: action.clone() });
                }
                rules.push(Rule { matcher, action });
            }
        }
        if let Some(backend) = spec.default_backend() {
            let rule = Rule { matcher: Matcher::default(), action: action(backend) };
            hosts().for_each(|host| all.default_backends.entry(host).push(rule.clone()));
            match spec.rules().is_empty() {
                true => all.default_backends.entry("").push(rule),
                false => last_resorts.push(rule),
            }
        }
        if let Some(host) = hosts().find(|host| is_served && closed.contains(host)) {
            let message = format!("requests get 503, because another Ingress protects the whole host {host:?}");
            compiler.plan.warn(ingress, "UnsupportedProtection", message);
        }
        for tls in spec.tls().iter().filter(|tls| !tls.secret_name().is_empty()) {
            let certificate = compiler.certificates.get(&Key::new(ingress.namespace(), tls.secret_name()));
            if let Some(problem) = certificate.problem {
                compiler.plan.warn(ingress, "InvalidCertificate", problem);
            }
            let names: Vec<_> = if tls.hosts().is_empty() { hosts().collect() } else { tls.hosts().iter().collect() };
            for name in if names.is_empty() { vec![""] } else { names } {
                all.certificates.entry(name).extend(certificate.key.clone());
            }
        }
        compiler.plan.users.extend(ports(compiler.config, ingress).map(|port| (port, (&***ingress).into())));
    }
    all.default_backends.entry("").extend(last_resorts);
    for host in closed {
        let target = Target { weight: 1, backend: Err(StatusCode::SERVICE_UNAVAILABLE), filters: Filters::default() };
        let action = Arc::new(Action { targets: vec![target], ..Action::default() });
        *all.rules.entry(host) = vec![Rule { matcher: Matcher::default(), action }];
    }
    table::sort(&mut all.rules);
    let ingresses = Arc::new(all);
    for port in ours.iter().flat_map(|ingress| ports(compiler.config, ingress)) {
        let is_tls = port == compiler.config.https_port;
        compiler.plan.tables.entry(port).or_insert_with(|| Table {
            is_tls,
            ingresses: ingresses.clone(),
            ..Table::default()
        });
    }
}

fn resolve(compiler: &mut Compiler<'_>, ingress: &Ingress, backend: &IngressBackend) -> Option<Arc<Backend>> {
    let backend = backend.service().ok_or_else(|| "only a Service can be a backend".to_owned()).and_then(|service| {
        let port = match service.port().name() {
            "" => PortName::Number(service.port().number()),
            name => PortName::Name(name.into()),
        };
        compiler.backends.get(&Key::new(ingress.namespace(), service.name()), port)
    });
    backend.map_err(|problem| compiler.plan.warn(ingress, "InvalidBackend", problem)).ok()
}

/// The status updates of our Ingresses, and of `others` that were ours. `served` has the UIDs of both.
pub(crate) fn statuses(
    config: &Config,
    situation: &Situation,
    ours: &[Cached<Ingress>],
    others: &[Cached<Ingress>],
    served: &mut HashSet<String>,
) -> Vec<Update> {
    let listed = |ingress: &Ingress| -> Vec<String> {
        ingress.status().load_balancer().ingress().iter().map(|entry| entry.ip().into()).collect()
    };
    let mut wanted: Vec<_> =
        ours.iter().map(|it| (it, situation.addresses(&listed(it), situation.serves(ports(config, it))))).collect();
    for ingress in others.iter().filter(|ingress| served.contains(ingress.uid())) {
        if situation.own.as_ref().is_some_and(|own| listed(ingress).contains(own)) {
            wanted.push((ingress, situation.addresses(&listed(ingress), false)));
        }
    }
    *served = wanted.iter().map(|(ingress, _)| ingress.uid().to_owned()).collect();
    let update = |(ingress, addresses): (&Cached<Ingress>, Vec<String>)| {
        let object = (listed(ingress) != addresses).then(|| {
            let mut changed = ingress.to_mut();
            let entries = addresses.iter().map(|ip| IngressLoadBalancerIngress::default().with_ip(ip.as_str()));
            changed.status_mut().load_balancer_mut().set_ingress(entries);
            changed.into_object()
        });
        Update { resource: resource::<Ingress>(), uid: ingress.uid().into(), wanted: addresses.join(","), object }
    };
    wanted.into_iter().map(update).collect()
}
