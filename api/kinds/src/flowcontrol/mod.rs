//! flowcontrol.apiserver.k8s.io: which requests wait for which.

mod flow_schema;
mod priority_level;

use std::collections::BTreeSet;

use fairlead_api::json;
use fairlead_api::object::Value;

use crate::check::Cursor;
use crate::strategy::{Errors, Part, Strategy, Writes};

const WRITES: Writes = Writes { create_on_update: false, unconditional_update: true };

pub(crate) fn strategy(resource: &str) -> Option<&'static dyn Strategy> {
    Some(match resource {
        "flowschemas" => &flow_schema::FlowSchema,
        "prioritylevelconfigurations" => &priority_level::PriorityLevel,
        _ => return None,
    })
}

fn reset_fields(part: Part) -> &'static [&'static [&'static str]] {
    match part {
        Part::Main => &[&["status"]],
        _ => &[&["metadata"], &["spec"]],
    }
}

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
