//! What is wrong with a node.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateNode`, `ValidateNodeUpdate`).

use std::collections::HashSet;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::Object;
use fairlead_api::text::quote;

use crate::check::{Cursor, internal, ip, names, resources, selector};
use crate::strategy::Errors;

const FEATURE_BYTES_MAX: usize = 253;

/// What is wrong with a node by itself.
pub(super) fn node(object: &Object) -> Errors {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let mut errors = Errors::new();
    taints(&spec, &mut errors);
    amounts(&status, &mut errors);
    let info = status.get("nodeInfo");
    let swap = info.get("swap");
    let capacity = swap.get("capacity");
    if capacity.is_present() && capacity.int() <= 0 {
        let path = Path::new("metadata").child("nodeSwapStatus").child("capacity");
        errors.push(Error::invalid(&path, capacity.int(), "must be greater than zero"));
    }
    features(&status.get("declaredFeatures"), &mut errors);
    networks(&spec.get("podCIDRs"), &mut errors);
    errors
}

/// What is wrong with a change of a node.
pub(super) fn changed(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    let before = Cursor::field(old, "spec");
    amounts(&status, errors);
    features(&status.get("declaredFeatures"), errors);
    let mut known = HashSet::new();
    for address in status.get("addresses").items() {
        if !known.insert(["type", "address"].map(|name| address.get(name).text().to_owned())) {
            let shown = internal::shown("io.k8s.api.core.v1.NodeAddress", &address);
            errors.push(Error::duplicate(address.path(), shown));
        }
    }
    let (now, was) = (spec.get("podCIDRs"), before.get("podCIDRs"));
    if !was.is_empty() {
        let count = match now.len() == was.len() {
            true => now.texts().zip(was.texts()).filter(|(now, was)| now != was).count(),
            false => 1,
        };
        for _ in 0..count {
            now.forbidden(errors, "node updates may not change podCIDR except from \"\" to valid");
        }
    }
    let (now, was) = (spec.get("providerID"), before.get("providerID"));
    if !was.text().is_empty() && now.text() != was.text() {
        now.forbidden(errors, "node updates may not change providerID except from \"\" to valid");
    }
    config_source(&spec.get("configSource"), false, errors);
    for config in ["assigned", "active", "lastKnownGood"] {
        config_source(&status.get("config").get(config), true, errors);
    }
    taints(&spec, errors);
    if spec.get("externalID").text() != before.get("externalID").text() {
        spec.get("externalID").forbidden(errors, "may not be updated");
    }
}

/// Upstream names them as if they stood in the metadata.
fn taints(spec: &Cursor<'_>, errors: &mut Errors) {
    let (taints, path) = (spec.get("taints"), Path::new("metadata").child("taints"));
    let mut known = HashSet::new();
    for (at, taint) in taints.items().enumerate() {
        let taint = Cursor::at(path.index(at), Some(taint.value()));
        let (key, value, effect) = (taint.get("key"), taint.get("value"), taint.get("effect"));
        selector::label_name(&key, errors);
        let problems = names::label_value(value.text());
        if !problems.is_empty() {
            value.invalid(errors, problems.join(";"));
        }
        effect.required_one_of(errors, &["NoSchedule", "PreferNoSchedule", "NoExecute"]);
        if !known.insert((key.text().to_owned(), effect.text().to_owned())) {
            let shown = internal::shown("io.k8s.api.core.v1.Taint", &taint);
            let said = "taints must be unique by key and effect pair".to_owned();
            errors.push(Error { detail: said, ..Error::duplicate(taint.path(), shown) });
        }
    }
}

fn amounts(status: &Cursor<'_>, errors: &mut Errors) {
    for list in ["capacity", "allocatable"] {
        let list = status.get(list);
        for (name, _) in list.entries() {
            // A dot, where others have brackets.
            resources::amount(name, &list.get(name), errors);
        }
    }
}

/// Capabilities that a kubelet says it has: sorted, and each once.
fn features(all: &Cursor<'_>, errors: &mut Errors) {
    let mut last: Option<String> = None;
    for feature in all.items() {
        match last.as_deref().map(|last| last.cmp(feature.text())) {
            Some(std::cmp::Ordering::Equal) => feature.duplicate(errors),
            Some(std::cmp::Ordering::Greater) => feature.invalid(errors, "list must be sorted alphabetically"),
            _ => {}
        }
        let shown = quote(feature.text());
        if feature.text().len() > FEATURE_BYTES_MAX {
            let said = format!("invalid feature name {shown}: must be no more than {FEATURE_BYTES_MAX} characters");
            feature.invalid(errors, said);
        } else if !is_feature(feature.text()) {
            feature.invalid(
                errors,
                format!(
                    "invalid feature name {shown}: must start with an UpperCamelCase segment, with subsequent segments \
                     separated by '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters \
                     and slashes"
                ),
            );
        }
        last = Some(feature.text().to_owned());
    }
}

fn is_feature(name: &str) -> bool {
    let is_segment = |segment: &str| {
        segment.starts_with(|letter: char| letter.is_ascii_alphabetic())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    name.starts_with(|letter: char| letter.is_ascii_uppercase()) && name.split('/').all(is_segment)
}

fn networks(all: &Cursor<'_>, errors: &mut Errors) {
    for network in all.items() {
        ip::old_network(network.path(), network.text(), &[], errors);
    }
    if all.len() > 1 {
        let parsed: Option<Vec<_>> = all.texts().map(ip::parse_network).collect();
        match parsed.as_deref() {
            Some([one, other]) if one.address.is_ipv4() != other.address.is_ipv4() => {}
            _ => all.invalid_whole(errors, "may specify no more than one CIDR for each IP family"),
        }
    }
}

/// Where a kubelet's configuration once came from.
fn config_source(source: &Cursor<'_>, is_status: bool, errors: &mut Errors) {
    if source.is_absent() {
        return;
    }
    let map = source.get("configMap");
    if map.is_absent() {
        let shown = internal::shown("io.k8s.api.core.v1.NodeConfigSource", source);
        errors.push(Error::invalid(source.path(), shown, "exactly one reference subfield must be non-nil"));
        return;
    }
    for name in ["uid", "resourceVersion"] {
        let field = map.get(name);
        match (is_status, field.text().is_empty()) {
            (true, true) => field.required(errors, ""),
            (false, false) => field.forbidden(errors, format!("{name} must not be set in spec")),
            _ => {}
        }
    }
    let (namespace, name, key) = (map.get("namespace"), map.get("name"), map.get("kubeletConfigKey"));
    for (field, problems) in [
        (&namespace, names::dns_label(namespace.text(), false)),
        (&name, names::dns_subdomain(name.text(), false)),
        (&key, names::config_key(key.text())),
    ] {
        match field.text() {
            "" => field.required(errors, ""),
            _ => field.invalid_each(errors, problems),
        }
    }
}
