//! Decoding that keeps fields which the built-in schema does not have, so that a write to a newer server loses nothing.

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::schema::{Schema, Shape};

pub(super) fn decode(bytes: &[u8], expected: &GroupVersionKind) -> Result<Object, body::Error> {
    let body = body::decode(bytes, Form::Json, Some(expected), Unknown::Report)?;
    let Some(ty) = body.ty.filter(|_| !body.problems.is_empty()) else { return Ok(body.object) };
    let mut known = Value::Map(body.object.fields);
    graft(Shape::Struct(ty), &mut known, json::decode_value(bytes)?);
    let Value::Map(fields) = known else { unreachable!("grafting keeps a map a map") };
    Ok(Object { kind: body.object.kind, fields })
}

/// Moves what `shape` does not describe from `all` to `known`.
fn graft(shape: Shape, known: &mut Value, all: Value) {
    let schema = Schema::builtin();
    match (shape, known, all) {
        (Shape::Struct(ty), Value::Map(known), Value::Map(all)) => {
            for (name, value) in all {
                match (schema.ty(ty).field(&name), known.get_mut(&name)) {
                    (None, _) => drop(known.insert(name, value)),
                    (Some(field), Some(inner)) => graft(schema.shape(field.shape), inner, value),
                    (Some(field), None) => {
                        // A struct that has only unknown fields was decoded as absent.
                        let mut inner = Value::Map(Default::default());
                        graft(schema.shape(field.shape), &mut inner, value);
                        if inner.as_map().is_some_and(|inner| !inner.is_empty()) {
                            known.insert(name, inner);
                        }
                    }
                }
            }
        }
        (Shape::List(element) | Shape::Items(element), Value::List(known), Value::List(all)) => {
            known.iter_mut().zip(all).for_each(|(known, all)| graft(schema.shape(element), known, all));
        }
        (Shape::Map(element), Value::Map(known), Value::Map(all)) => {
            for (name, value) in all {
                if let Some(inner) = known.get_mut(&name) {
                    graft(schema.shape(element), inner, value);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use fairlead_typed::Kind as _;
    use fairlead_typed::core_v1::Pod;

    use super::*;

    #[test]
    fn unknown_fields_survive_a_typed_change() {
        let sent = |node: &str| {
            let spec = format!(r#"{{"containers":[{{"name":"c","resources":{{"future":[1]}}}}],"nodeName":"{node}"}}"#);
            format!(r#"{{"apiVersion":"v1","kind":"Pod","spec":{spec},"status":{{"future":{{"a":false}}}}}}"#)
        };
        let mut pod = Pod::from_object(decode(sent("one").as_bytes(), &Pod::default().kind).unwrap());
        pod.spec_mut().set_node_name("two");
        assert_eq!(String::from_utf8(json::encode(&pod, None)).unwrap(), sent("two"));
    }
}
