//! Ingresses: their class, backends, Secrets and paths, and what their controller has reported.

use fairlead_typed::Kind as _;
use fairlead_typed::core_v1::{Event, Secret, Service};
use fairlead_typed::networking_v1::{HTTPIngressPath, Ingress, IngressClass, IngressServiceBackend, IngressTLS};
use x509_parser::extensions::GeneralName;

use super::connection::{closed_to_built_in, closed_to_others, isolating};
use super::context::{Lookup, last_seen, resource};
use super::health::{self, last_edit};
use super::references::{keys_of, missing, name_or_placeholder};
use super::{Context, Report, Risk, best, between, deletion, id, names, pods, problem, services, suspect};

const NGINX: &str = "nginx.ingress.kubernetes.io/";
const WAIVED: &str = "fairlead.io/ignore-annotations";
const PROTECTIONS: &str = "auth|limit|snippet|source-range|middleware|security|passthrough|protocol|proxy-ssl";
/// The apiserver's default lifetime of an Event.
const EVENT_SECONDS: u64 = 3600;

pub(super) fn paths(ingress: &Ingress) -> impl Iterator<Item = (&str, &HTTPIngressPath)> {
    let rules = ingress.spec().rules().iter().filter_map(|rule| Some((rule.host(), rule.http()?)));
    rules.flat_map(|(host, http)| http.paths().iter().map(move |path| (host, path)))
}

fn nginx<'a>(ingress: &'a Ingress, name: &str) -> Option<&'a str> {
    ingress.annotation(&format!("{NGINX}{name}"))
}

pub(super) fn class_of(ingress: &Ingress) -> Option<&str> {
    ingress.spec().ingress_class_name().or(ingress.annotation("kubernetes.io/ingress.class"))
}

/// `traefik` without an IngressClass is k3s's name for it.
pub(super) fn is_built_in(cx: &Context, ingress: &Ingress) -> bool {
    let name = class_of(ingress).unwrap_or("fairlead");
    match cx.get::<IngressClass>("", name) {
        Lookup::Found(class) => class.spec().controller() == "fairlead.io/ingress",
        Lookup::Absent => class_of(ingress).is_some() && matches!(name, "fairlead" | "traefik"),
        Lookup::Unreadable => false,
    }
}

/// A policy that keeps the built-in ingress from one of the backends.
pub(super) fn behind_policy(cx: &Context, ingress: &Ingress) -> Option<Report> {
    backends(ingress).find_map(|backend| {
        let service = cx.get::<Service>(ingress.namespace(), backend.name()).found()?;
        let name = backend.port().name();
        let port = if name.is_empty() { backend.port().number().to_string() } else { name.to_owned() };
        closed_to_built_in(cx, service, services::find_port(service, &port).next()?)
    })
}

fn backends(ingress: &Ingress) -> impl Iterator<Item = &IngressServiceBackend> {
    let all = paths(ingress).map(|(_, path)| path.backend()).chain(ingress.spec().default_backend());
    all.filter_map(|backend| backend.service())
}

pub(super) fn ingress(cx: &Context, ingress: &Ingress) -> Option<Report> {
    let checks: [&dyn Fn() -> Option<Report>; 8] = [
        &|| best(backends(ingress).filter_map(|each| backend(cx, ingress, each))),
        &|| best(ingress.spec().tls().iter().filter_map(|tls| certificate(cx, ingress, tls))),
        &|| passwords(cx, ingress),
        &|| unserved(cx, ingress),
        &|| best(health::warnings(cx, ingress).into_iter().filter_map(|event| reported(cx, ingress, event))),
        &|| shadowed(cx, ingress),
        &|| paths(ingress).find_map(|(_, path)| pattern(cx, ingress, path)),
        &|| cx.in_depth(|| forgotten(cx, ingress)),
    ];
    best(checks.iter().filter_map(|check| check()))
}

/// A controller that cannot enforce a protection refuses requests, and its only Warning may have expired.
fn forgotten(cx: &Context, ingress: &Ingress) -> Option<Report> {
    let is_protection =
        |key: &&str| key.contains("ingress.") && super::logs::mentions(key, PROTECTIONS) && is_in_force(ingress, key);
    let keys: Vec<&str> = ingress.annotations().map(|(key, _)| key).filter(is_protection).collect();
    (!keys.is_empty() && cx.seconds_since(ingress.creation_timestamp()) >= EVENT_SECONDS)
        .then(|| super::unchecked(format!("whether the controller accepts {}, since Warnings expire", names(keys))))
}

fn backend(cx: &Context, ingress: &Ingress, backend: &IngressServiceBackend) -> Option<Report> {
    let port = match backend.port().name() {
        "" => backend.port().number().to_string(),
        // AWS's controller reads this backend from an annotation.
        "use-annotation" => return None,
        name => name.to_owned(),
    };
    let service = match cx.get::<Service>(ingress.namespace(), backend.name()) {
        Lookup::Absent => return Some(services::absent(cx, ingress.namespace(), backend.name(), &id(ingress))),
        other => other.found()?,
    };
    let report = match services::find_port(service, &port).next() {
        _ if service.spec().type_() == "ExternalName" => services::alias(cx, service)?,
        // A controller connects to the endpoints' own ports.
        Some(port) => {
            let served = services::serving(cx, service, port).filter(|report| report.reason != "HeadlessPort");
            let is_isolated = services::selected(cx, service)
                .is_some_and(|pods| pods.iter().any(|pod| !isolating(cx, pod, "Ingress").is_empty()));
            let closed = if is_isolated && is_built_in(cx, ingress) { closed_to_built_in } else { closed_to_others };
            best(served.into_iter().chain(closed(cx, service, port)))?
        }
        None => services::no_such_port(service, &port).fix(cx.edit(ingress, "correct the port of the backend")),
    };
    Some(report.via(ingress, &format!("routes to {}:{port}", service.name())))
}

fn covers(pattern: &str, host: &str) -> bool {
    let parent = host.split_once('.').map(|(_, parent)| parent);
    pattern.eq_ignore_ascii_case(host) || parent.is_some() && pattern.strip_prefix("*.") == parent
}

/// `kind` is how `kubectl create secret` begins and ends.
fn absent_secret(cx: &Context, ingress: &Ingress, name: &str, user: &str, kind: (&str, &[&str])) -> Report {
    let create = [&["create", "secret", kind.0, name_or_placeholder(name)], kind.1].concat();
    missing(cx, "Secret.v1.", ingress.namespace(), name, &format!("{user} of {}", id(ingress)))
        .evidence(cx.in_depth(|| deletion::elsewhere(cx, resource::<Secret>(), name)))
        .fix(cx.kubectl(ingress.namespace(), &create))
}

fn certificate(cx: &Context, ingress: &Ingress, tls: &IngressTLS) -> Option<Report> {
    let name = Some(tls.secret_name()).filter(|name| !name.is_empty())?;
    let secret = match cx.get::<Secret>(ingress.namespace(), name) {
        Lookup::Absent => {
            return Some(absent_secret(cx, ingress, name, "the TLS section", ("tls", &["--cert=FILE", "--key=FILE"])));
        }
        other => other.found()?,
    };
    if let Some(fault) = certificate_fault(cx, secret, tls) {
        let report = problem("InvalidCertificate", format!("the certificate in {} {fault}", id(secret)));
        return Some(report.fix(cx.edit(secret, "replace tls.crt and tls.key")));
    }
    let hosts = || ingress.spec().rules().iter().map(|rule| rule.host());
    let is_used = |name| hosts().any(|host| host.is_empty() || covers(name, host) || covers(host, name));
    (hosts().next().is_some() && !tls.hosts().is_empty() && !tls.hosts().iter().any(is_used)).then(|| {
        let summary = format!("tls.hosts has {}, but the rules are for {}", names(tls.hosts()), names(hosts()));
        suspect("TLSHostUnused", summary).fix(cx.edit(ingress, "name the same hosts in both"))
    })
}

fn certificate_fault(cx: &Context, secret: &Secret, tls: &IngressTLS) -> Option<String> {
    let Some(text) = secret.data().get("tls.crt").filter(|_| secret.data().contains_key("tls.key")) else {
        return Some(format!("needs the keys tls.crt and tls.key, not {}", names(keys_of(secret))));
    };
    let pem = x509_parser::pem::Pem::iter_from_buffer(&text).map_while(Result::ok).find(|it| it.label == "CERTIFICATE");
    let Some(certificate) = pem.as_ref().and_then(|pem| pem.parse_x509().ok()) else {
        return Some("cannot be read: tls.crt is not a whole certificate in PEM form".to_owned());
    };
    if certificate.validity().not_after.timestamp() < cx.facts.now.seconds {
        return Some(format!("expired on {}", certificate.validity().not_after));
    }
    let alternatives = certificate.subject_alternative_name().ok()?.into_iter().flat_map(|it| &it.value.general_names);
    let mut valid: Vec<&str> =
        alternatives.filter_map(|it| if let GeneralName::DNSName(name) = it { Some(*name) } else { None }).collect();
    // Some clients still accept the common name.
    if valid.is_empty() {
        valid.extend(certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok()));
    }
    let host = tls.hosts().iter().find(|host| !valid.iter().any(|name| covers(name, host)))?;
    Some(format!("is not valid for {host}, only for {}", names(valid)))
}

fn is_in_force(ingress: &Ingress, key: &str) -> bool {
    !ingress.annotation(WAIVED).is_some_and(|keys| keys.split(',').any(|each| each.trim() == key))
}

fn passwords(cx: &Context, ingress: &Ingress) -> Option<Report> {
    let name = nginx(ingress, "auth-secret").filter(|name| !name.contains('/'))?;
    let is_absent =
        is_in_force(ingress, &format!("{NGINX}auth-secret")) && cx.get::<Secret>(ingress.namespace(), name).is_absent();
    is_absent.then(|| absent_secret(cx, ingress, name, "the auth-secret", ("generic", &["--from-file=auth=FILE"])))
}

fn unserved(cx: &Context, ingress: &Ingress) -> Option<Report> {
    if !ingress.status().load_balancer().ingress().is_empty() {
        return None;
    }
    let (since, summary) = (last_edit(ingress), format!("no Ingress controller has given {} an address", id(ingress)));
    let report = match class_of(ingress).map(|name| (name, cx.get::<IngressClass>("", name))) {
        // The built-in class needs no object.
        Some((name, Lookup::Absent)) if name != "fairlead" => {
            missing(cx, &resource::<IngressClass>(), "", name, &id(ingress))
        }
        Some((name, Lookup::Found(class))) if cx.seconds_since(since) >= 15 => suspect(
            "ControllerAbsent",
            format!("{summary}; its class {name} needs {} to run", class.spec().controller()),
        ),
        None if cx.seconds_since(since) >= 15 => {
            suspect("NoIngressClass", format!("{summary}, and it has no ingressClassName"))
        }
        _ => return Some(pods::waiting(cx, since, summary)),
    };
    Some(report.fix(cx.edit(ingress, "name the class of a controller that runs")))
}

/// A controller may report a fault only once, and never withdraws it. So a Warning holds until what it names is changed.
fn reported(cx: &Context, ingress: &Ingress, event: &Event) -> Option<Report> {
    let (message, namespace) = (event.message(), ingress.namespace());
    let words: Vec<&str> = message.split([' ', ',', ';']).collect();
    let keys = ingress.annotations().map(|(key, _)| key);
    let keys: Vec<&str> =
        keys.filter(|key| *key != WAIVED && words.contains(key) && is_in_force(ingress, key)).collect();
    let is_unedited = last_edit(ingress) <= last_seen(event);
    let secret = between(message, &format!("Secret {namespace}/"), " ");
    let is_current = match (event.reason(), secret) {
        // The other rules have read these from the present state.
        ("UnknownClass" | "SilentEndpoint", _) => return None,
        ("InvalidBackend" | "InvalidCertificate" | "UnsupportedProtection", _)
            if message.contains("does not exist") =>
        {
            return None;
        }
        (_, Some(name)) => {
            let is_used = ingress.spec().tls().iter().any(|tls| tls.secret_name() == name)
                || nginx(ingress, "auth-secret").is_some_and(|value| value.rsplit('/').next() == Some(name));
            is_used && cx.get::<Secret>(namespace, name).found().is_none_or(|it| last_edit(it) <= last_seen(event))
        }
        ("InvalidBackend", _) => {
            let mut services = paths(ingress)
                .filter_map(|(_, path)| cx.get::<Service>(namespace, path.backend().service()?.name()).found());
            is_unedited && services.all(|it| last_edit(it) <= last_seen(event))
        }
        // A reason in parentheses is about the value, which an edit may have corrected.
        ("UnsupportedProtection" | "IgnoredAnnotations", _) if message.contains('/') => {
            keys.iter().any(|key| is_unedited || !message.contains(&format!("{key} (")))
        }
        _ => is_unedited,
    };
    if !is_current {
        cx.remark(format!("from before the last change: {}", cx.cite(event)));
        return None;
    }
    if !matches!(
        event.reason(),
        "UnsupportedProtection" | "InvalidCertificate" | "InvalidBackend" | "InvalidPath" | "PortUnavailable"
    ) {
        return Some(health::warned(cx, ingress, event));
    }
    let report = problem(event.reason(), format!("{}: {message}", id(ingress))).evidence([cx.cite(event)]);
    Some(match secret.and_then(|name| cx.get::<Secret>(namespace, name).found()) {
        Some(secret) => report.fix(cx.edit(secret, "correct its data")),
        None if keys.is_empty() => report,
        None if message.contains(" (") => report.fix(cx.edit(ingress, "correct the annotation")),
        None => {
            let mut patch = Ingress::default();
            let waived: Vec<&str> = ingress.annotation(WAIVED).into_iter().chain(keys).collect();
            patch.meta_mut().annotations_mut().insert(WAIVED, waived.join(","));
            report.fix(cx.patch(ingress, &super::fix::as_patch(&patch.fields)).risk(Risk::SkipsSafeguard))
        }
    })
}

/// Of two Ingresses with the same route, controllers serve the older.
fn shadowed(cx: &Context, ingress: &Ingress) -> Option<Report> {
    let all = cx.in_depth(|| cx.all::<Ingress>("")).or_else(|| cx.all(ingress.namespace()))?;
    let is_rival = |other: &&Ingress| {
        (other.creation_timestamp(), other.namespace(), other.name())
            < (ingress.creation_timestamp(), ingress.namespace(), ingress.name())
            && class_of(other) == class_of(ingress)
            && nginx(other, "canary").or(nginx(ingress, "canary")).is_none()
    };
    all.into_iter().filter(is_rival).find_map(|other| {
        let (host, path) = paths(ingress).find(|(host, own)| {
            paths(other).any(|(rival, it)| (rival, it.path(), it.path_type()) == (*host, own.path(), own.path_type()))
        })?;
        let summary =
            format!("{} in namespace {} is older, and also routes {host}{}", id(other), other.namespace(), path.path());
        Some(suspect("RouteTaken", summary).fix(cx.edit(ingress, "use another host or path")))
    })
}

fn pattern(cx: &Context, ingress: &Ingress, path: &HTTPIngressPath) -> Option<Report> {
    let (text, kind, rewrite) = (path.path(), path.path_type().unwrap_or_default(), nginx(ingress, "rewrite-target"));
    let is_literal = rewrite.is_none() && nginx(ingress, "use-regex").is_none();
    let groups = text.matches('(').count();
    let summary = match rewrite {
        None if is_literal && (groups > 0 || text.contains('*') && kind != "ImplementationSpecific") => {
            format!("the path {text} with the pathType {kind} is matched literally, not as a pattern")
        }
        Some(target) if (groups + 1..10).any(|group| target.contains(&format!("${group}"))) => {
            format!("the rewrite-target {target} uses a group that the path {text} does not capture")
        }
        Some(target) if !target.contains('$') && kind != "Exact" => {
            format!("the rewrite-target has no capture group, so every request below {text} becomes {target}")
        }
        None if kind == "Exact" => {
            cx.intend(format!("the pathType Exact serves {text} and nothing below it"));
            return None;
        }
        None if text.len() > 1 => {
            cx.intend(format!("the backend gets the path with its prefix {text}, as there is no rewrite-target"));
            return None;
        }
        _ => return None,
    };
    Some(suspect("PathPattern", summary).fix(cx.edit(ingress, "correct the path or the rewrite")))
}
