//! A structural schema, read once: what it knows of fields, what stands for absent ones, and what it asks of values.
//!
//! Source: apiextensions-apiserver `pkg/apiserver/schema/{structural,convert,unfold}.go`.

use std::collections::BTreeMap;

use fairlead_api::json;
use fairlead_api::object::{Map, Value};
use fairlead_kinds::check::pattern::Matcher;

/// The schema of a value, and of all within it.
#[derive(Debug, Default)]
pub(crate) struct Schema {
    /// Its type; empty for several.
    pub(crate) kind: String,
    pub(crate) nullable: bool,
    /// Whether fields that nothing describes are kept.
    pub(crate) preserves: bool,
    /// Whether it has kind, version and metadata.
    pub(crate) is_resource: bool,
    pub(crate) default: Option<Value>,
    pub(crate) properties: BTreeMap<String, Schema>,
    pub(crate) others: Others,
    pub(crate) items: Option<Box<Schema>>,
    pub(crate) list: List,
    /// What it asks of values; none for most.
    pub(crate) bounds: Option<Box<Bounds>>,
}

/// What may be in a map beside the properties.
#[derive(Debug, Default)]
pub(crate) enum Others {
    #[default]
    Nothing,
    /// Anything without fields of its own.
    Any,
    Of(Box<Schema>),
}

/// How the elements of a list belong together.
#[derive(Debug, Default)]
pub(crate) enum List {
    #[default]
    Atomic,
    Set,
    /// By these fields.
    Map(Vec<String>),
}

/// What is asked of values.
#[derive(Debug, Default)]
pub(crate) struct Bounds {
    pub(crate) format: String,
    pub(crate) pattern: Option<(String, Result<Matcher, String>)>,
    pub(crate) length: [Option<i64>; 2],
    pub(crate) items: [Option<i64>; 2],
    pub(crate) properties: [Option<i64>; 2],
    /// With whether the bound itself is beyond.
    pub(crate) minimum: Option<(f64, bool)>,
    pub(crate) maximum: Option<(f64, bool)>,
    pub(crate) multiple_of: Option<f64>,
    pub(crate) required: Vec<String>,
    pub(crate) words: Vec<Value>,
    pub(crate) all_of: Vec<Schema>,
    pub(crate) any_of: Vec<Schema>,
    pub(crate) one_of: Vec<Schema>,
    pub(crate) not: Option<Schema>,
    pub(crate) is_int_or_string: bool,
}

/// JSON that upstream keeps as it came.
fn read(value: &Value) -> Value {
    match value {
        Value::Raw(text) => json::decode_value(text.as_bytes()).unwrap_or_default(),
        value => value.clone(),
    }
}

fn says(schema: &Map, name: &str) -> bool {
    schema.get(name) == Some(&Value::Bool(true))
}

fn texts(schema: &Map, name: &str) -> Vec<String> {
    schema.texts(name).map(str::to_owned).collect()
}

impl Schema {
    /// As a definition has it.
    pub(crate) fn new(schema: &Map) -> Schema {
        let within = |name: &str| schema.get(name).and_then(Value::as_map).map(Schema::new);
        let properties = schema.get("properties").and_then(Value::as_map).into_iter().flat_map(Map::iter);
        let properties: BTreeMap<_, _> =
            properties.filter_map(|(name, value)| Some((name.to_owned(), Schema::new(value.as_map()?)))).collect();
        let others = match schema.get("additionalProperties") {
            Some(Value::Map(others)) => Others::Of(Box::new(Schema::new(others))),
            Some(Value::Bool(true)) => Others::Any,
            _ => Others::Nothing,
        };
        let items = within("items").map(Box::new);
        let default = schema.get("default").map(read).filter(|default| *default != Value::Null);
        Schema {
            kind: schema.text("type").unwrap_or_default().to_owned(),
            nullable: says(schema, "nullable"),
            preserves: says(schema, "x-kubernetes-preserve-unknown-fields"),
            is_resource: says(schema, "x-kubernetes-embedded-resource"),
            default,
            properties,
            others,
            items,
            list: match schema.text("x-kubernetes-list-type") {
                Some("set") => List::Set,
                Some("map") => List::Map(texts(schema, "x-kubernetes-list-map-keys")),
                _ => List::Atomic,
            },
            bounds: Bounds::new(schema),
        }
    }

    /// The same as the root of a resource.
    #[must_use]
    pub(crate) fn of_resource(self) -> Schema {
        Schema { is_resource: true, ..self }
    }

    /// The schema of a field or of a map's value.
    pub(crate) fn field(&self, name: &str) -> Option<&Schema> {
        match (self.properties.get(name), &self.others) {
            (Some(property), _) => Some(property),
            (None, Others::Of(others)) => Some(others),
            _ => None,
        }
    }
}

impl Bounds {
    fn new(schema: &Map) -> Option<Box<Bounds>> {
        const ASKING: [&str; 18] = [
            "format",
            "pattern",
            "minLength",
            "maxLength",
            "minItems",
            "maxItems",
            "minProperties",
            "maxProperties",
            "minimum",
            "maximum",
            "multipleOf",
            "required",
            "enum",
            "allOf",
            "anyOf",
            "oneOf",
            "not",
            "x-kubernetes-int-or-string",
        ];
        if !ASKING.iter().any(|name| schema.get(name).is_some()) {
            return None;
        }
        let pair = |least: &str, most: &str| [least, most].map(|name| schema.get(name).and_then(Value::as_int));
        #[expect(clippy::cast_precision_loss, reason = "upstream keeps bounds as numbers with a fraction")]
        let number = |name: &str| match schema.get(name)? {
            Value::Int(number) => Some(*number as f64),
            Value::Float(number) => Some(*number),
            _ => None,
        };
        let all = |name: &str| {
            let all = schema.list(name);
            all.iter().filter_map(Value::as_map).map(Schema::new).collect::<Vec<_>>()
        };
        let pattern = schema.text("pattern").filter(|pattern| !pattern.is_empty());
        Some(Box::new(Bounds {
            format: known_format(schema),
            pattern: pattern.map(|pattern| (pattern.to_owned(), Matcher::new(pattern))),
            length: pair("minLength", "maxLength"),
            items: pair("minItems", "maxItems"),
            properties: pair("minProperties", "maxProperties"),
            minimum: number("minimum").map(|bound| (bound, says(schema, "exclusiveMinimum"))),
            maximum: number("maximum").map(|bound| (bound, says(schema, "exclusiveMaximum"))),
            multiple_of: number("multipleOf"),
            required: texts(schema, "required"),
            words: schema.list("enum").iter().map(read).collect(),
            all_of: all("allOf"),
            any_of: all("anyOf"),
            one_of: all("oneOf"),
            not: schema.get("not").and_then(Value::as_map).map(Schema::new),
            is_int_or_string: says(schema, "x-kubernetes-int-or-string"),
        }))
    }
}

/// The format, if values are judged by it.
fn known_format(schema: &Map) -> String {
    let format = schema.text("format").unwrap_or_default();
    let is_known = match schema.text("type").unwrap_or_default() {
        "" | "string" => fairlead_cel::formats::is_known(format),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    };
    if is_known { format.to_owned() } else { String::new() }
}
