//! What expressions may know of objects that a schema describes: types for the checker, formats and kinds of lists for values,
//! and how large everything can become, for the estimate of costs.
//!
//! Promises: fields are seen by their escaped names; what a schema leaves open cannot be named, only compared.
//! Source: apiserver `pkg/cel/common/schemas.go`, `pkg/cel/types.go`, `pkg/cel/limits.go`.

use std::collections::BTreeMap;

use fairlead_api::object::{Map, Value};

use crate::escape::escape;
use crate::types::{Struct, Type};

/// The largest request that upstream's estimates reckon with.
pub const REQUEST_BYTES_MAX: u64 = 3 * 1024 * 1024;

const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// A schema as expressions need it.
#[derive(Debug)]
pub struct Shape {
    pub(crate) kind: Kind,
    pub(crate) nullable: bool,
    /// How many elements, entries or bytes it has at most.
    elements_max: u64,
    /// How many bytes a key has at most, if that is known of a map.
    pub(crate) keys_max: u64,
    /// How many bytes it takes in JSON at least.
    bytes_min: u64,
    /// Whether values are equal exactly if their JSON is.
    is_plain: bool,
    /// Its type; none if expressions cannot name it.
    ty: Option<Type>,
}

#[derive(Debug)]
pub(crate) enum Kind {
    /// No schema says more.
    Unknown,
    /// Fields by their names in JSON.
    Object(BTreeMap<String, Shape>),
    Map(Box<Shape>),
    List(Box<Shape>, ListType),
    IntOrString,
    Int,
    Double,
    Bool,
    String,
    Bytes,
    Duration,
    Date,
    DateTime,
}

impl Kind {
    pub(crate) fn is_text(&self) -> bool {
        matches!(self, Kind::String | Kind::Bytes | Kind::Duration | Kind::Date | Kind::DateTime)
    }
}

/// How the elements of a list belong together.
#[derive(Debug)]
pub(crate) enum ListType {
    Atomic,
    Set,
    /// With the fields that are an element's key, escaped.
    Map(Vec<String>),
}

impl Shape {
    /// Of a structural schema; `name` is how complaints call its type, `is_resource` that it has a kind and metadata.
    pub fn new(schema: &Map, name: &str, is_resource: bool) -> Shape {
        let text = |field| schema.text(field).unwrap_or_default();
        let says = |field| schema.get(field) == Some(&Value::Bool(true));
        let mut shape = match text("type") {
            _ if says("x-kubernetes-int-or-string") => {
                let elements = bytes_max(schema).unwrap_or(REQUEST_BYTES_MAX - 2);
                simple(Kind::IntOrString, Type::Dyn, elements, 1)
            }
            "object" => object(schema, name, is_resource || says(EMBEDDED)),
            "array" => list(schema, name),
            "string" => string(schema),
            "boolean" => simple(Kind::Bool, Type::Bool, 0, 4),
            "number" => simple(Kind::Double, Type::Double, 0, 1),
            "integer" => simple(Kind::Int, Type::Int, 0, 1),
            _ => Shape { ty: None, ..simple(Kind::Unknown, Type::Dyn, 0, 0) },
        };
        shape.nullable = says("nullable");
        shape
    }

    /// Its type; `None` if expressions cannot name it.
    pub fn ty(&self) -> Option<&Type> {
        self.ty.as_ref()
    }

    /// How often it can come in one request, if nothing else bounds that.
    pub fn cardinality_max(&self) -> u64 {
        REQUEST_BYTES_MAX / (self.bytes_min + 1)
    }

    pub(crate) fn is_plain(&self) -> bool {
        self.is_plain
    }

    pub(crate) fn is_object(&self) -> bool {
        matches!(self.kind, Kind::Object(_))
    }

    pub(crate) fn items(&self) -> Option<&Shape> {
        match &self.kind {
            Kind::List(items, _) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn list_type(&self) -> Option<&ListType> {
        match &self.kind {
            Kind::List(_, ty) => Some(ty),
            _ => None,
        }
    }

    /// The schema of a field, or of a map's value.
    pub(crate) fn field(&self, name: &str) -> Option<&Shape> {
        match &self.kind {
            Kind::Object(fields) => fields.get(name),
            Kind::Map(values) => Some(values),
            _ => None,
        }
    }

    /// What lies at a path as the estimate of costs has it: escaped names of fields, and `@items` (of a list or map), `@keys`.
    pub(crate) fn at(&self, path: &[&str]) -> Option<u64> {
        let mut shape = self;
        for (at, step) in path.iter().enumerate() {
            shape = match (&shape.kind, *step) {
                (Kind::Map(_), "@keys") => return (at + 1 == path.len()).then_some(shape.keys_max),
                (Kind::Map(of) | Kind::List(of, _), "@items") => of,
                // The attributes of devices are as large as each other, whatever they are called.
                (Kind::Map(of), _) if of.ty == Some(Type::Any) => of,
                (Kind::Object(fields), name) => {
                    // A reserved word can be selected unescaped, but has a size only under its escaped name.
                    let raw = crate::escape::unescape(name).filter(|raw| escape(raw).as_deref() == Some(name))?;
                    fields.get(&*raw).filter(|field| field.ty.is_some())?
                }
                _ => return None,
            };
        }
        Some(shape.elements_max)
    }
}

pub(crate) fn simple(kind: Kind, ty: Type, elements_max: u64, bytes_min: u64) -> Shape {
    Shape {
        is_plain: !matches!(kind, Kind::Double | Kind::Bytes | Kind::Duration | Kind::Date | Kind::DateTime),
        kind,
        nullable: false,
        elements_max,
        keys_max: 0,
        bytes_min,
        ty: Some(ty),
    }
}

fn bound(schema: &Map, name: &str) -> Option<u64> {
    Some(u64::try_from(schema.get(name)?.as_int()?).unwrap_or_default())
}

/// The longest text in bytes, if its letters are counted.
fn bytes_max(schema: &Map) -> Option<u64> {
    Some(bound(schema, "maxLength")?.saturating_mul(4))
}

fn string(schema: &Map) -> Shape {
    let longest = || {
        let words = schema.list("enum");
        words.iter().filter_map(|word| Some(word_of(word)?.len() as u64)).max()
    };
    match schema.text("format").unwrap_or_default() {
        "byte" => simple(Kind::Bytes, Type::Bytes, bound(schema, "maxLength").unwrap_or(REQUEST_BYTES_MAX - 2), 2),
        "duration" => simple(Kind::Duration, Type::Duration, 32, 3),
        "date" => simple(Kind::Date, Type::Timestamp, 12, 12),
        "date-time" => simple(Kind::DateTime, Type::Timestamp, 32, 21),
        _ => simple(Kind::String, Type::String, bytes_max(schema).or_else(longest).unwrap_or(REQUEST_BYTES_MAX - 2), 2),
    }
}

/// A word of an enumeration, which upstream keeps as raw JSON.
fn word_of(value: &Value) -> Option<std::borrow::Cow<'_, str>> {
    match value {
        Value::String(text) => Some(text.into()),
        Value::Raw(json) => match fairlead_api::json::decode_value(json.as_bytes()) {
            Ok(Value::String(text)) => Some(text.into()),
            _ => None,
        },
        _ => None,
    }
}

fn list(schema: &Map, name: &str) -> Shape {
    let Some(items) = schema.get("items").and_then(Value::as_map) else {
        return Shape { ty: None, ..simple(Kind::Unknown, Type::Dyn, 0, 0) };
    };
    let items = Shape::new(items, &format!("{name}.@idx"), false);
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_list).unwrap_or_default();
    let keys = keys.iter().filter_map(Value::as_str).map(|key| escape(key).map_or(key.to_owned(), Into::into));
    let ty = match schema.text("x-kubernetes-list-type") {
        Some("set") => ListType::Set,
        Some("map") => ListType::Map(keys.collect()),
        _ => ListType::Atomic,
    };
    let elements_max = bound(schema, "maxItems").unwrap_or((REQUEST_BYTES_MAX - 2) / (items.bytes_min + 1));
    Shape {
        nullable: false,
        elements_max,
        keys_max: 0,
        bytes_min: 2,
        is_plain: items.is_plain && matches!(ty, ListType::Atomic),
        ty: items.ty.clone().map(Type::list),
        kind: Kind::List(Box::new(items), ty),
    }
}

fn object(schema: &Map, name: &str, is_resource: bool) -> Shape {
    let properties = schema.get("properties").and_then(Value::as_map);
    if let Some(Value::Map(others)) = schema.get("additionalProperties").filter(|_| !is_resource) {
        let values = Shape::new(others, &format!("{name}.@elem"), false);
        let elements_max = bound(schema, "maxProperties").unwrap_or((REQUEST_BYTES_MAX - 2) / (values.bytes_min + 6));
        return Shape {
            nullable: false,
            elements_max,
            keys_max: 0,
            bytes_min: 2,
            is_plain: values.is_plain,
            ty: values.ty.clone().map(|values| Type::map(Type::String, values)),
            kind: Kind::Map(Box::new(values)),
        };
    }
    let required = schema.list("required");
    let is_required = |field: &str| required.iter().any(|each| each.as_str() == Some(field));
    let is_resource = is_resource && !declares_own_fields(schema);
    let (mut fields, mut types, mut bytes_min) = (BTreeMap::new(), Vec::new(), 2);
    for (field, property) in properties.into_iter().flat_map(Map::iter) {
        let (Some(property), false) = (property.as_map(), is_resource && is_of_every_resource(field)) else { continue };
        let escaped = escape(field);
        let shape = Shape::new(property, &format!("{name}.{}", escaped.as_deref().unwrap_or(field)), false);
        if shape.ty.is_some() && is_required(field) && property.get("default").is_none() {
            bytes_min += field.len() as u64 + shape.bytes_min + 4;
        }
        types.extend(escaped.and_then(|escaped| Some((escaped.into_owned(), shape.ty.clone()?))));
        fields.insert(field.to_owned(), shape);
    }
    if is_resource {
        for (field, shape) in own_fields(name) {
            if is_required(field) {
                bytes_min += field.len() as u64 + shape.bytes_min + 4;
            }
            types.extend(shape.ty.clone().map(|ty| (field.to_owned(), ty)));
            fields.insert(field.to_owned(), shape);
        }
    }
    Shape {
        nullable: false,
        elements_max: 0,
        keys_max: 0,
        bytes_min,
        is_plain: fields.values().all(|field| field.is_plain),
        kind: Kind::Object(fields),
        ty: Some(Type::Struct(Struct::new(name, types).into())),
    }
}

/// Whether a resource's schema declares all of [`own_fields`]. Then its own declarations apply, with their bounds.
fn declares_own_fields(schema: &Map) -> bool {
    fn property<'s>(of: &'s Map, name: &str, ty: &str) -> Option<&'s Map> {
        of.map("properties")?.map(name).filter(|property| property.text("type") == Some(ty))
    }
    let has_strings = |of: &Map, names: [&str; 2]| names.iter().all(|name| property(of, name, "string").is_some());
    has_strings(schema, ["apiVersion", "kind"])
        && property(schema, "metadata", "object")
            .is_some_and(|metadata| has_strings(metadata, ["name", "generateName"]))
}

fn is_of_every_resource(field: &str) -> bool {
    matches!(field, "apiVersion" | "kind" | "metadata")
}

/// What expressions may know of every resource, whatever its schema says.
fn own_fields(name: &str) -> [(&'static str, Shape); 3] {
    let text = || simple(Kind::String, Type::String, REQUEST_BYTES_MAX - 2, 2);
    let names = ["generateName", "name"];
    let fields = names.map(|field| (field.to_owned(), text()));
    let ty = Struct::new(format!("{name}.metadata"), names.map(|field| (field.to_owned(), Type::String)).into());
    let metadata = simple(Kind::Object(fields.into()), Type::Struct(ty.into()), 0, 2);
    [("apiVersion", text()), ("kind", text()), ("metadata", metadata)]
}
