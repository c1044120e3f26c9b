//! Ingress: which requests from outside go to which services.
//!
//! Source: k8s.io/kubernetes `pkg/apis/networking/validation/validation.go`, `pkg/registry/networking/ingress/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use std::collections::BTreeSet;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Object, Value};

use super::ingress_class::CLASS_ANNOTATION;
use crate::check::{Cursor, domains, ip, names, ports};
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

const HOSTS_SHOWN_MAX: usize = 3;
/// What no path may hold where its segments count.
const BAD_SEQUENCES: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const BAD_ENDS: [&str; 2] = ["/..", "/."];

#[derive(Debug)]
pub(crate) struct Ingress;

/// What a change may leave as it is though it is no longer taken anew.
#[derive(Clone, Copy, Default)]
struct Kept {
    secret_names: bool,
    rules_of_wildcards: bool,
}

impl Strategy for Ingress {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let spec = Cursor::field(object, "spec");
        let mut errors = ingress(&spec, Kept::default());
        let (class, annotation) = (spec.get("ingressClassName"), class_annotation(object));
        if let Some(annotation) = annotation.filter(|annotation| class.is_present() && *annotation != class.text()) {
            let path = Path::new("annotations").child(CLASS_ANNOTATION);
            errors.push(Error::invalid(&path, annotation, "must match `ingressClassName` when both are specified"));
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Status {
            return status(object, old);
        }
        let old = Cursor::field(old, "spec");
        let secret = |tls: Cursor<'_>| secret_problems(tls.get("secretName").text());
        let wildcard = |rule: &Cursor<'_>| rule.get("host").text().contains('*');
        let kept = Kept {
            secret_names: old.get("tls").items().any(|tls| !secret(tls).is_empty()),
            rules_of_wildcards: old.get("rules").items().filter(wildcard).any(|rule| {
                let mut errors = Errors::new();
                http(&rule.get("http"), &mut errors);
                !errors.is_empty()
            }),
        };
        ingress(&Cursor::field(object, "spec"), kept)
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let has_class = Cursor::field(object, "spec").get("ingressClassName").is_present();
        match (old, class_annotation(object)) {
            (None, Some(_)) if !has_class => vec![format!(
                "annotation \"{CLASS_ANNOTATION}\" is deprecated, please use 'spec.ingressClassName' instead"
            )],
            _ => Vec::new(),
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let class = spec.get("ingressClassName");
        let (balancer, tls) = (status.get("loadBalancer"), spec.get("tls"));
        let addresses: BTreeSet<String> = balancer.get("ingress").items().map(|each| address(&each)).collect();
        let addresses: Vec<String> = addresses.into_iter().filter(|address| !address.is_empty()).collect();
        vec![
            object.name().into(),
            if class.is_present() { class.text() } else { "<none>" }.into(),
            hosts(&spec.get("rules")).into(),
            addresses.join(",").into(),
            if tls.is_empty() { "80" } else { "80, 443" }.into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn class_annotation(object: &Object) -> Option<&str> {
    object.annotations().find(|(name, _)| *name == CLASS_ANNOTATION).map(|(_, class)| class)
}

fn address(of: &Cursor<'_>) -> String {
    let (ip, host) = (of.get("ip"), of.get("hostname"));
    if ip.text().is_empty() { host.text() } else { ip.text() }.to_owned()
}

/// The first hosts. If rules follow the last one shown, all other rules are counted, with or without a host.
fn hosts(rules: &Cursor<'_>) -> String {
    let named = rules.items_by("host").map(|(host, _)| host).enumerate().filter(|(_, host)| !host.is_empty());
    let (positions, shown): (Vec<usize>, Vec<&str>) = named.take(HOSTS_SHOWN_MAX).unzip();
    match positions.get(HOSTS_SHOWN_MAX - 1) {
        Some(last) if last + 1 < rules.len() => {
            format!("{} + {} more...", shown.join(","), rules.len() - HOSTS_SHOWN_MAX)
        }
        _ if shown.is_empty() => "*".to_owned(),
        _ => shown.join(","),
    }
}

fn secret_problems(name: &str) -> Vec<String> {
    if name.is_empty() { Vec::new() } else { names::dns_subdomain(name, false) }
}

fn ingress(spec: &Cursor<'_>, kept: Kept) -> Errors {
    let (default, rules, class, mut errors) =
        (spec.get("defaultBackend"), spec.get("rules"), spec.get("ingressClassName"), Errors::new());
    if rules.is_empty() && default.is_absent() {
        let said = "either `defaultBackend` or `rules` must be specified";
        errors.push(Error::invalid(spec.path(), rules.value().clone(), said));
    }
    if default.is_present() {
        backend(&default, &mut errors);
    }
    for rule in rules.items() {
        let host = rule.get("host");
        let is_wildcard = host.text().contains('*');
        if !host.text().is_empty() {
            dns_name(&host, ip::parse(host.text()).is_some(), &mut errors);
        }
        if !(is_wildcard && kept.rules_of_wildcards) {
            http(&rule.get("http"), &mut errors);
        }
    }
    for tls in spec.get("tls").items() {
        for host in tls.get("hosts").items() {
            dns_name(&host, false, &mut errors);
        }
        let secret = tls.get("secretName");
        if !kept.secret_names {
            secret.invalid_each(&mut errors, secret_problems(secret.text()));
        }
    }
    if class.is_present() {
        class.invalid_each(&mut errors, names::dns_subdomain(class.text(), false));
    }
    errors
}

fn dns_name(host: &Cursor<'_>, is_address: bool, errors: &mut Errors) {
    if is_address {
        host.invalid(errors, "must be a DNS name, not an IP address");
    }
    host.invalid_each(
        errors,
        match host.text().contains('*') {
            true => domains::wildcard_problems(host.text()),
            false => names::dns_subdomain(host.text(), false),
        },
    );
}

fn http(http: &Cursor<'_>, errors: &mut Errors) {
    if http.is_absent() {
        return;
    }
    let paths = http.get("paths");
    if paths.is_empty() {
        paths.required(errors, "");
    }
    for each in paths.items() {
        let (kind, path) = (each.get("pathType"), each.get("path"));
        if kind.is_absent() {
            kind.required(errors, "pathType must be specified");
            continue;
        }
        kind.one_of(errors, &["Exact", "ImplementationSpecific", "Prefix"]);
        match kind.text() {
            "Exact" | "Prefix" => by_segments(&path, errors),
            "ImplementationSpecific" if !path.text().is_empty() => absolute(&path, errors),
            _ => {}
        }
        backend(&each.get("backend"), errors);
    }
}

fn absolute(path: &Cursor<'_>, errors: &mut Errors) {
    if !path.text().starts_with('/') {
        path.invalid(errors, "must be an absolute path");
    }
}

fn by_segments(path: &Cursor<'_>, errors: &mut Errors) {
    absolute(path, errors);
    for bad in BAD_SEQUENCES.iter().filter(|bad| path.text().contains(**bad)) {
        path.invalid(errors, format!("must not contain '{bad}'"));
    }
    for bad in BAD_ENDS.iter().filter(|bad| path.text().ends_with(**bad)) {
        path.invalid(errors, format!("cannot end with '{bad}'"));
    }
}

fn backend(backend: &Cursor<'_>, errors: &mut Errors) {
    let (resource, service) = (backend.get("resource"), backend.get("service"));
    let mut whole = |said: &str| errors.push(Error::invalid(backend.path(), "", said));
    match (resource.is_present(), service.is_present()) {
        (true, true) => whole("cannot set both resource and service backends"),
        (false, false) => whole("resource or service backend is required"),
        (true, false) => reference(&resource, errors),
        (false, true) => {
            let (name, port) = (service.get("name"), service.get("port"));
            match name.text() {
                "" => name.required(errors, ""),
                text => name.invalid_each(errors, names::dns_label(text, false)),
            }
            let (port_name, number) = (port.get("name"), port.get("number"));
            match (!port_name.text().is_empty(), number.int() != 0) {
                (true, true) => {
                    errors.push(Error::invalid(backend.path(), "", "cannot set both port name & port number"));
                }
                (true, false) => port_name.invalid_each(errors, ports::name_problems(port_name.text())),
                (false, true) => ports::number(&number, errors),
                (false, false) => backend.required(errors, "port name or number is required"),
            }
        }
    }
}

/// What a reference to an object beside this one says of its kind and name.
pub(super) fn reference(reference: &Cursor<'_>, errors: &mut Errors) {
    let group = reference.get("apiGroup");
    if group.is_present() {
        group.invalid_each(errors, names::dns_subdomain(group.text(), false));
    }
    for name in ["kind", "name"] {
        let field = reference.get(name);
        match field.text() {
            "" => field.required(errors, ""),
            text => field.invalid_each(errors, names::path_segment(text, false)),
        }
    }
}

fn status(object: &Object, old: &Object) -> Errors {
    let (status, old, mut errors) = (Cursor::field(object, "status"), Cursor::field(old, "status"), Errors::new());
    let stored: Vec<&str> = old
        .value()
        .at(&["loadBalancer", "ingress"])
        .and_then(Value::as_list)
        .map_or(Vec::new(), |all| all.iter().filter_map(|each| each.at(&["ip"])?.as_str()).collect());
    let balancer = status.get("loadBalancer");
    for each in balancer.get("ingress").items() {
        let (address, host) = (each.get("ip"), each.get("hostname"));
        if !address.text().is_empty() {
            ip::old_address(address.path(), address.text(), &stored, &mut errors);
        }
        if !host.text().is_empty() {
            host.invalid_each(&mut errors, names::dns_subdomain(host.text(), false));
            if ip::parse(host.text()).is_some() {
                host.invalid(&mut errors, "must be a DNS name, not an IP address");
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{decoded, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::{Part, Strategy as _};

    const GOOD: &str = "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, namespace: b},
        spec: {ingressClassName: c, tls: [{hosts: [a.b, '*.a.b'], secretName: s}],
               rules: [{host: a.b, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: s, port: {number: 80}}}}]}}]}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let (path, backend) = ("spec.rules[0].http.paths[0]", "spec.rules[0].http.paths[0].backend");
        let domain = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
            start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
            '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
        let invalid = |field: &str, value: &str, said: &str| format!("{field}: Invalid value: {value}: {said}");
        each_is_refused(
            "networking.k8s.io",
            "ingresses",
            GOOD,
            &[
                ("spec.rules -", &invalid("spec", "null", "either `defaultBackend` or `rules` must be specified")),
                ("spec.rules = []", &invalid("spec", "[]", "either `defaultBackend` or `rules` must be specified")),
                (
                    "spec.defaultBackend = {}",
                    &invalid("spec.defaultBackend", "\"\"", "resource or service backend is required"),
                ),
                ("spec.ingressClassName = A", &invalid("spec.ingressClassName", "\"A\"", domain)),
                ("spec.rules[0].host = a_b", &invalid("spec.rules[0].host", "\"a_b\"", domain)),
                (
                    "spec.rules[0].host = 1.2.3.4",
                    &invalid("spec.rules[0].host", "\"1.2.3.4\"", "must be a DNS name, not an IP address"),
                ),
                ("spec.rules[0].http.paths = []", "spec.rules[0].http.paths: Required value"),
                (
                    &format!("{path}.pathType -"),
                    &format!("{path}.pathType: Required value: pathType must be specified"),
                ),
                (
                    &format!("{path}.pathType = Regex"),
                    &format!(
                        "{path}.pathType: Unsupported value: \"Regex\": supported values: \"Exact\", \"ImplementationSpecific\", \
                         \"Prefix\""
                    ),
                ),
                (&format!("{path}.path = a"), &invalid(&format!("{path}.path"), "\"a\"", "must be an absolute path")),
                (&format!("{path}.path -"), &invalid(&format!("{path}.path"), "\"\"", "must be an absolute path")),
                (
                    &format!("{path}.path = a\n{path}.pathType = ImplementationSpecific"),
                    &invalid(&format!("{path}.path"), "\"a\"", "must be an absolute path"),
                ),
                (
                    &format!("{path}.path = /a//b"),
                    &invalid(&format!("{path}.path"), "\"/a//b\"", "must not contain '//'"),
                ),
                (
                    &format!("{path}.path = /a%2fb"),
                    &invalid(&format!("{path}.path"), "\"/a%2fb\"", "must not contain '%2f'"),
                ),
                (
                    &format!("{path}.path = /a/.."),
                    &invalid(&format!("{path}.path"), "\"/a/..\"", "cannot end with '/..'"),
                ),
                (&format!("{backend}.service.name -"), &format!("{backend}.service.name: Required value")),
                (
                    &format!("{backend}.service.name = a.b"),
                    &invalid(&format!("{backend}.service.name"), "\"a.b\"", "must not contain dots"),
                ),
                (
                    &format!("{backend}.service.port.name = http"),
                    &invalid(backend, "\"\"", "cannot set both port name & port number"),
                ),
                (
                    &format!("{backend}.service.port.number = 70000"),
                    &invalid(
                        &format!("{backend}.service.port.number"),
                        "70000",
                        "must be between 1 and 65535, inclusive",
                    ),
                ),
                (
                    &format!("{backend}.service.port -"),
                    &format!("{backend}: Required value: port name or number is required"),
                ),
                (
                    &format!("{backend}.service.port = {{name: '80'}}"),
                    &invalid(
                        &format!("{backend}.service.port.name"),
                        "\"80\"",
                        "must contain at least one letter (a-z)",
                    ),
                ),
                (
                    &format!("{backend}.resource = {{kind: a, name: b}}"),
                    &invalid(backend, "\"\"", "cannot set both resource and service backends"),
                ),
                (
                    &format!("{backend} = {{resource: {{name: b}}}}"),
                    &format!("{backend}.resource.kind: Required value"),
                ),
                ("spec.tls[0].secretName = A", &invalid("spec.tls[0].secretName", "\"A\"", domain)),
                ("spec.tls[0].hosts[0] = A", &invalid("spec.tls[0].hosts[0]", "\"A\"", domain)),
                (
                    "metadata.annotations = {kubernetes.io/ingress.class: d}",
                    "annotations.kubernetes.io/ingress.class: Invalid value: \"d\": must match `ingressClassName` when both are \
                     specified",
                ),
            ],
        );
    }

    #[test]
    fn addresses_of_the_status_are_judged_unless_they_were_there() {
        let said = "must not have leading 0s";
        each_change_is_refused(
            "networking.k8s.io",
            "ingresses",
            Part::Status,
            "{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, namespace: b},
              status: {loadBalancer: {ingress: [{ip: 010.0.0.1}]}}}",
            &[
                (
                    "status.loadBalancer.ingress[0].ip = 010.0.0.2",
                    &format!("status.loadBalancer.ingress[0].ip: Invalid value: \"010.0.0.2\": {said}"),
                ),
                (
                    "status.loadBalancer.ingress[0] = {hostname: 1.2.3.4}",
                    "status.loadBalancer.ingress[0].hostname: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address",
                ),
                ("spec = {}", ""),
            ],
        );
    }

    #[test]
    fn a_class_in_an_annotation_is_warned_of() {
        let ingress = |spec: &str| {
            decoded(&format!(
                "{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{annotations: {{kubernetes.io/ingress.class: c}}}}{spec}}}"
            ))
        };
        let said =
            "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead";
        assert_eq!(super::Ingress.warnings(&ingress(""), None), [said]);
        assert!(super::Ingress.warnings(&ingress(", spec: {ingressClassName: c}"), None).is_empty());
        assert!(super::Ingress.warnings(&ingress(""), Some(&ingress(""))).is_empty());
    }

    #[test]
    fn rows_tell_hosts_addresses_and_ports() {
        let bare = "apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a}";
        each_is_shown(
            "networking.k8s.io",
            "ingresses",
            &[
                (GOOD, "a | c | a.b |  | 80, 443 | <age>"),
                (
                    &format!(
                        "{{{bare}, status: {{loadBalancer: {{ingress: [{{hostname: b}}, {{ip: 1.2.3.4}}, {{ip: 1.2.3.4}}]}}}}}}"
                    ),
                    "a | <none> | * | 1.2.3.4,b | 80 | <age>",
                ),
                (
                    &format!(
                        "{{{bare}, spec: {{rules: [{{host: a}}, {{host: b}}, {{host: c}}, {{host: d}}, {{host: e}}]}}}}"
                    ),
                    "a | <none> | a,b,c + 2 more... |  | 80 | <age>",
                ),
            ],
        );
    }
}
