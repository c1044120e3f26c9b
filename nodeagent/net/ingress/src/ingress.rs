//! Compiles Ingresses into routing tables, and computes their status.

use std::collections::HashSet;
use std::sync::Arc;

use fairlead_client::cache::Key;
use fairlead_client::typed::{Cached, resource};
use fairlead_typed::Kind;
use fairlead_typed::networking_v1::{
    HTTPIngressPath, Ingress, IngressBackend, IngressClass, IngressLoadBalancerIngress,
};
use http::StatusCode;

use crate::annotations::{self, Meaning};
use crate::backend::{Backend, PortName};
use crate::config::{CLASS, CONTROLLER, Config};
use crate::nginx::{self, Policy, Settings};
use crate::path::{decode, literal_prefix, normalize};
use crate::plan::Compiler;
use crate::status::{Situation, Update};
use crate::table::{self, Action, Ingresses, Matcher, Rule, Table, Target};

/// Paths of an Ingress that begin like this need neither a password nor HTTPS.
const ACME_CHALLENGES: &str = "/.well-known/acme-challenge/";

pub(crate) fn class_of(ingress: &Ingress) -> Option<&str> {
    ingress.annotation("kubernetes.io/ingress.class").or(ingress.spec().ingress_class_name())
}

/// Whether this proxy serves an Ingress. One without a class is ours if a class of ours is the default, or if no other
/// controller has a class.
pub fn is_ours(ingress: &Ingress, classes: &[Cached<IngressClass>]) -> bool {
    let is_ours = |class: &Cached<IngressClass>| class.spec().controller() == CONTROLLER;
    let is_default =
        |class: &&Cached<IngressClass>| class.annotation("ingressclass.kubernetes.io/is-default-class") == Some("true");
    match class_of(ingress) {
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

/// An Ingress with what its annotations ask for.
struct Annotated<'a> {
    ingress: &'a Ingress,
    settings: Settings,
    is_served: bool,
}

impl<'a> Annotated<'a> {
    /// Reports the annotations that have no effect.
    fn read(compiler: &mut Compiler<'_>, ingress: &'a Ingress) -> Annotated<'a> {
        let mut settings = nginx::read(compiler, ingress);
        let unknown = |meaning| annotated(ingress, meaning).into_iter().filter(|key| !nginx::is_implemented(key));
        let ignored = Vec::from_iter(unknown(Meaning::Ignored)).join(", ");
        if !ignored.is_empty() {
            let message = format!("annotations for other controllers have no effect: {ignored}");
            compiler.plan.warn(ingress, "IgnoredAnnotations", message);
        }
        settings.lacking.extend(unknown(Meaning::Unenforceable).map(str::to_owned));
        if !settings.lacking.is_empty() {
            let message = format!("requests get 503, because {}", annotations::advice(&settings.lacking.join(", ")));
            compiler.plan.warn(ingress, "UnsupportedProtection", message);
        }
        Annotated { ingress, is_served: settings.lacking.is_empty() && !settings.is_pending, settings }
    }

    /// The hosts that it protects as a whole, in a way that we cannot enforce. A rule without paths protects its host, as in NGINX's
    /// mergeable Ingresses.
    fn closed_hosts(&self) -> impl Iterator<Item = &str> {
        let keys = || self.settings.lacking.iter().filter_map(|it| it.split(' ').next());
        let rules = self.ingress.spec().rules().iter();
        rules
            .filter(move |rule| keys().any(|key| rule.http().is_none() || annotations::covers_host(key)))
            .map(|rule| rule.host())
    }

    /// `path` is `None` for the default backend.
    fn action(
        &self,
        compiler: &mut Compiler<'_>,
        backend: &IngressBackend,
        path: Option<&str>,
        has_tls: bool,
    ) -> Arc<Action> {
        // An Ingress that is not served keeps its paths, or a wider rule could lead to the same backend.
        if !self.is_served {
            return unavailable();
        }
        let Settings { transport, filters, policy, prefers_tls, .. } = &self.settings;
        let backend = resolve(compiler, self.ingress, backend, transport.tls.is_some());
        let target = Target {
            transport: transport.clone(),
            filters: filters.clone(),
            ..Target::new(backend.ok_or(StatusCode::SERVICE_UNAVAILABLE))
        };
        let mut needs_tls = *prefers_tls && has_tls || !annotated(self.ingress, Meaning::HttpsOnly).is_empty();
        let mut policy = policy.clone();
        if let Some(policy) = &mut policy {
            policy.rewrite.take_if(|target| path.is_none_or(|path| path == target.text()));
            if path.is_some_and(|path| path.starts_with(ACME_CHALLENGES)) {
                (policy.basic, policy.external, policy.rewrite, needs_tls) = (None, None, None, false);
            }
        }
        Arc::new(Action { targets: vec![target], timeout: None, needs_tls, policy })
    }

    fn is_open(&self) -> bool {
        self.is_served && !self.settings.restricts
    }

    fn matcher(&self, path: &HTTPIngressPath, is_regex: bool) -> Result<Matcher, String> {
        let text = path.path();
        Ok(match path.path_type() {
            _ if is_regex => match text.strip_suffix('/').filter(|stem| !self.is_open() && !stem.ends_with('\\')) {
                // A protected `/admin/` covers `/admin`, as below.
                Some(stem) => Matcher::of_regex(&format!("(?i)^{stem}(?:/|$)"), text.len())?,
                None => Matcher::of_regex(&format!("(?i)^{text}"), text.len())?,
            },
            Some("Exact") => Matcher::of_path(text, true),
            Some("Prefix") => Matcher::of_path(text, false),
            _ if self.settings.has_string_prefixes && text.len() > 1 && !text.ends_with("/*") => {
                let bytes = String::from_iter(decode(&normalize(text)).iter().map(|byte| format!("\\x{byte:02X}")));
                match bytes.strip_suffix("\\x2F").filter(|_| self.settings.restricts) {
                    // nginx redirects `/admin` to `/admin/`, so a wider rule must not serve it unprotected.
                    Some(stem) => Matcher::of_regex(&format!("^{stem}(?:/|$)"), text.len())?,
                    None => Matcher::of_regex(&format!("^{bytes}"), text.len())?,
                }
            }
            _ => Matcher::of_path(text.strip_suffix("/*").unwrap_or(text), false),
        })
    }

    fn rules(&self, compiler: &mut Compiler<'_>, path: &HTTPIngressPath, is_regex: bool, has_tls: bool) -> Vec<Rule> {
        let (text, kind) = (text_of(path), path.path_type());
        // Another Ingress must not widen what one exposes that is not written for ingress-nginx.
        let is_plain = self.is_served && self.settings.policy.is_none() && matches!(kind, Some("Exact" | "Prefix"));
        // Nor an open exact path, which would then shadow the protected paths around it.
        let stays_exact = kind == Some("Exact") && self.is_open() && !self.settings.uses_regex;
        let is_regex = is_regex && !is_plain && !stays_exact;
        let matcher = self.matcher(path, is_regex).map_err(|error| {
            let message = format!("requests that {text} might match get 503: {error}");
            compiler.plan.warn(self.ingress, "InvalidPath", message);
        });
        let action =
            if matcher.is_ok() { self.action(compiler, path.backend(), Some(text), has_tls) } else { unavailable() };
        let is_uncertain = matcher.as_ref().map_or(true, |it| !self.is_served && !is_regex && !it.is_exact);
        let mut matchers = Vec::from_iter(matcher);
        // As a regular expression alone, it would lose its precedence over open rules.
        if is_regex && kind == Some("Exact") && !self.is_open() {
            matchers.push(Matcher::of_path(text, true));
        }
        if is_uncertain && (matchers.is_empty() || kind != Some("Prefix") || literal_prefix(text) != text) {
            matchers.extend([Matcher::covering(text), Matcher::of_path(literal_prefix(text), false)]);
        }
        matchers.into_iter().map(|matcher| Rule { matcher, action: action.clone() }).collect()
    }

    fn app_root(&self) -> Option<Rule> {
        let policy =
            Policy { redirect: Some((StatusCode::FOUND, self.settings.app_root.clone()?)), ..Policy::default() };
        let action =
            Action { targets: vec![Target::new(Err(StatusCode::FOUND))], policy: Some(policy), ..Action::default() };
        Some(Rule { matcher: Matcher::of_path("/", true), action: Arc::new(action) })
    }
}

fn unavailable() -> Arc<Action> {
    Arc::new(Action { targets: vec![Target::new(Err(StatusCode::SERVICE_UNAVAILABLE))], ..Action::default() })
}

/// An omitted path is the root.
pub(crate) fn text_of(path: &HTTPIngressPath) -> &str {
    if path.path().is_empty() { "/" } else { path.path() }
}

fn hosts_of(ingress: &Ingress) -> impl Iterator<Item = &str> {
    ingress.spec().rules().iter().map(|rule| rule.host())
}

/// Adds our Ingresses, oldest first, to the plan.
pub(crate) fn compile(compiler: &mut Compiler<'_>, ours: &[Cached<Ingress>]) {
    let (mut all, mut last_resorts) = (Ingresses::default(), Vec::new());
    let mut ordered: Vec<_> = ours.iter().map(|ingress| Annotated::read(compiler, ingress)).collect();
    // A canary relies on the protections of the Ingress that it belongs to, so it must not be served by itself.
    let is_true = |value| matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE");
    ordered.retain(|it| !it.ingress.annotation("nginx.ingress.kubernetes.io/canary").is_some_and(is_true));
    let closed: HashSet<_> = ordered.iter().flat_map(Annotated::closed_hosts).collect();
    // As in ingress-nginx, one Ingress turns the paths of all Ingresses of its hosts into regular expressions.
    let regex_hosts: HashSet<_> =
        ordered.iter().filter(|it| it.settings.uses_regex).flat_map(|it| hosts_of(it.ingress)).collect();
    let tls_hosts: HashSet<_> = ours.iter().flat_map(|it| it.spec().tls()).flat_map(|tls| tls.hosts()).collect();
    for each @ &Annotated { ingress, is_served, .. } in &ordered {
        let (spec, hosts) = (ingress.spec(), || hosts_of(ingress));
        for rule in spec.rules() {
            let (host, rules) = (rule.host(), all.rules.entry(rule.host()));
            let has_tls = tls_hosts.contains(host)
                || host.split_once('.').is_some_and(|(_, parent)| tls_hosts.contains(&*format!("*.{parent}")))
                || spec.tls().iter().any(|tls| tls.hosts().is_empty());
            rules.extend(each.app_root());
            for path in rule.http().into_iter().flat_map(|http| http.paths()) {
                rules.extend(each.rules(compiler, path, regex_hosts.contains(host), has_tls));
            }
        }
        if let Some(backend) = spec.default_backend() {
            let rule = Rule {
                matcher: Matcher::default(),
                action: each.action(compiler, backend, None, !spec.tls().is_empty()),
            };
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
            let certificate = compiler.referenced.certificate(&Key::new(ingress.namespace(), tls.secret_name()));
            if let Some(problem) = certificate.problem {
                compiler.plan.warn(ingress, "InvalidCertificate", problem);
            }
            let names: Vec<_> = if tls.hosts().is_empty() { hosts().collect() } else { tls.hosts().iter().collect() };
            for name in if names.is_empty() { vec![""] } else { names } {
                all.certificates.entry(name).extend(certificate.value.clone());
            }
        }
        compiler.plan.users.extend(ports(compiler.config, ingress).map(|port| (port, (&**ingress).into())));
    }
    all.default_backends.entry("").extend(last_resorts);
    for host in closed {
        *all.rules.entry(host) = vec![Rule { matcher: Matcher::default(), action: unavailable() }];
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

fn resolve(
    compiler: &mut Compiler<'_>,
    ingress: &Ingress,
    backend: &IngressBackend,
    has_tls: bool,
) -> Option<Arc<Backend>> {
    let backend = backend.service().ok_or_else(|| "only a Service can be a backend".to_owned()).and_then(|service| {
        let port = match service.port().name() {
            "" => PortName::Number(service.port().number()),
            name => PortName::Name(name.into()),
        };
        compiler.backends.get(&Key::new(ingress.namespace(), service.name()), port, has_tls)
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
