//! Where a pod may run: affinity, tolerations, spread and gates.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`validateAffinity`, `ValidateTolerations`,
//! `validateTopologySpreadConstraints`).

use std::collections::{HashMap, HashSet};

use fairlead_api::field::Error;

use crate::check::{Cursor, names, selector};
use crate::core::node_selector;
use crate::rule_table::occurrences;
use crate::strategy::Errors;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Complains about a pod's affinity to nodes and other pods.
pub(super) fn affinity(affinity: &Cursor<'_>, errors: &mut Errors) {
    if affinity.is_absent() {
        return;
    }
    let nodes = affinity.get("nodeAffinity");
    if nodes.has(REQUIRED) {
        node_selector::valid(&nodes.get(REQUIRED), false, errors);
    }
    for preferred in nodes.get(PREFERRED).items() {
        weight(&preferred, errors);
        node_selector::term(&preferred.get("preference"), true, errors);
    }
    for pods in ["podAffinity", "podAntiAffinity"].map(|name| affinity.get(name)) {
        pods.get(REQUIRED).items().for_each(|each| term(&each, errors));
        for preferred in pods.get(PREFERRED).items() {
            weight(&preferred, errors);
            term(&preferred.get("podAffinityTerm"), errors);
        }
    }
}

fn weight(preferred: &Cursor<'_>, errors: &mut Errors) {
    let weight = preferred.get("weight");
    if !(1..=100).contains(&weight.int()) {
        weight.invalid_number(errors, "must be in the range 1-100");
    }
}

fn term(term: &Cursor<'_>, errors: &mut Errors) {
    selector::valid(&term.get("labelSelector"), false, errors);
    selector::valid(&term.get("namespaceSelector"), false, errors);
    for name in term.get("namespaces").texts() {
        let said = names::dns_label(name, false);
        errors.extend(said.into_iter().map(|said| Error::invalid(term.get("namespace").path(), name, said)));
    }
    keys(term, errors);
    let topology = term.get("topologyKey");
    if topology.text().is_empty() {
        topology.required(errors, "can not be empty");
    }
    selector::label_name(&topology, errors);
}

/// Complains about keys of the pod's own labels that were to join the selector. By now they have, so that a key that the
/// selector had before is in it twice.
fn keys(place: &Cursor<'_>, errors: &mut Errors) {
    let (matched, mismatched, selector) =
        (place.get("matchLabelKeys"), place.get("mismatchLabelKeys"), place.get("labelSelector"));
    if matched.is_empty() && mismatched.is_empty() {
        return;
    }
    for list in [&matched, &mismatched].into_iter().filter(|list| !list.is_empty()) {
        match selector.is_absent() {
            true => list.forbidden(errors, "must not be specified when labelSelector is not set"),
            false => list.items().for_each(|key| selector::label_name(&key, errors)),
        }
    }
    let (labels, expressions) = (selector.get("matchLabels"), selector.get("matchExpressions"));
    let selected = || labels.entries().chain(expressions.items_by("key")).map(|(key, _)| key);
    let indexes: HashMap<&str, usize> = matched.texts().zip(0..).collect();
    let twice = selected().zip(occurrences(selected())).filter(|(_, earlier)| *earlier > 0);
    errors.extend(twice.filter_map(|(key, _)| {
        Some(Error::invalid(
            &place.path().index(*indexes.get(key)?),
            key,
            "exists in both matchLabelKeys and labelSelector",
        ))
    }));
    let others: HashSet<&str> = mismatched.texts().collect();
    for key in matched.items().filter(|key| others.contains(key.text())) {
        key.invalid(errors, "exists in both matchLabelKeys and mismatchLabelKeys");
    }
}

/// Complains about how pods are to be spread.
pub(super) fn spread(constraints: &Cursor<'_>, errors: &mut Errors) {
    let pairs = || constraints.items_by("topologyKey").zip(constraints.items_by("whenUnsatisfiable"));
    let mut last: HashMap<(&str, &str), usize> = HashMap::new();
    for (at, ((topology, _), (action, _))) in pairs().enumerate() {
        last.insert((topology, action), at);
    }
    for (at, ((topology, constraint), (action, _))) in pairs().enumerate() {
        if constraint.get("maxSkew").int() <= 0 {
            constraint.get("maxSkew").invalid_number(errors, "must be greater than zero");
        }
        if topology.is_empty() {
            constraint.get("topologyKey").required(errors, "can not be empty");
        }
        constraint.get("whenUnsatisfiable").one_of(errors, &["DoNotSchedule", "ScheduleAnyway"]);
        if last[&(topology, action)] > at {
            let path = constraint.path().child("{topologyKey, whenUnsatisfiable}");
            errors.push(Error::duplicate(&path, format!("{{{topology}, {action}}}")));
        }
        domains(&constraint.get("minDomains"), action, errors);
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"].into_iter().filter(|name| constraint.has(name)) {
            constraint.get(policy).one_of(errors, &["Honor", "Ignore"]);
        }
        keys(&constraint, errors);
        selector::valid(&constraint.get("labelSelector"), false, errors);
    }
}

fn domains(least: &Cursor<'_>, action: &str, errors: &mut Errors) {
    if least.is_absent() {
        return;
    }
    if least.int() <= 0 {
        least.invalid(errors, "must be greater than zero");
    }
    if action != "DoNotSchedule" {
        least.invalid(errors, format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"));
    }
}

/// Complains about gates that hold a pod back.
pub(super) fn gates(gates: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (name, gate) in gates.items_by("name") {
        errors.extend(names::qualified(name).into_iter().map(|said| Error::invalid(gate.path(), name, said)));
        if !seen.insert(name) {
            errors.push(Error::duplicate(gate.path(), name));
        }
    }
}

/// Complains about the taints that a pod, or all pods of a runtime, tolerate.
pub(crate) fn tolerations(tolerations: &Cursor<'_>, errors: &mut Errors) {
    for toleration in tolerations.items() {
        let (key, operator, value, effect) =
            (toleration.get("key"), toleration.get("operator"), toleration.get("value"), toleration.get("effect"));
        if !key.text().is_empty() {
            selector::label_name(&key, errors);
        } else if operator.text() != "Exists" {
            let said = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            operator.invalid(errors, said);
        }
        if toleration.has("tolerationSeconds") && effect.text() != "NoExecute" {
            effect.invalid(errors, "effect must be 'NoExecute' when `tolerationSeconds` is set");
        }
        let said = match operator.text() {
            "Equal" | "" => names::label_value(value.text()).join(";"),
            "Exists" if value.text().is_empty() => String::new(),
            "Exists" => "value must be empty when `operator` is 'Exists'".to_owned(),
            // Known, and off in 1.36.
            "Lt" | "Gt" => {
                let known = ["Equal", "Exists", "Lt", "Gt"];
                errors.push(Error::not_supported(operator.path(), operator.text(), &known));
                String::new()
            }
            _ => {
                operator.one_of(errors, &["Equal", "Exists"]);
                String::new()
            }
        };
        if !said.is_empty() {
            errors.push(Error::invalid(operator.path(), value.text(), said));
        }
        if !effect.text().is_empty() {
            effect.one_of(errors, &["NoSchedule", "PreferNoSchedule", "NoExecute"]);
        }
    }
}
