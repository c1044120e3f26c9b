//! flowcontrol.apiserver.k8s.io: which requests wait for which.

pub(crate) mod flow_schema;
pub(crate) mod priority_level;

use std::collections::BTreeSet;

use fairlead_api::json;
use fairlead_api::object::Value;

use crate::check::Cursor;
use crate::strategy::Errors;

/// The spec that an object of this name must have, if it is one without which no server can be.
fn fixed(specs: &[(&str, &str)], name: &str) -> Option<Value> {
    let (_, spec) = specs.iter().find(|(each, _)| *each == name)?;
    Some(json::decode_value(spec.as_bytes()).expect("the constant is JSON"))
}

fn conditions(status: &Cursor<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for condition in status.get("conditions").items() {
        let kind = condition.get("type");
        if !seen.insert(kind.text().to_owned()) {
            kind.duplicate(errors);
        }
        if kind.text().is_empty() {
            kind.required(errors, "");
        }
    }
}
