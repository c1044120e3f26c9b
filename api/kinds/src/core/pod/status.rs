//! What kubelets and controllers may write into a pod's status.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidatePodStatusUpdate`).

use std::collections::HashSet;

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};

use super::security::identity;
use super::{annotations, states};
use crate::check::{Cursor, internal, ip, names};
use crate::strategy::Errors;

const MESSAGE_BYTES_MAX: usize = 1_024;

/// Complains about a change of the status.
pub(super) fn updated(object: &Object, old: &Object, errors: &mut Errors) {
    let [metadata, had] = [object, old].map(|object| Cursor::field(object, "metadata"));
    let [status, before] = [object, old].map(|object| Cursor::field(object, "status"));
    let spec = Cursor::field(old, "spec");
    annotations::updated(&metadata.get("annotations"), had.get("annotations").map(), &spec, errors);
    conditions(&status.get("conditions"), errors);
    nomination(&status.get("nominatedNodeName"), &before.get("nominatedNodeName"), &spec, errors);
    let generation = status.get("observedGeneration");
    if generation.int() < 0 {
        generation.invalid(errors, "must be a non-negative integer");
    }
    status.get("qosClass").immutable(errors, &before.get("qosClass"));
    states::changed(&status, &before, &spec, errors);
    claims(&status.get("resourceClaimStatuses"), &spec.get("resourceClaims"), errors);
    if status.has("extendedResourceClaimStatus") {
        extended_claim(&status.get("extendedResourceClaimStatus"), &spec, errors);
    }
    addresses(&status, &before, "podIPs", "io.k8s.api.core.v1.PodIP", errors);
    let (host, hosts) = (status.get("hostIP"), status.get("hostIPs"));
    if let Some(first) = hosts.items().next().map(|first| first.get("ip").text().to_owned())
        && first != host.text()
    {
        errors.push(Error::invalid(&hosts.path().index(0).child("ip"), first, "must be equal to `hostIP`"));
    }
    addresses(&status, &before, "hostIPs", "io.k8s.api.core.v1.HostIP", errors);
    let is_windows = spec.get("os").get("name").text() == "windows";
    for list in ["containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses"] {
        status.get(list).items().for_each(|container| user(&container.get("user"), is_windows, errors));
    }
    for (list, containers) in [("containerStatuses", "containers"), ("initContainerStatuses", "initContainers")] {
        for (name, container) in status.get(list).items_by("name") {
            devices(&container.get("allocatedResourcesStatus"), &spec.get(containers), name, errors);
        }
    }
    for container in status.get("ephemeralContainerStatuses").items() {
        let devices = container.get("allocatedResourcesStatus");
        if !devices.is_empty() {
            devices.forbidden(errors, "must not be specified in container status");
        }
    }
}

fn conditions(conditions: &Cursor<'_>, errors: &mut Errors) {
    for condition in conditions.items() {
        let (generation, kind) = (condition.get("observedGeneration"), condition.get_as("type", "Type"));
        if generation.int() < 0 {
            generation.invalid(errors, "must be a non-negative integer");
        }
        if !matches!(kind.text(), "PodScheduled" | "Ready" | "Initialized") {
            kind.invalid_each(errors, names::qualified(kind.text()));
        }
    }
}

fn nomination(node: &Cursor<'_>, before: &Cursor<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    if node.text().is_empty() || node.text() == before.text() {
        return;
    }
    node.invalid_each(errors, names::dns_subdomain(node.text(), false));
    if spec.has("nodeName") {
        node.forbidden(errors, "may not be set on pods that are already bound to a node");
    }
}

fn claims(statuses: &Cursor<'_>, claims: &Cursor<'_>, errors: &mut Errors) {
    let known: HashSet<&str> = claims.items_by("name").map(|(name, _)| name).collect();
    let mut seen = HashSet::new();
    for (text, status) in statuses.items_by("name") {
        if !known.contains(text) {
            status.get("name").invalid(errors, "must match the name of an entry in `spec.resourceClaims`");
        }
        if !seen.insert(text) {
            status.get("name").duplicate(errors);
        }
        let claim = status.get("resourceClaimName");
        if claim.is_present() {
            claim.invalid_each(errors, names::dns_subdomain(claim.text(), false));
        }
    }
}

fn extended_claim(status: &Cursor<'_>, spec: &Cursor<'_>, errors: &mut Errors) {
    const LISTS: &str = "spec.initContainers.resources.requests or spec.containers.resources.requests";
    let mappings = status.get("requestMappings");
    if mappings.is_empty() {
        mappings.required(errors, "at least one request mapping is required");
    }
    let mut seen = HashSet::new();
    for mapping in mappings.items() {
        let [container, resource, request] =
            ["containerName", "resourceName", "requestName"].map(|name| mapping.get(name));
        let containers = ["containers", "initContainers"].map(|list| spec.get(list));
        let mut named =
            containers.iter().flat_map(|list| list.items_by("name")).filter(|(name, _)| *name == container.text());
        match named.next() {
            None => container
                .invalid(errors, "must match the name of an entry in spec.initContainers.name or spec.containers.name"),
            Some((_, found)) if found.value().at(&["resources", "requests", resource.text()]).is_none() => {
                resource.invalid(errors, format!("must match the extended resource name of an entry in {LISTS}"));
            }
            Some(_) => {}
        }
        // Upstream leaves the mapping out of this path.
        status
            .get("requestName")
            .with(Some(request.value()))
            .invalid_each(errors, names::dns_label(request.text(), false));
        let key = [&container, &resource, &request].map(|field| field.text().to_owned());
        if !seen.insert(key) {
            [container, resource, request].iter().for_each(|field| field.duplicate(errors));
        }
    }
    let claim = status.get("resourceClaimName");
    match claim.text() {
        "" => claim.required(errors, ""),
        text => claim.invalid_each(errors, names::dns_subdomain(text, false)),
    }
}

/// New addresses are well-formed, and there is one of each family at most.
fn addresses(status: &Cursor<'_>, before: &Cursor<'_>, list: &str, element: &str, errors: &mut Errors) {
    let (addresses, had) = (status.get(list), before.get(list));
    let stored: Vec<&str> = had.items_by("ip").map(|(ip, _)| ip).collect();
    let texts: Vec<&str> = addresses.items_by("ip").map(|(ip, _)| ip).collect();
    for (at, text) in texts.iter().enumerate() {
        ip::old_address(&addresses.path().index(at), text, &stored, errors);
    }
    if texts.len() < 2 {
        return;
    }
    if let Some(at) = texts.iter().position(|text| ip::parse(text).is_none()) {
        let said = format!("failed to check for dual stack with error:invalid IP[{at}]: <nil>");
        errors.push(Error::internal(addresses.path(), said));
    }
    let families: Vec<bool> = texts.iter().filter_map(|text| Some(ip::parse(text)?.is_ipv6())).collect();
    if families != [true, false] && families != [false, true] {
        let said = "may specify no more than one IP for each IP family";
        errors.push(Error::invalid(addresses.path(), internal::shown(element, &addresses), said));
    }
}

fn user(user: &Cursor<'_>, is_windows: bool, errors: &mut Errors) {
    let linux = user.get("linux");
    if linux.is_absent() {
        return;
    }
    if is_windows {
        return linux.forbidden(errors, "cannot be set for a windows pod");
    }
    identity(&linux.get("uid"), errors);
    identity(&linux.get("gid"), errors);
    linux.get("supplementalGroups").items().for_each(|group| identity(&group, errors));
}

/// How devices are that a container was given.
fn devices(devices: &Cursor<'_>, containers: &Cursor<'_>, name: &str, errors: &mut Errors) {
    let container = containers.items_by("name").find(|(each, _)| *each == name);
    for device in devices.items() {
        if let Some((_, container)) = &container {
            asked_for(&device.get("name"), container.value(), errors);
        }
        let mut seen = HashSet::new();
        for (id, resource) in device.get("resources").items_by("resourceID") {
            resource.get("health").one_of(errors, &["Healthy", "Unhealthy", "Unknown"]);
            let message = resource.get("message");
            if message.is_present() && message.text().is_empty() {
                message.required(errors, "must be non-empty if specified");
            } else if message.text().len() > MESSAGE_BYTES_MAX {
                errors.push(Error::too_long(message.path(), MESSAGE_BYTES_MAX));
            }
            if !seen.insert(id) {
                resource.get("resourceID").duplicate(errors);
            }
        }
    }
}

fn asked_for(device: &Cursor<'_>, container: &Value, errors: &mut Errors) {
    let resources = container.at(&["resources"]).unwrap_or(&Value::Null);
    match device.text().strip_prefix("claim:") {
        Some(wanted) => {
            let text =
                |claim: &Value, field: &str| claim.at(&[field]).and_then(Value::as_str).unwrap_or_default().to_owned();
            let is_wanted = |claim: &Value| match text(claim, "request").as_str() {
                "" => text(claim, "name") == wanted,
                request => format!("{}/{request}", text(claim, "name")) == wanted,
            };
            if !resources.at(&["claims"]).and_then(Value::as_list).unwrap_or_default().iter().any(is_wanted) {
                let form = "'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty";
                device.invalid(errors, format!("must match one of the container's resource claims in a format {form}"));
            }
        }
        None if resources.at(&["requests", device.text()]).is_none() => {
            device.invalid(errors, "must match one of the container's resource requests");
        }
        None => {}
    }
}
