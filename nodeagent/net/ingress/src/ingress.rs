//! Compiles Ingresses into routing tables, and computes their status.

use std::collections::{BTreeMap, HashSet};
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
use crate::holders::{ACME_CHALLENGES, Namespaces, SYSTEM};
use crate::locations::{self, Dialect, Location, PathType};
use crate::nginx::{self, Settings};
use crate::plan::Compiler;
use crate::status::{Situation, Update};
use crate::table::{Action, Ingresses, Matcher, Rule, Site, Table, Target};

/// The class that k3s comes with.
const K3S_CLASS: &str = "traefik";

pub(crate) fn class_of(ingress: &Ingress) -> Option<&str> {
    ingress.annotation("kubernetes.io/ingress.class").or(ingress.spec().ingress_class_name())
}

/// Whether this proxy serves an Ingress. One without a class is ours if a class of ours is the default, or if no other
/// controller has a class. In the latter case so is one of the class `traefik`.
pub fn is_ours(ingress: &Ingress, classes: &[Cached<IngressClass>]) -> bool {
    let is_ours = |class: &Cached<IngressClass>| class.spec().controller() == CONTROLLER;
    let is_default =
        |class: &&Cached<IngressClass>| class.annotation("ingressclass.kubernetes.io/is-default-class") == Some("true");
    match class_of(ingress) {
        Some(K3S_CLASS) if classes.iter().all(is_ours) => true,
        Some(name) => classes.iter().find(|class| class.name() == name).map_or(name == CLASS, is_ours),
        None => classes.iter().filter(is_default).any(is_ours) || classes.iter().all(is_ours),
    }
}

/// Reports those of `others` that no controller is likely to serve.
pub(crate) fn report_unserved(
    compiler: &mut Compiler<'_>,
    others: &[Cached<Ingress>],
    classes: &[Cached<IngressClass>],
) {
    for ingress in others {
        if let Some(name) = class_of(ingress).filter(|name| classes.iter().all(|class| class.name() != *name)) {
            let message = format!(
                "there is no IngressClass {name:?}; for the built-in ingress, create it with the controller {CONTROLLER}"
            );
            compiler.plan.warn(ingress, "UnknownClass", message);
        }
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

    /// `path` is `None` for the default backend. Without a backend, admitted requests get 404.
    fn action(
        &self,
        compiler: &mut Compiler<'_>,
        backend: Option<&IngressBackend>,
        path: Option<&str>,
        has_tls: bool,
    ) -> Arc<Action> {
        // An Ingress that is not served keeps its paths, or a wider rule could lead to the same backend.
        if !self.is_served {
            return Action::unavailable();
        }
        let Settings { transport, filters, policy, prefers_tls, .. } = &self.settings;
        let backend = backend.ok_or(StatusCode::NOT_FOUND).and_then(|backend| {
            resolve(compiler, self.ingress, backend, transport.tls.is_some()).ok_or(StatusCode::SERVICE_UNAVAILABLE)
        });
        let target = Target { transport: transport.clone(), filters: filters.clone(), ..Target::new(backend) };
        let applies = |key: &&str| has_tls || *key != "nginx.ingress.kubernetes.io/ssl-redirect";
        let mut needs_tls = *prefers_tls && has_tls || annotated(self.ingress, Meaning::HttpsOnly).iter().any(applies);
        let mut policy = policy.clone();
        if let Some(policy) = &mut policy {
            policy.rewrite.take_if(|target| path.is_none_or(|path| path == target.text()));
            policy.affinity.iter_mut().for_each(|affinity| affinity.default_path_to(path.unwrap_or("/")));
            // A challenge needs neither a password nor HTTPS.
            if path.is_some_and(|path| path.starts_with(ACME_CHALLENGES)) {
                (policy.basic, policy.external, policy.rewrite, needs_tls) = (None, None, None, false);
            }
        }
        Arc::new(Action {
            targets: vec![target],
            timeout: None,
            needs_tls,
            policy,
            is_protected: self.settings.restricts,
        })
    }

    fn location(&self, compiler: &mut Compiler<'_>, path: &'a HTTPIngressPath, has_tls: bool) -> Location<'a> {
        let text = if path.path().is_empty() { "/" } else { path.path() };
        let rewrite = self.settings.policy.as_ref().and_then(|policy| policy.rewrite.as_ref());
        Location {
            ingress: self.ingress,
            text,
            kind: match path.path_type() {
                Some("Exact") => PathType::Exact,
                Some("Prefix") => PathType::Prefix,
                _ => PathType::ImplementationSpecific,
            },
            dialect: self.settings.dialect,
            is_pattern: self.settings.uses_regex || rewrite.is_some_and(|target| target.text() != text),
            is_served: self.is_served,
            action: self.action(compiler, Some(path.backend()), Some(text), has_tls),
        }
    }

    fn default_rule(&self, compiler: &mut Compiler<'_>, has_tls: bool) -> Rule {
        let action = self.action(compiler, self.ingress.spec().default_backend(), None, has_tls);
        Rule { matcher: Matcher::default(), action }
    }

    fn app_root(&self) -> Option<Rule> {
        let action = Action::redirect(StatusCode::FOUND, self.settings.app_root.clone()?);
        Some(Rule { matcher: Matcher::of_path("/", true), action })
    }

    /// Whether it has more for the host than a challenge, which cert-manager adds for any host that a tenant names.
    fn holds(&self, host: &str) -> bool {
        let mut rules = self.ingress.spec().rules().iter().filter(|rule| rule.host() == host);
        rules.any(|rule| {
            rule.http().is_none_or(|http| http.paths().iter().any(|it| !it.path().starts_with(ACME_CHALLENGES)))
        })
    }

    /// `tls_hosts` are those of all Ingresses.
    fn has_tls(&self, host: &str, tls_hosts: &HashSet<&str>) -> bool {
        tls_hosts.contains(host)
            || host.split_once('.').is_some_and(|(_, parent)| tls_hosts.contains(&*format!("*.{parent}")))
            || self.ingress.spec().tls().iter().any(|tls| tls.hosts().is_empty())
    }
}

fn hosts_of(ingress: &Ingress) -> impl Iterator<Item = &str> {
    ingress.spec().rules().iter().map(|rule| rule.host())
}

/// `owners` are the Ingresses that have the host, oldest first.
fn site(compiler: &mut Compiler<'_>, host: &str, owners: &[&Annotated<'_>], tls_hosts: &HashSet<&str>) -> Site {
    let mut all = Vec::new();
    for owner in owners {
        let rules = owner.ingress.spec().rules().iter().filter(|rule| rule.host() == host);
        let paths = rules.filter_map(|rule| rule.http()).flat_map(|http| http.paths());
        all.extend(paths.map(|path| owner.location(compiler, path, owner.has_tls(host, tls_hosts))));
    }
    if owners.iter().flat_map(|it| it.closed_hosts()).any(|closed| closed == host) {
        for owner in owners.iter().filter(|it| it.is_served) {
            let message = format!("requests get 503, because another Ingress protects the whole host {host:?}");
            compiler.plan.warn(owner.ingress, "UnsupportedProtection", message);
        }
        let rules = vec![Rule { matcher: Matcher::default(), action: Action::unavailable() }];
        return Site { rules, ..Site::default() };
    }
    let mut site = locations::arrange(&mut compiler.plan, &all);
    let mut holders = owners.iter().filter(|it| it.holds(host));
    site.rules.splice(..0, holders.clone().find_map(|it| it.app_root()));
    if !host.is_empty() && owners.iter().all(|it| it.settings.dialect == Dialect::Nginx) {
        site.fallback = holders.next().map(|it| it.default_rule(compiler, it.has_tls(host, tls_hosts)));
    }
    site
}

/// The rules without a host of `ingresses`, which are sorted by age, and the first of their default backends.
fn hostless(compiler: &mut Compiler<'_>, ingresses: &[&Annotated<'_>], tls_hosts: &HashSet<&str>) -> Site {
    let has_rule = |each: &&Annotated<'_>| hosts_of(each.ingress).any(str::is_empty);
    let (mut defaults, mut last_resorts) = (Vec::new(), Vec::new());
    for each in ingresses.iter().filter(|each| each.ingress.spec().default_backend().is_some()) {
        let spec = each.ingress.spec();
        let has_tls = if has_rule(each) { each.has_tls("", tls_hosts) } else { !spec.tls().is_empty() };
        let rules = if has_rule(each) || spec.rules().is_empty() { &mut defaults } else { &mut last_resorts };
        rules.push(each.default_rule(compiler, has_tls));
    }
    let owners = Vec::from_iter(ingresses.iter().copied().filter(has_rule));
    Site { fallback: defaults.into_iter().chain(last_resorts).next(), ..site(compiler, "", &owners, tls_hosts) }
}

/// The further names of a host, from the oldest Ingress that has any.
fn aliases<'a>(compiler: &mut Compiler<'_>, owners: &[&'a Annotated<'_>]) -> &'a [String] {
    let Some(owner) = owners.iter().find(|it| !it.settings.aliases.is_empty()) else { return &[] };
    let mut servers = owners.iter().filter_map(|it| it.settings.policy.as_ref()?.external.as_ref());
    // Whoever has the alias would run the server that admits requests.
    if servers.any(|server| server.is_on_request_host()) {
        let message = "server-alias has no effect on a host whose auth-url is on $host";
        compiler.plan.warn(owner.ingress, "IgnoredAnnotations", message.into());
        return &[];
    }
    &owner.settings.aliases
}

fn add_certificates(compiler: &mut Compiler<'_>, ingress: &Ingress, all: &mut Ingresses) {
    for tls in ingress.spec().tls().iter().filter(|tls| !tls.secret_name().is_empty()) {
        let certificate = compiler.referenced.certificate(&Key::new(ingress.namespace(), tls.secret_name()));
        if let Some(problem) = certificate.problem {
            compiler.plan.warn(ingress, "InvalidCertificate", problem);
        }
        let names: Vec<_> =
            if tls.hosts().is_empty() { hosts_of(ingress).collect() } else { tls.hosts().iter().collect() };
        for name in if names.is_empty() { vec![""] } else { names } {
            all.certificates
                .entry(name)
                .extend(certificate.value.clone().map(|it| (ingress.namespace().to_owned(), it)));
        }
    }
}

/// Adds an empty table for each port of our Ingresses, so that no Gateway takes it for another use.
pub(crate) fn add_tables(compiler: &mut Compiler<'_>, ours: &[Cached<Ingress>]) {
    for port in ours.iter().flat_map(|ingress| ports(compiler.config, ingress)) {
        let is_tls = port == compiler.config.https_port;
        compiler.plan.tables.entry(port).or_insert_with(|| Table { is_tls, ..Table::default() });
    }
}

/// Adds our Ingresses, oldest first, to the plan, which already has the Gateways and their hosts.
pub(crate) fn compile(compiler: &mut Compiler<'_>, ours: &[Cached<Ingress>]) {
    let mut all = Ingresses::default();
    let mut ordered: Vec<_> = ours.iter().map(|ingress| Annotated::read(compiler, ingress)).collect();
    // A canary relies on the protections of the Ingress that it belongs to, so it must not be served by itself.
    let is_true = |value| matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE");
    ordered.retain(|it| !it.ingress.annotation("nginx.ingress.kubernetes.io/canary").is_some_and(is_true));
    let tls_hosts: HashSet<_> = ours.iter().flat_map(|it| it.spec().tls()).flat_map(|tls| tls.hosts()).collect();
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for each @ &Annotated { ingress, .. } in &ordered {
        let spec = ingress.spec();
        for host in hosts_of(ingress).filter(|host| !host.is_empty()).collect::<HashSet<_>>() {
            hosts.entry(host).or_default().push(each);
            let backend = spec.default_backend().filter(|_| each.holds(host));
            let rule = backend.map(|_| each.default_rule(compiler, each.has_tls(host, &tls_hosts)));
            all.default_backends.entry(host).extend(rule);
        }
        add_certificates(compiler, ingress, &mut all);
        compiler.plan.users.extend(ports(compiler.config, ingress).map(|port| (port, (&**ingress).into())));
    }
    let (mut taken, port) = (HashSet::<_>::from_iter(hosts.keys().copied()), compiler.config.http_port);
    for (host, owners) in &hosts {
        let site = site(compiler, host, owners, &tls_hosts);
        let holders = Vec::from_iter(owners.iter().copied().filter(|it| it.holds(host)));
        let namespaces = Namespaces::from_iter(holders.iter().map(|it| it.ingress.namespace().to_owned()));
        for alias in aliases(compiler, &holders).iter().filter(|alias| taken.insert(alias)) {
            *all.sites.entry(alias) = site.clone();
            *all.default_backends.entry(alias) = all.default_backends.entry(host).clone();
            let certificates = all.certificates.entry(host).clone();
            all.certificates.entry(alias).extend(certificates);
            compiler.holders(port).of_ingresses.entry(alias).clone_from(&namespaces);
        }
        *all.sites.entry(host) = site;
        if !namespaces.is_empty() {
            *compiler.holders(port).of_ingresses.entry(host) = namespaces;
        }
    }
    let is_general =
        |it: &&Annotated<'_>| it.ingress.spec().default_backend().is_some() || hosts_of(it.ingress).any(str::is_empty);
    let (general, holders) = (Vec::from_iter(ordered.iter().filter(is_general)), compiler.holders(port));
    let groups: HashSet<_> = holders.of_ingresses.values().chain(holders.of_gateways.values()).cloned().collect();
    all.hostless = hostless(compiler, &general, &tls_hosts);
    for namespaces in groups {
        let is_own =
            |it: &&Annotated<'_>| it.ingress.namespace() == SYSTEM || namespaces.contains(it.ingress.namespace());
        let own = Vec::from_iter(general.iter().copied().filter(is_own));
        all.hostless_of.insert(namespaces, hostless(compiler, &own, &tls_hosts));
    }
    let ingresses = Arc::new(all);
    for port in ours.iter().flat_map(|ingress| ports(compiler.config, ingress)) {
        compiler.plan.tables.entry(port).and_modify(|table| table.ingresses = ingresses.clone());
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
        let key = Key::new(ingress.namespace(), service.name());
        let backend = compiler.backends.get(&key, port, has_tls)?;
        if let Some(silence) = backend.silence() {
            compiler.plan.warn(ingress, "SilentEndpoint", format!("Service {key}: {silence}"));
        }
        Ok(backend)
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
