//! Takes out of objects what their schema does not know, and makes their metadata what metadata is.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/{pruning/algorithm,objectmeta/algorithm,objectmeta/coerce}.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Value};
use fairlead_api::schema::{Schema as Types, TypeId};

use crate::schema::{Others, Schema};

const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

fn is_of_every_resource(name: &str) -> bool {
    matches!(name, "apiVersion" | "kind" | "metadata")
}

/// No further unknown field is reported once their paths take this much. One long key is a part of all paths below it.
const UNKNOWN_BYTES_MAX: usize = 64 << 10;

/// Takes out unknown fields and tells which; sorted.
pub(crate) fn prune(fields: &mut Map, schema: &Schema) -> Vec<String> {
    let mut pruning = Pruning::default();
    pruning.map(fields, Some(schema), schema.preserves);
    pruning.unknown.sort();
    pruning.unknown
}

#[derive(Default)]
struct Pruning {
    /// Of the value at hand.
    path: String,
    unknown: Vec<String>,
    unknown_bytes: usize,
}

impl Pruning {
    fn value(&mut self, value: &mut Value, schema: Option<&Schema>) {
        let keeps = schema.is_some_and(|schema| schema.preserves);
        match value {
            Value::Map(fields) => self.map(fields, schema, keeps),
            Value::List(elements) => {
                let (items, parent) = (schema.and_then(|schema| schema.items.as_deref()), self.path.len());
                if keeps && items.is_none() {
                    return;
                }
                for (at, element) in elements.iter_mut().enumerate() {
                    self.path.push_str(&format!("[{at}]"));
                    self.value(element, items);
                    self.path.truncate(parent);
                }
            }
            _ => {}
        }
    }

    fn map(&mut self, fields: &mut Map, schema: Option<&Schema>, keeps: bool) {
        let parent = self.path.len();
        fields.retain(|name, field| {
            let is_own = schema.is_some_and(|schema| schema.is_resource) && is_of_every_resource(name);
            if is_own {
                return true;
            }
            self.path.extend([if parent == 0 { "" } else { "." }, name]);
            let mut stays = true;
            match schema.map(|schema| (schema.properties.get(name), &schema.others)) {
                Some((Some(property), _)) => self.value(field, Some(property)),
                Some((None, Others::Of(others))) => self.value(field, Some(others)),
                Some((None, Others::Any)) => self.value(field, None),
                _ => stays = keeps,
            }
            if !stays && self.unknown_bytes < UNKNOWN_BYTES_MAX {
                self.unknown_bytes += self.path.len();
                self.unknown.push(self.path.clone());
            }
            self.path.truncate(parent);
            stays
        });
    }
}

/// Makes the metadata of a resource, and of all resources within it, canonical, and tells unknown fields in them.
///
/// # Errors
/// The first field that is of another type.
pub(crate) fn coerce_resource(fields: &mut Map, schema: &Schema, unknown: &mut Vec<String>) -> Result<(), String> {
    coerce_fields(&Path::default(), fields, schema, false, unknown).map_err(|error| error.to_string())?;
    let (Some(value), Some(ty)) = (fields.get_mut("metadata"), Types::builtin().by_name(METADATA)) else {
        return Ok(());
    };
    metadata("metadata", value, ty, false, unknown)?;
    // Empty labels, finalizers and the like are omitted, as for built-in kinds. The field manager interprets its own list.
    if let Value::Map(fields) = value {
        fields.retain(|name, field| match field {
            Value::Map(map) => !map.is_empty(),
            Value::List(list) => !list.is_empty() || name == "managedFields",
            _ => true,
        });
    }
    Ok(())
}

/// The same within a value that may be a resource itself; with `drops` what is of another type is taken out.
///
/// # Errors
/// The first field that is of another type.
pub(crate) fn coerce(
    path: &Path,
    fields: &mut Map,
    schema: &Schema,
    drops: bool,
    unknown: &mut Vec<String>,
) -> Result<(), Error> {
    if schema.is_resource {
        for name in ["apiVersion", "kind"] {
            match fields.get(name) {
                None | Some(Value::String(_)) => {}
                Some(_) if drops => drop(fields.remove(name)),
                Some(other) => return Err(Error::invalid(&path.child(name), other.clone(), "must be a string")),
            }
        }
        if let (Some(value), Some(ty)) = (fields.get_mut("metadata"), Types::builtin().by_name(METADATA)) {
            let path = path.child("metadata");
            let coerced = metadata(&path.to_string(), value, ty, drops, unknown);
            coerced.map_err(|said| Error::invalid(&path, value.clone(), said))?;
        }
    }
    coerce_fields(path, fields, schema, drops, unknown)
}

fn coerce_fields(
    path: &Path,
    fields: &mut Map,
    schema: &Schema,
    drops: bool,
    unknown: &mut Vec<String>,
) -> Result<(), Error> {
    for (name, value) in fields.iter_mut().filter(|(name, _)| !schema.is_resource || *name != "metadata") {
        match (schema.properties.get(name), &schema.others) {
            (Some(property), _) => within(&path.child(name), value, property, drops, unknown)?,
            (None, Others::Of(others)) => within(&path.key(name), value, others, drops, unknown)?,
            _ => {}
        }
    }
    Ok(())
}

fn within(
    path: &Path,
    value: &mut Value,
    schema: &Schema,
    drops: bool,
    unknown: &mut Vec<String>,
) -> Result<(), Error> {
    match (value, &schema.items) {
        (Value::Map(fields), _) => coerce(path, fields, schema, drops, unknown),
        (Value::List(elements), Some(items)) => elements
            .iter_mut()
            .enumerate()
            .try_for_each(|(at, element)| within(&path.index(at), element, items, drops, unknown)),
        _ => Ok(()),
    }
}

/// Parses what the typed decoder leaves as raw JSON (`fieldsV1`), so that metadata equals the same metadata read from storage.
fn parse_raw(value: &mut Value) {
    match value {
        Value::Raw(text) => {
            if let Ok(parsed) = json::decode_value(text.as_bytes()) {
                *value = parsed;
            }
        }
        Value::Map(fields) => fields.iter_mut().for_each(|(_, value)| parse_raw(value)),
        Value::List(elements) => elements.iter_mut().for_each(parse_raw),
        _ => {}
    }
}

fn metadata(path: &str, value: &mut Value, ty: TypeId, drops: bool, unknown: &mut Vec<String>) -> Result<(), String> {
    match json::decode(ty, &json::to_vec(value), Unknown::Report) {
        Ok(decoded) => {
            let field = |problem: &String| Some(format!("{path}.{}", problem.split('"').nth(1)?));
            unknown.extend(decoded.problems.iter().filter_map(field));
            *value = Value::Map(decoded.fields);
            parse_raw(value);
            Ok(())
        }
        Err(_) if drops => {
            if let Value::Map(fields) = value {
                fields.retain(|name, field| {
                    let mut alone = Value::Map([(name.to_owned(), std::mem::take(field))].into_iter().collect());
                    let is_good = metadata(path, &mut alone, ty, false, &mut Vec::new()).is_ok();
                    *field = alone.as_map_mut().and_then(|alone| alone.remove(name)).unwrap_or_default();
                    is_good && *field != Value::Null
                });
            }
            Ok(())
        }
        Err(error) => Err(error.to_string()),
    }
}
