//! What a built-in object loses by being written: lists, maps and bytes that are empty, where Go leaves those out.
//!
//! A manifest with `env: []` says the same as the stored object without it, and must not count as a change. What Go holds by
//! pointer stays even when empty: `emptyDir: {}` is a volume, `selector: {}` selects everything.
//! Source: apimachinery `pkg/api/equality/semantic.go`, by which empty and nil are equal.

use super::{Map, Value};
use crate::json::is_empty;
use crate::schema::{Codec, Omit, Schema, Shape, TypeId};

/// Makes the fields of a struct of type `ty` what they are once encoded and decoded.
pub fn forget_empty(ty: TypeId, fields: &mut Map) {
    let schema = Schema::builtin();
    fields.retain(|name, value| {
        // Most values are neither empty nor hold any, and need no look at the table.
        let may_go = matches!(value, Value::List(_) | Value::Map(_)) || value.as_str() == Some("");
        let Some(field) = may_go.then(|| schema.ty(ty).field(name)).flatten() else { return true };
        let shape = schema.shape(field.shape);
        within(shape, value);
        let goes_when_empty = match shape {
            Shape::Struct(_) => true,
            Shape::List(_) | Shape::Items(_) | Shape::Map(_) | Shape::Bytes => field.omit != Omit::Never,
            _ => false,
        };
        field.pointer || !goes_when_empty || !is_empty(value)
    });
}

fn within(shape: Shape, value: &mut Value) {
    let of = |id| Schema::builtin().shape(id);
    match (shape, value) {
        (Shape::Struct(ty) | Shape::Codec(Codec::SchemaOrBool(ty) | Codec::SchemaOrArray(ty)), Value::Map(fields)) => {
            forget_empty(ty, fields);
        }
        (Shape::List(id) | Shape::Items(id), Value::List(all)) => all.iter_mut().for_each(|each| within(of(id), each)),
        (Shape::Map(id), Value::Map(all)) => all.iter_mut().for_each(|(_, each)| within(of(id), each)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{self, Form};
    use crate::json::Unknown;

    #[test]
    fn an_object_becomes_what_would_be_read_back() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: a, labels: {}}, spec: {tolerations: [], affinity: {},
            volumes: [{name: v, emptyDir: {}}], containers: [{name: c, env: [], args: [''], resources: {limits: {}}}]}}";
        let mut sent = body::decode(pod.as_bytes(), Form::Yaml, None, Unknown::Ignore).unwrap();
        let stored = body::encode(&sent.object, Form::Json).unwrap();
        let read = body::decode(&stored, Form::Json, None, Unknown::Ignore).unwrap().object;
        assert_ne!(sent.object, read);
        forget_empty(sent.ty.unwrap(), &mut sent.object.fields);
        assert_eq!(sent.object, read);
    }
}
