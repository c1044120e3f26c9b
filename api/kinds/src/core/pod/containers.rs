//! A pod's containers: regular ones, those that run before, and those that join later.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateContainers`, `validateInitContainers`,
//! `validateEphemeralContainers`, `validateContainerCommon`).

use std::collections::{BTreeSet, HashSet};

use fairlead_api::field::Error;

use super::handlers::{self, GracePeriod};
use super::volumes::Volumes;
use super::{env, mounts, resources, security};
use crate::check::{Cursor, names, ports};
use crate::strategy::Errors;

/// What all containers of a pod are judged with.
pub(super) struct Shared<'s> {
    /// Good volumes.
    pub(super) volumes: &'s Volumes<'s>,
    /// Names of the pod's resource claims.
    pub(super) claims: &'s BTreeSet<&'s str>,
    /// How long the pod's end may take.
    pub(super) grace: GracePeriod,
    /// The pod's restart policy.
    pub(super) restart_policy: &'s str,
    /// Whether the pod has the node's users.
    pub(super) has_host_users: bool,
}

const RESTART_RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

/// Complains about the regular containers.
pub(super) fn regular(containers: &Cursor<'_>, shared: &Shared<'_>, errors: &mut Errors) {
    if containers.is_empty() {
        return containers.required(errors, "");
    }
    let (mut seen, mut taken) = (HashSet::new(), HashSet::new());
    for (name, container) in containers.items_by("name") {
        common(&container, shared, errors);
        if !seen.insert(name) {
            container.get("name").duplicate(errors);
        }
        handlers::valid(&container, shared.grace, errors);
        restarts(&container, errors);
    }
    for container in containers.items() {
        host_ports(&container, &mut taken, errors);
    }
}

/// Whether a container that runs before the others goes on beside them.
pub(super) fn is_sidecar(container: &Cursor<'_>) -> bool {
    container.get("restartPolicy").text() == "Always"
}

/// Complains about the containers that run before; `regular` are those that run after.
pub(super) fn before(containers: &Cursor<'_>, regular: &Cursor<'_>, shared: &Shared<'_>, errors: &mut Errors) {
    let mut seen: HashSet<&str> = regular.items_by("name").map(|(name, _)| name).collect();
    for (name, container) in containers.items_by("name") {
        common(&container, shared, errors);
        match container.has("restartPolicy") || container.get("restartPolicyRules").is_empty() {
            true => restarts(&container, errors),
            false => no_policy(&container, errors),
        }
        if !seen.insert(name) && !name.is_empty() {
            container.get("name").duplicate(errors);
        }
        host_ports(&container, &mut HashSet::new(), errors);
        if is_sidecar(&container) {
            handlers::valid(&container, shared.grace, errors);
            continue;
        }
        for name in ["lifecycle", "livenessProbe", "readinessProbe", "startupProbe"] {
            if container.has(name) {
                let said = "may not be set for init containers without restartPolicy=Always";
                container.get(name).forbidden(errors, said);
            }
        }
        for policy in container.get("resizePolicy").items() {
            let restart = policy.get("restartPolicy");
            if restart.text() == "RestartContainer" {
                restart.invalid(errors, "must not be set to 'RestartContainer' for non-sidecar initContainers");
            }
        }
    }
}

/// Complains about the containers that join a running pod.
pub(super) fn ephemeral(spec: &Cursor<'_>, shared: &Shared<'_>, errors: &mut Errors) {
    /// What containers have that serve, which these must not.
    const FORBIDDEN: [&str; 9] = [
        "ports",
        "resources",
        "resizePolicy",
        "restartPolicy",
        "restartPolicyRules",
        "livenessProbe",
        "readinessProbe",
        "startupProbe",
        "lifecycle",
    ];
    const SAID: &str = "cannot be set for an Ephemeral Container";
    let (containers, regular, before) =
        (spec.get("ephemeralContainers"), spec.get("containers"), spec.get("initContainers"));
    if containers.is_empty() {
        return;
    }
    let others: HashSet<&str> = regular.items_by("name").chain(before.items_by("name")).map(|(name, _)| name).collect();
    let mut seen = others.clone();
    for (name, container) in containers.items_by("name") {
        common(&container, shared, errors);
        image_of_pod(&container, errors);
        if !seen.insert(name) {
            container.get("name").duplicate(errors);
        }
        let target = container.get("targetContainerName");
        if !target.text().is_empty() && !others.contains(target.text()) {
            target.not_found(errors);
        }
        for field in FORBIDDEN.map(|name| container.get(name)) {
            if field.is_present() && field.map().is_none_or(|map| !map.is_empty()) {
                field.forbidden(errors, SAID);
            }
        }
        for mount in container.get("volumeMounts").items() {
            for field in ["subPath", "subPathExpr"].into_iter().filter(|field| mount.has(field)) {
                mount.get(field).forbidden(errors, SAID);
            }
        }
    }
}

/// Complains about spaces around an image's name, which templates may have.
pub(super) fn image_of_pod(container: &Cursor<'_>, errors: &mut Errors) {
    let image = container.get("image");
    if image.text().trim() != image.text() {
        image.invalid(errors, "must not have leading or trailing whitespace");
    }
}

/// Complains unless it is a pull policy.
pub(super) fn pull_policy(policy: &Cursor<'_>, errors: &mut Errors) {
    policy.required_one_of(errors, &["Always", "IfNotPresent", "Never"]);
}

fn common(container: &Cursor<'_>, shared: &Shared<'_>, errors: &mut Errors) {
    let name = container.get("name");
    match name.text() {
        "" => name.required(errors, ""),
        text => name.invalid_each(errors, names::dns_label(text, false)),
    }
    if container.get("image").text().is_empty() {
        container.get("image").required(errors, "");
    }
    container.get("terminationMessagePolicy").required_one_of(errors, &["File", "FallbackToLogsOnError"]);
    container_ports(&container.get("ports"), errors);
    env::variables(&container.get("env"), errors);
    env::sources(&container.get("envFrom"), errors);
    mounts::valid(container, shared.volumes, errors);
    pull_policy(&container.get("imagePullPolicy"), errors);
    resources::of_container(&container.get("resources"), shared.claims, errors);
    resize_policy(&container.get("resizePolicy"), shared.restart_policy, errors);
    if container.has("securityContext") {
        security::of_container(&container.get("securityContext"), shared.has_host_users, errors);
    }
}

fn container_ports(list: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (text, port) in list.items_by("name") {
        if !text.is_empty() {
            let problems = ports::name_problems(text);
            if problems.is_empty() && !seen.insert(text) {
                port.get("name").duplicate(errors);
            }
            port.get("name").invalid_each(errors, problems);
        }
        match port.has("containerPort") {
            false => port.get("containerPort").required(errors, ""),
            true => ports::number(&port.get("containerPort"), errors),
        }
        if port.has("hostPort") {
            ports::number(&port.get("hostPort"), errors);
        }
        ports::protocol(&port.get("protocol"), errors);
    }
}

fn host_ports(container: &Cursor<'_>, taken: &mut HashSet<String>, errors: &mut Errors) {
    for port in container.get("ports").items().filter(|port| port.has("hostPort")) {
        let number = port.get("hostPort");
        let key = format!("{}/{}/{}", port.get("protocol").text(), port.get("hostIP").text(), number.int());
        if taken.contains(&key) {
            errors.push(Error::duplicate(number.path(), key));
        } else {
            taken.insert(key);
        }
    }
}

fn no_policy(container: &Cursor<'_>, errors: &mut Errors) {
    container.get("restartPolicy").required(errors, "must specify restartPolicy when restart rules are used");
}

fn restarts(container: &Cursor<'_>, errors: &mut Errors) {
    let (policy, rules) = (container.get("restartPolicy"), container.get("restartPolicyRules"));
    if policy.is_present() {
        policy.one_of(errors, &["Always", "Never", "OnFailure"]);
    } else if !rules.is_empty() {
        no_policy(container, errors);
    }
    if rules.len() > RESTART_RULES_MAX {
        errors.push(Error::too_many(rules.path(), rules.len(), RESTART_RULES_MAX));
    }
    for rule in rules.items() {
        rule.get("action").one_of(errors, &["Restart", "RestartAllContainers"]);
        let codes = rule.get("exitCodes");
        if codes.is_absent() {
            codes.required(errors, "must be specified");
            continue;
        }
        codes.get("operator").one_of(errors, &["In", "NotIn"]);
        let values = codes.get("values");
        if values.len() > EXIT_CODES_MAX {
            errors.push(Error::too_many(values.path(), values.len(), EXIT_CODES_MAX));
        }
    }
}

fn resize_policy(policies: &Cursor<'_>, restart_policy: &str, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (resource, policy) in policies.items_by("resourceName") {
        if !seen.insert(resource) {
            errors.push(Error::duplicate(policy.path(), resource));
        }
        // Upstream names the list and not the element.
        let restart = policy.get("restartPolicy");
        for (text, supported) in [(resource, ["cpu", "memory"]), (restart.text(), ["NotRequired", "RestartContainer"])]
        {
            match text {
                "" => policies.required(errors, ""),
                _ if supported.contains(&text) => {}
                _ => errors.push(Error::not_supported(policies.path(), text, &supported)),
            }
        }
        if restart_policy == "Never" && restart.text() != "NotRequired" {
            let said = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(Error::invalid(policies.path(), restart.text(), said));
        }
    }
}
