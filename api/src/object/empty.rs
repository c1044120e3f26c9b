//! What a built-in object loses by being written: lists, maps and bytes that are empty, where Go leaves those out.
//!
//! A manifest with `env: []` says the same as the stored object without it, and must not count as a change. What Go holds by
//! pointer stays even when empty: `emptyDir: {}` is a volume, `selector: {}` selects everything.
//! Source: apimachinery `pkg/api/equality/semantic.go`, by which empty and nil are equal.

use super::{Map, Value};
use crate::json::is_empty;
use crate::schema::{Codec, Omit, Schema, Shape, TypeId};

/// A limit, because each level searches all that is below it.
const SCREENED_LEVELS: u8 = 3;

/// Makes the fields of a struct of type `ty` what they are once encoded and decoded.
pub fn forget_empty(ty: TypeId, fields: &mut Map) {
    forget(ty, fields, SCREENED_LEVELS);
}

/// `screened`: in so many levels, a field is searched for anything empty before it is changed, which would copy its shared parts.
fn forget(ty: TypeId, fields: &mut Map, screened: u8) {
    let schema = Schema::builtin();
    fields.retain(|name, value| {
        // Most values are neither empty nor hold any, and need no look at the table.
        let may_go = match screened {
            0 => matches!(value, Value::List(_) | Value::Map(_)) || value.as_str() == Some(""),
            _ => holds_empty(value),
        };
        let Some(field) = may_go.then(|| schema.ty(ty).field(name)).flatten() else { return true };
        let shape = schema.shape(field.shape);
        within(shape, value, screened.saturating_sub(1));
        let goes_when_empty = match shape {
            Shape::Struct(_) => true,
            Shape::List(_) | Shape::Items(_) | Shape::Map(_) | Shape::Bytes => field.omit != Omit::Never,
            _ => false,
        };
        field.pointer || !goes_when_empty || !is_empty(value)
    });
}

fn holds_empty(value: &Value) -> bool {
    match value {
        Value::String(text) => text.is_empty(),
        Value::List(all) => all.is_empty() || all.iter().any(holds_empty),
        Value::Map(all) => all.is_empty() || all.iter().any(|(_, each)| holds_empty(each)),
        _ => false,
    }
}

fn within(shape: Shape, value: &mut Value, screened: u8) {
    let inner = |id, each: &mut Value| within(Schema::builtin().shape(id), each, screened);
    match (shape, value) {
        (Shape::Struct(ty) | Shape::Codec(Codec::SchemaOrBool(ty) | Codec::SchemaOrArray(ty)), Value::Map(fields)) => {
            forget(ty, fields, screened);
        }
        (Shape::List(id) | Shape::Items(id), Value::List(all)) => all.iter_mut().for_each(|each| inner(id, each)),
        (Shape::Map(id), Value::Map(all)) => all.iter_mut().for_each(|(_, each)| inner(id, each)),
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
