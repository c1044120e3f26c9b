//! What to tell who writes a pod or a template: fields on their way out, and what is legal and still no good idea.
//!
//! Source: k8s.io/kubernetes `pkg/api/pod/warnings.go`.

use std::collections::{HashMap, HashSet};

use fairlead_api::object::Value;
use fairlead_api::text::quote;

use super::annotations::{APPARMOR, SECCOMP, SECCOMP_CONTAINER};
use super::prepare::apparmor_field;
use super::{each_container, overlaps};
use crate::check::{Cursor, ip};
use crate::core::{claim_spec, node_selector};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Annotations without effect.
const ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        r#"non-functional in v1.16+; use the "priorityClassName" field instead"#,
    ),
    ("security.alpha.kubernetes.io/sysctls", r#"non-functional in v1.11+; use the "sysctls" field instead"#),
    ("security.alpha.kubernetes.io/unsafe-sysctls", r#"non-functional in v1.11+; use the "sysctls" field instead"#),
];

/// Types of volumes that are on their way out, and what complaints call them.
const VOLUMES: [(&str, &str, &str); 9] = [
    ("photonPersistentDisk", "photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("gitRepo", "gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("scaleIO", "scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageos", "storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("glusterfs", "glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// Warnings about a pod's spec and metadata, or a template's.
pub(super) fn all(spec: &Cursor<'_>, metadata: &Cursor<'_>, is_pod: bool, warnings: &mut Vec<String>) {
    let annotations = metadata.get("annotations");
    placement(spec, warnings);
    for (key, said) in ANNOTATIONS.iter().filter(|(key, _)| annotations.has(key)) {
        warnings.push(format!("{}: {said}", annotations.key(key).path()));
    }
    volumes(&spec.get("volumes"), warnings);
    repeated(&spec.get("hostAliases"), "ip", warnings);
    repeated(&spec.get("imagePullSecrets"), "name", warnings);
    for secret in spec.get("imagePullSecrets").items().filter(|secret| secret.get("name").text().is_empty()) {
        warnings.push(format!("{}: invalid empty name \"\"", secret.get("name").path()));
    }
    for resource in ["memory", "ephemeral-storage"] {
        claim_spec::fractional_bytes(&spec.get("overhead").key(resource), warnings);
    }
    let context = spec.get("securityContext");
    if !annotations.is_empty() && !context.has("seccompProfile") {
        seccomp(&annotations.key(SECCOMP), warnings);
    }
    each_container(spec, |container| {
        if !annotations.is_empty() {
            profiles(container, &annotations, &context.get("appArmorProfile"), is_pod, warnings);
        }
        for (resource, list) in [
            ("memory", "limits"),
            ("memory", "requests"),
            ("ephemeral-storage", "limits"),
            ("ephemeral-storage", "requests"),
        ] {
            claim_spec::fractional_bytes(&container.get("resources").get(list).key(resource), warnings);
        }
        variables(&container.get("env"), warnings);
    });
    ports(spec, warnings);
    let grace = spec.get("terminationGracePeriodSeconds");
    if grace.int() < 0 {
        warnings.push(format!("{}: must be >= 0; negative values are invalid and will be treated as 1", grace.path()));
    }
    selectors(&spec.get("affinity"), warnings);
    for server in spec.get("dnsConfig").get("nameservers").items() {
        warnings.extend(ip::address_warning(server.path(), server.text()));
    }
    for alias in spec.get("hostAliases").items() {
        warnings.extend(ip::address_warning(alias.get("ip").path(), alias.get("ip").text()));
    }
}

fn null_selector(selector: &Cursor<'_>, warnings: &mut Vec<String>) {
    if selector.is_absent() {
        warnings.push(format!("{}: a null labelSelector results in matching no pod", selector.path()));
    }
}

fn placement(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    for (key, value) in spec.get("nodeSelector").entries() {
        warnings.extend(node_selector::deprecated_label(key).map(|said| format!("{}: {said}", value.path())));
    }
    let affinity = spec.get("affinity");
    let nodes = affinity.get("nodeAffinity");
    for term in nodes.get(REQUIRED).get("nodeSelectorTerms").items() {
        node_selector::warnings(&term, false, warnings);
    }
    for term in nodes.get(PREFERRED).items() {
        node_selector::warnings(&term.get("preference"), true, warnings);
    }
    for constraint in spec.get("topologySpreadConstraints").items() {
        let topology = constraint.get("topologyKey");
        if let Some(said) = node_selector::deprecated_label(topology.text()) {
            warnings.push(format!("{}: {} is {said}", topology.path(), topology.text()));
        }
        null_selector(&constraint.get("labelSelector"), warnings);
    }
}

fn selectors(affinity: &Cursor<'_>, warnings: &mut Vec<String>) {
    for pods in ["podAffinity", "podAntiAffinity"].map(|name| affinity.get(name)) {
        pods.get(REQUIRED).items().for_each(|term| null_selector(&term.get("labelSelector"), warnings));
        for preferred in pods.get(PREFERRED).items() {
            null_selector(&preferred.get("podAffinityTerm").get("labelSelector"), warnings);
        }
    }
}

fn volumes(volumes: &Cursor<'_>, warnings: &mut Vec<String>) {
    for volume in volumes.items() {
        for (_, called, said) in VOLUMES.iter().filter(|(kind, ..)| volume.has(kind)) {
            warnings.push(format!("{}: {said}", volume.get(called).path()));
        }
        claim_spec::warnings(&volume.get("ephemeral").get("volumeClaimTemplate").get("spec"), warnings);
    }
    overlaps::warnings(volumes, warnings);
}

fn repeated(list: &Cursor<'_>, field: &str, warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for (text, element) in list.items_by(field) {
        if !seen.insert(text) {
            warnings.push(format!("{}: duplicate {field} {}", element.get(field).path(), quote(text)));
        }
    }
}

fn seccomp(annotation: &Cursor<'_>, warnings: &mut Vec<String>) {
    if annotation.is_present() {
        let said = r#"non-functional in v1.27+; use the "seccompProfile" field instead"#;
        warnings.push(format!("{}: {said}", annotation.path()));
    }
}

/// Profiles of old in annotations. In a pod their fields have been filled in by now.
fn profiles(
    container: &Cursor<'_>,
    annotations: &Cursor<'_>,
    whole: &Cursor<'_>,
    is_pod: bool,
    warnings: &mut Vec<String>,
) {
    let (context, name) = (container.get("securityContext"), container.get("name"));
    if !context.has("seccompProfile") {
        seccomp(&annotations.key(&format!("{SECCOMP_CONTAINER}{}", name.text())), warnings);
    }
    let key = format!("{APPARMOR}{}", name.text());
    let annotation = annotations.key(&key);
    if annotation.is_absent() {
        return;
    }
    let (own, said) =
        (context.get("appArmorProfile"), apparmor_field(annotation.text()).map_or(Value::Null, Value::Map));
    let is_old = match is_pod {
        true => *own.value() == said,
        false => own.is_absent() && (whole.is_absent() || *whole.value() != said),
    };
    if is_old {
        let said = r#"deprecated since v1.30; use the "appArmorProfile" field instead"#;
        warnings.push(format!("{}: {said}", annotation.path()));
    }
}

/// A variable may be there again if it continues the earlier one.
fn variables(variables: &Cursor<'_>, warnings: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for (name, variable) in variables.items_by("name") {
        if seen.insert(name) {
            continue;
        }
        let (value, earlier) = (variable.get("value"), format!("$({name})"));
        if variable.has("valueFrom") || value.text() == earlier || !value.text().contains(&earlier) {
            let said = "which may be dropped when using apply";
            warnings.push(format!("{}: hides previous definition of {}, {said}", variable.path(), quote(name)));
        }
    }
}

fn number(port: &Cursor<'_>, name: &str) -> i64 {
    port.get(name).int()
}

fn ports(spec: &Cursor<'_>, warnings: &mut Vec<String>) {
    let lists = ["initContainers", "containers", "ephemeralContainers"].map(|list| spec.get(list));
    let containers: Vec<Cursor<'_>> = lists.iter().flat_map(Cursor::items).collect();
    let lists: Vec<Cursor<'_>> = containers.iter().map(|container| container.get("ports")).collect();
    let ports: Vec<Cursor<'_>> = lists.iter().flat_map(Cursor::items).collect();
    fn text<'p>(port: &'p Cursor<'_>, name: &str) -> &'p str {
        port.map().and_then(|port| port.text(name)).unwrap_or_default()
    }
    let (mut seen, mut named) = (HashMap::<_, Vec<&Cursor<'_>>>::new(), HashMap::new());
    for port in &ports {
        let (host, address) = (number(port, "hostPort"), text(port, "hostIP"));
        if !address.is_empty() && host == 0 {
            let [name, protocol] = ["name", "protocol"].map(|name| text(port, name));
            let own = number(port, "containerPort");
            let shown = format!("{{Name:{name} HostPort:0 ContainerPort:{own} Protocol:{protocol} HostIP:{address}}}");
            warnings.push(format!("{}: hostIP set without hostPort: {shown}", port.path()));
        }
        let others = seen.entry((number(port, "containerPort"), text(port, "protocol"))).or_default();
        for other in others.iter() {
            let (their_host, their_address) = (number(other, "hostPort"), text(other, "hostIP"));
            let said = match () {
                () if address == their_address && host == their_host => "duplicate",
                () if host == 0 || their_host == 0 => "overlapping",
                () if host == their_host && address.is_empty() != their_address.is_empty() => "dangerously ambiguous",
                () => continue,
            };
            warnings.push(format!("{}: {said} port definition with {}", port.path(), other.path()));
        }
        others.push(port);
    }
    for port in ports.iter().filter(|port| port.has("name")) {
        let first: &mut &Cursor<'_> = named.entry(text(port, "name")).or_insert(port);
        if !std::ptr::eq(*first, port) {
            let (name, first) = (quote(text(port, "name")), first.path());
            let said = format!("services and probes that select ports by name will use {first}");
            warnings.push(format!("{}: duplicate port name {name} with {first}, {said}", port.path()));
        }
    }
}
