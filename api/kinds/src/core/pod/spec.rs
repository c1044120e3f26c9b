//! The spec of a pod, wherever it stands.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodSpec`).

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap, HashSet};

use fairlead_api::field::Error;
use fairlead_api::object::Value;

use super::containers::{self, Shared};
use super::{annotations, each_container, network, resources, scheduling, security, volumes, windows};
use crate::check::{Cursor, internal, metadata, names};
use crate::strategy::Errors;

/// Complains about a spec. `pod` is the metadata of a pod; templates have none that counts here.
pub(super) fn valid(spec: &Cursor<'_>, pod: Option<&Cursor<'_>>, errors: &mut Errors) {
    let grace = spec.get("terminationGracePeriodSeconds");
    if grace.is_absent() {
        grace.required(errors, "");
    }
    let name = pod.map(|metadata| metadata.value().at(&["name"]).and_then(Value::as_str).unwrap_or_default());
    let (volumes, claims) = (spec.get("volumes"), spec.get("resourceClaims"));
    let good_volumes = volumes::valid(&volumes, name, errors);
    let claim_names: BTreeSet<&str> =
        claims.items_by("name").map(|(name, _)| name).filter(|name| !name.is_empty()).collect();
    resource_claims(&claims, pod, errors);
    let restart_policy = spec.get("restartPolicy");
    let shared = Shared {
        volumes: &good_volumes,
        claims: &claim_names,
        grace: grace.value().as_int(),
        restart_policy: restart_policy.text(),
        has_host_users: spec.get("hostUsers").value().as_bool().unwrap_or(true),
    };
    let regular = spec.get("containers");
    containers::regular(&regular, &shared, errors);
    containers::before(&spec.get("initContainers"), &regular, &shared, errors);
    containers::ephemeral(spec, &shared, errors);
    resources::of_pod(spec, errors);
    network::host_ports(&regular, spec, pod.is_some(), errors);
    restart_policy.required_one_of(errors, &["Always", "OnFailure", "Never"]);
    spec.get("dnsPolicy").required_one_of(errors, &["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"]);
    metadata::labels(&spec.get("nodeSelector"), errors);
    security::of_pod(spec, errors);
    scheduling::affinity(&spec.get("affinity"), errors);
    network::dns(spec, errors);
    for gate in spec.get("readinessGates").items() {
        let condition = gate.get("conditionType");
        condition.invalid_each(errors, names::qualified(condition.text()));
    }
    scheduling::gates(&spec.get("schedulingGates"), errors);
    scheduling::spread(&spec.get("topologySpreadConstraints"), errors);
    windows::host_processes(spec, errors);
    own_users(spec, errors);
    network::names(spec, errors);
    rest(spec, errors);
    windows::operating_system(spec, errors);
    files_of_variables(spec, &volumes, errors);
}

/// What stands alone and has a simple form.
fn rest(spec: &Cursor<'_>, errors: &mut Errors) {
    let named = |name: &str, rule: fn(&str, bool) -> Vec<String>, errors: &mut Errors| {
        let field = spec.get(name);
        if !field.text().is_empty() {
            field.invalid_each(errors, rule(field.text(), false));
        }
    };
    named("serviceAccountName", names::dns_subdomain, errors);
    named("nodeName", names::dns_subdomain, errors);
    let deadline = spec.get("activeDeadlineSeconds");
    if deadline.is_present() && !(1..=i64::from(i32::MAX)).contains(&deadline.int()) {
        deadline.invalid(errors, "must be between 1 and 2147483647, inclusive");
    }
    named("hostname", names::dns_label, errors);
    named("subdomain", names::dns_label, errors);
    scheduling::tolerations(&spec.get("tolerations"), errors);
    network::host_aliases(&spec.get("hostAliases"), errors);
    named("priorityClassName", names::dns_subdomain, errors);
    if spec.has("runtimeClassName") {
        let class = spec.get("runtimeClassName");
        class.invalid_each(errors, names::dns_subdomain(class.text(), false));
    }
    if spec.has("preemptionPolicy") {
        spec.get("preemptionPolicy").required_one_of(errors, &["PreemptLowerPriority", "Never"]);
    }
    if spec.has("overhead") {
        resources::overhead(&spec.get("overhead"), errors);
    }
}

fn resource_claims(claims: &Cursor<'_>, pod: Option<&Cursor<'_>>, errors: &mut Errors) {
    let is_mirror = pod.is_some_and(|metadata| metadata.value().at(&["annotations", annotations::MIRROR]).is_some());
    let mut seen = HashSet::new();
    for (text, claim) in claims.items_by("name") {
        if is_mirror {
            errors.push(Error::forbidden(&Default::default(), "static pods do not support resource claims"));
            continue;
        }
        let name = claim.get("name");
        match text {
            "" => name.required(errors, ""),
            _ if !seen.insert(text) => name.duplicate(errors),
            _ => name.invalid_each(errors, names::dns_label(text, false)),
        }
        let (one, template) = (claim.get("resourceClaimName"), claim.get("resourceClaimTemplateName"));
        let said = match (one.is_present(), template.is_present()) {
            (true, true) => "at most one of `resourceClaimName` or `resourceClaimTemplateName` may be specified",
            (false, false) => "must specify one of: `resourceClaimName`, `resourceClaimTemplateName`",
            _ => "",
        };
        if !said.is_empty() {
            let shown = internal::shown("io.k8s.api.core.v1.PodResourceClaim", &claim);
            errors.push(Error::invalid(claim.path(), shown, said));
        }
        for reference in [&one, &template].into_iter().filter(|each| each.is_present()) {
            reference.invalid_each(errors, names::dns_subdomain(reference.text(), false));
        }
    }
}

/// What a pod with users of its own must not share with the node.
fn own_users(spec: &Cursor<'_>, errors: &mut Errors) {
    const SAID: &str = "when `hostUsers` is false";
    if spec.get("hostUsers").value().as_bool() != Some(false) {
        return;
    }
    for (name, called) in [("hostNetwork", "hostNetwork"), ("hostPID", "HostPID"), ("hostIPC", "HostIPC")] {
        if spec.get(name).truth() {
            spec.get_as(name, called).forbidden(errors, SAID);
        }
    }
    each_container(spec, |container| {
        if !container.get("volumeDevices").is_empty() {
            container.get("volumeDevices").forbidden(errors, SAID);
        }
    });
}

/// Variables can come from files of empty directories only.
fn files_of_variables(spec: &Cursor<'_>, volumes: &Cursor<'_>, errors: &mut Errors) {
    let is_empty_dir = OnceCell::new();
    let known = || volumes.items_by("name").map(|(name, volume)| (name, volume.has("emptyDir"))).collect();
    each_container(spec, |container| {
        for variable in container.get("env").items().filter(|variable| variable.has("valueFrom")) {
            let origin = variable.get("valueFrom");
            let file = origin.get("fileKeyRef");
            if file.is_absent() {
                continue;
            }
            let name = file.get("volumeName");
            let is_empty_dir: &HashMap<&str, bool> = is_empty_dir.get_or_init(known);
            match is_empty_dir.get(name.text()) {
                None => name.not_found(errors),
                Some(true) => {}
                Some(false) => name.invalid(errors, "referenced volume must be of type emptyDir"),
            }
        }
    });
}
