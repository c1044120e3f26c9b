//! Sets hold nothing twice, and neither do lists whose elements have keys.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/listtype/validation.go`.

use std::collections::HashMap;

use fairlead_api::field::{Error, Path};
use fairlead_api::json;
use fairlead_api::object::{Map, Value};
use fairlead_kinds::Errors;

use crate::schema::{List, Others, Schema};

/// Complains of what is there twice.
pub(crate) fn judge(path: &Path, value: &Value, schema: &Schema, errors: &mut Errors) {
    match value {
        Value::Map(fields) => {
            for (name, value) in fields.iter() {
                match (schema.properties.get(name), &schema.others) {
                    (Some(property), _) => judge(&path.child(name), value, property, errors),
                    (None, Others::Of(others)) => judge(&path.key(name), value, others, errors),
                    _ => {}
                }
            }
        }
        Value::List(elements) => {
            match &schema.list {
                List::Atomic => {}
                List::Set => {
                    let twice = repeated(elements).into_iter();
                    errors.extend(twice.map(|at| Error::duplicate(&path.index(at), elements[at].clone())));
                }
                List::Map(keys) => keyed(path, elements, keys, errors),
            }
            if let Some(items) = &schema.items {
                elements.iter().enumerate().for_each(|(at, element)| judge(&path.index(at), element, items, errors));
            }
        }
        _ => {}
    }
}

/// The second one of each that comes more than once.
fn repeated(all: &[Value]) -> Vec<usize> {
    let mut seen: HashMap<Vec<u8>, usize> = HashMap::with_capacity(all.len());
    let is_second = |value: &Value| {
        let count = seen.entry(json::to_vec(value)).or_default();
        *count += 1;
        *count == 2
    };
    let second: Vec<bool> = all.iter().map(is_second).collect();
    (0..all.len()).filter(|at| second[*at]).collect()
}

fn keyed(path: &Path, elements: &[Value], keys: &[String], errors: &mut Errors) {
    if let Some(at) = elements.iter().position(|element| !matches!(element, Value::Map(_) | Value::Null)) {
        let said = "must be an object for an array of list-type map";
        errors.push(Error::invalid(&path.index(at), elements[at].clone(), said));
        return;
    }
    let key = |element: &Value| {
        let key = |name: &String| Some((name.clone(), element.as_map()?.get(name)?.clone()));
        Value::Map(keys.iter().filter_map(key).collect::<Map>())
    };
    let keys: Vec<Value> = elements.iter().map(key).collect();
    errors.extend(repeated(&keys).into_iter().map(|at| Error::duplicate(&path.index(at), keys[at].clone())));
}
