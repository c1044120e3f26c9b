//! A device as its driver describes it.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go` (`validateDevice`).

use std::sync::LazyLock;

use fairlead_api::field::Error;
use fairlead_api::object::Value;
use regex::Regex;

use super::{capacity, words};
use crate::check::{Cursor, go, internal, names};
use crate::core::node_selector;
use crate::strategy::Errors;

const ATTRIBUTES_MAX: usize = 32;
const ATTRIBUTE_BYTES_MAX: usize = 64;
const TAINTS_MAX: usize = 16;
const CONSUMPTIONS_MAX: usize = 2;
const COUNTERS_MAX: usize = 32;

/// What an attribute can be, by the names that upstream's struct has.
const ATTRIBUTE: [(&str, &str); 8] = [
    ("int", "IntValue"),
    ("bool", "BoolValue"),
    ("string", "StringValue"),
    ("version", "VersionValue"),
    ("ints", "IntValues"),
    ("bools", "BoolValues"),
    ("strings", "StringValues"),
    ("versions", "VersionValues"),
];

static VERSION: LazyLock<Regex> = LazyLock::new(|| {
    let (number, word) = ("(0|[1-9][0-9]*)", "[0-9a-zA-Z-]+");
    let before = "(0|[1-9][0-9]*|[0-9]*[a-zA-Z-][0-9a-zA-Z-]*)";
    let whole = format!(r"^{number}\.{number}\.{number}(-{before}(\.{before})*)?(\+{word}(\.{word})*)?$");
    Regex::new(&whole).expect("it is a constant")
});

pub(super) fn judge(device: &Cursor<'_>, errors: &mut Errors) {
    words::label(&device.get("name"), errors);
    let (attributes, capacities) = (device.get("attributes"), device.get("capacity"));
    let count = attributes.len() + capacities.len();
    if count > ATTRIBUTES_MAX {
        let said = format!("the total number of attributes and capacities must not exceed {ATTRIBUTES_MAX}");
        errors.push(Error::invalid(device.path(), count as i64, said));
    }
    for (name, value) in attributes.entries() {
        words::qualified(name, &attributes, errors);
        attribute(&value, errors);
    }
    for (name, value) in capacities.entries() {
        words::qualified(name, &capacities, errors);
        capacity::judge(&value, device.get("allowMultipleAllocations").truth(), errors);
    }
    words::each(&device.get("taints"), TAINTS_MAX, &mut words::taint, errors);
    let mut consumption = |consumption: &Cursor<'_>, errors: &mut Errors| {
        words::required_label(&consumption.get("counterSet"), errors);
        counters(&consumption.get("counters"), errors);
    };
    words::set(&device.get("consumesCounters"), CONSUMPTIONS_MAX, "counterSet", &mut consumption, errors);
    words::binding(device, errors);
}

/// What devices count in common, or take of it.
pub(super) fn counters(counters: &Cursor<'_>, errors: &mut Errors) {
    match counters.len() {
        0 => counters.required(errors, ""),
        count if count > COUNTERS_MAX => errors.push(Error::too_many(counters.path(), count, COUNTERS_MAX)),
        _ => {
            for (name, _) in counters.entries() {
                let problems = names::dns_label(name, false);
                errors.extend(problems.into_iter().map(|said| Error::invalid(counters.path(), name, said)));
            }
        }
    }
}

fn attribute(attribute: &Cursor<'_>, errors: &mut Errors) {
    let (text, version) = (attribute.get("string"), attribute.get("version"));
    if version.is_present() && !VERSION.is_match(version.text()) {
        version.invalid(errors, "must be a string compatible with semver.org spec 2.0.0");
    }
    for text in [&text, &version].into_iter().filter(|text| text.text().len() > ATTRIBUTE_BYTES_MAX) {
        errors.push(Error::too_long(text.path(), ATTRIBUTE_BYTES_MAX));
    }
    let shown = match attribute.len() {
        1 => return,
        0 => Value::from(""),
        _ => go::structure(ATTRIBUTE.map(|(name, called)| (called, attribute.get(name).value().clone()))),
    };
    errors.push(Error::invalid(attribute.path(), shown, "exactly one value must be specified"));
}

/// Complains unless a device says where it is, if each has to, or else says nothing.
pub(super) fn place(device: &Cursor<'_>, each_says: bool, errors: &mut Errors) {
    let places = ["nodeName", "nodeSelector", "allNodes"];
    if each_says {
        let said = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to \
            true in the ResourceSlice spec";
        exactly_one(device, &places, "must not be empty", [said, said], errors);
    } else if places.iter().any(|place| device.has(place)) {
        let said = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the \
            ResourceSlice spec";
        errors.push(Error::invalid(device.path(), Value::Null, said));
    }
}

/// Complains unless just one of these fields says which nodes reach the devices. The words: for none, and for several.
pub(super) fn exactly_one(of: &Cursor<'_>, places: &[&str], no_name: &str, words: [&str; 2], errors: &mut Errors) {
    let mut given = Vec::new();
    for name in places {
        let place = of.get(name);
        let is_given = match place.value() {
            Value::Null => continue,
            Value::String(node) => !node.is_empty(),
            Value::Map(_) => true,
            _ => place.truth(),
        };
        match place.value() {
            Value::String(node) if is_given => place.invalid_each(errors, names::dns_subdomain(node, false)),
            Value::String(_) => place.invalid(errors, no_name),
            Value::Map(_) => one_term(&place, errors),
            _ if !is_given => place.invalid(errors, "must be either unset or set to true"),
            _ => {}
        }
        if is_given {
            given.push(format!("`{name}`"));
        }
    }
    match given.len() {
        0 => of.required(errors, words[0]),
        1 => {}
        _ => errors.push(Error::invalid(of.path(), format!("{{{}}}", given.join(", ")), words[1])),
    }
}

fn one_term(selector: &Cursor<'_>, errors: &mut Errors) {
    node_selector::valid(selector, false, errors);
    let terms = selector.get("nodeSelectorTerms");
    if terms.len() != 1 {
        let shown = internal::shown("io.k8s.api.core.v1.NodeSelectorTerm", &terms);
        errors.push(Error::invalid(terms.path(), shown, "must have exactly one node selector term"));
    }
}
