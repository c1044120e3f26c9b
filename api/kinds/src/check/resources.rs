//! Names of compute resources and their amounts.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/helper/helpers.go`, `pkg/apis/core/validation/validation.go`
//! (`ValidateResourceQuantityValue`, `ValidateContainerResourceName` and their neighbours).

use fairlead_api::object::{Map, Value};
use fairlead_api::quantity::Quantity;

use super::{Cursor, names};
use crate::strategy::Errors;

/// Counted, and so integers.
const COUNTED: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

/// Measured, and known without a domain before the name.
const MEASURED: [&str; 11] = [
    "cpu",
    "ephemeral-storage",
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
    "requests.storage",
    "storage",
];

const HUGE_PAGES: &str = "hugepages-";

/// Whether it is memory in pages of one size, as `hugepages-2Mi`.
pub fn is_huge_page(name: &str) -> bool {
    name.starts_with(HUGE_PAGES)
}

/// Whether it is Kubernetes' own, and not a device's.
pub fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether it is a device's, as `example.com/gpu`.
pub fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.") && names::qualified(&format!("requests.{name}")).is_empty()
}

/// Whether more of it may be promised than there is.
pub fn allows_overcommit(name: &str) -> bool {
    is_native(name) && !is_huge_page(name)
}

fn is_standard(name: &str) -> bool {
    let bare = name.strip_prefix("requests.").unwrap_or(name);
    MEASURED.contains(&name) || COUNTED.contains(&name) || is_huge_page(bare)
}

/// Complains unless it can name a resource; `at` is where the amount stands. Gives whether it can.
pub fn name(name: &str, at: &Cursor<'_>, errors: &mut Errors) -> bool {
    let problems = names::qualified(name);
    let is_good = problems.is_empty() && (name.contains('/') || is_standard(name));
    if problems.is_empty() && !is_good {
        say(name, at, "must be a standard resource type or fully qualified", errors);
    }
    problems.iter().for_each(|said| say(name, at, said, errors));
    is_good
}

fn say(name: &str, at: &Cursor<'_>, said: &str, errors: &mut Errors) {
    errors.push(fairlead_api::field::Error::invalid(at.path(), name, said));
}

/// Complains unless containers can ask for it.
pub fn container_name(resource: &str, at: &Cursor<'_>, errors: &mut Errors) {
    if matches!(resource, "cpu" | "memory" | "ephemeral-storage") {
        return;
    }
    name(resource, at, errors);
    if !resource.contains('/') {
        if !is_huge_page(resource) {
            say(resource, at, "must be a standard resource for containers", errors);
        }
    } else if !is_native(resource) && !is_extended(resource) {
        say(resource, at, "doesn't follow extended resource name standard", errors);
    }
}

/// Complains unless quotas can limit it.
pub fn quota_name(resource: &str, at: &Cursor<'_>, errors: &mut Errors) {
    name(resource, at, errors);
    if !resource.contains('/') && (resource == "storage" || !is_standard(resource)) {
        say(resource, at, "must be a standard resource for quota", errors);
    }
}

/// The quantity that a value is; what decoders gave is always one.
pub fn quantity(value: &Value) -> Option<Quantity> {
    Quantity::parse(value.as_str()?).ok()
}

/// Rounds the amounts in the list of that name up to thousandths, as upstream's defaults do wherever resources are listed.
pub fn round(map: &mut Map, list: &str) {
    let Some(Value::Map(list)) = map.get_mut(list) else { return };
    for (_, amount) in list.iter_mut() {
        // In canonical form nothing else is finer.
        let is_finer = |text: &str| text.ends_with(['n', 'u']) || text.ends_with("e-6") || text.ends_with("e-9");
        if let Some(finer) = amount.as_str().filter(|text| is_finer(text)).and_then(|text| Quantity::parse(text).ok()) {
            *amount = Quantity::from_milli(finer.milli_value(), finer.format()).to_string().into();
        }
    }
}

/// Does so for what is asked for and what is the most in the `resources` of a container, pod or claim.
pub fn round_requirements(place: &mut Map) {
    if let Some(Value::Map(resources)) = place.get_mut("resources") {
        ["limits", "requests"].iter().for_each(|list| round(resources, list));
    }
}

/// Complains when an amount is below zero.
pub fn not_negative(amount: &Cursor<'_>, errors: &mut Errors) {
    if quantity(amount.value()).is_some_and(|amount| amount.sign() < 0) {
        amount.invalid(errors, "must be greater than or equal to 0");
    }
}

/// Complains unless an amount is above zero.
pub fn positive(amount: &Cursor<'_>, errors: &mut Errors) {
    if quantity(amount.value()).is_some_and(|amount| amount.sign() <= 0) {
        amount.invalid(errors, "must be greater than zero");
    }
}

/// Complains when an amount is below zero, or not whole where things are counted.
pub fn amount(resource: &str, amount: &Cursor<'_>, errors: &mut Errors) {
    if amount.text().starts_with('-') {
        amount.invalid(errors, "must be greater than or equal to 0");
    }
    let is_whole = || quantity(amount.value()).is_none_or(|quantity| quantity.milli_value() % 1000 == 0);
    if (COUNTED.contains(&resource) || is_extended(resource)) && !is_whole() {
        amount.invalid(errors, "must be an integer");
    }
}

/// Whether an amount of huge pages is a number of whole ones.
pub fn is_whole_pages(resource: &str, amount: &Quantity) -> bool {
    let size = resource.strip_prefix(HUGE_PAGES).and_then(|size| Quantity::parse(size).ok());
    size.is_some_and(|size| size.sign() > 0 && size.milli_value() % 1000 == 0 && amount.value() % size.value() == 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(rule: impl Fn(&Cursor<'_>, &mut Errors), value: &str) -> String {
        let mut errors = Errors::new();
        rule(&Cursor::new("x", Value::from(value)), &mut errors);
        errors.listed().into_iter().map(|error| error.detail).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn containers_ask_for_what_nodes_have() {
        let standard = "must be a standard resource type or fully qualified";
        for (resource, expected) in [
            ("cpu", String::new()),
            ("hugepages-2Mi", String::new()),
            ("example.com/gpu", String::new()),
            ("kubernetes.io/batch-cpu", String::new()),
            ("storage", "must be a standard resource for containers".to_owned()),
            ("gpu", format!("{standard}\nmust be a standard resource for containers")),
            ("requests.example.com/gpu", "doesn't follow extended resource name standard".to_owned()),
        ] {
            assert_eq!(said(|at, errors| container_name(resource, at, errors), "1"), expected, "{resource}");
        }
    }

    #[test]
    fn amounts_are_not_negative_and_what_is_counted_is_whole() {
        for (resource, value, expected) in [
            ("cpu", "1500m", ""),
            ("cpu", "-1", "must be greater than or equal to 0"),
            ("pods", "1500m", "must be an integer"),
            ("example.com/gpu", "1500m", "must be an integer"),
        ] {
            assert_eq!(said(|at, errors| amount(resource, at, errors), value), expected, "{resource} {value}");
        }
        assert_eq!(said(positive, "0"), "must be greater than zero");
    }

    #[test]
    fn quotas_limit_all_but_what_volumes_call_storage() {
        for (resource, is_good) in [("requests.storage", true), ("requests.hugepages-2Mi", true), ("storage", false)] {
            assert_eq!(said(|at, errors| quota_name(resource, at, errors), "1").is_empty(), is_good, "{resource}");
        }
    }

    #[test]
    fn huge_pages_are_whole() {
        let fits = |amount: &str| is_whole_pages("hugepages-2Mi", &Quantity::parse(amount).unwrap());
        assert!(fits("4Mi") && !fits("3Mi"));
    }

    #[test]
    fn what_is_finer_than_thousandths_is_rounded_up() {
        let list: Map = [("cpu", "1500u"), ("memory", "1Gi"), ("x/y", "1n")].into_iter().collect();
        let mut map: Map = [("limits", list)].into_iter().collect();
        round(&mut map, "limits");
        let rounded: Map = [("cpu", "2m"), ("memory", "1Gi"), ("x/y", "1m")].into_iter().collect();
        assert_eq!(map.get("limits"), Some(&Value::Map(rounded)));
    }
}
