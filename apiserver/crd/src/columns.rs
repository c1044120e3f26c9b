//! What a custom resource shows in tables.
//!
//! Source: apiextensions-apiserver `pkg/registry/customresource/tableconvertor/tableconvertor.go`.

use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::table::{self, Column};
use fairlead_api::text::go;
use fairlead_api::time::{Instant, Precision};
use fairlead_kinds::Cell;

use crate::json_path::JsonPath;

const TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// The columns of a version, and where their cells are.
#[derive(Debug)]
pub(crate) struct Columns {
    pub(crate) columns: Vec<Column>,
    /// One for each column but the name's.
    paths: Vec<Option<JsonPath>>,
}

fn word(words: &'static [&'static str], text: &str) -> &'static str {
    words.iter().find(|word| **word == text).copied().unwrap_or_default()
}

impl Columns {
    /// As a version of a definition has them.
    pub(crate) fn new(version: &Map) -> Columns {
        let defined = version.list("additionalPrinterColumns");
        let name = table::columns("", "").first().cloned();
        let mut columns = Columns { columns: name.into_iter().collect(), paths: Vec::new() };
        if defined.is_empty() {
            columns.columns.push(Column {
                name: "Age".to_owned(),
                kind: "date",
                format: "",
                priority: 0,
                description: created_at(),
            });
            columns.paths.push(JsonPath::new(".metadata.creationTimestamp"));
        }
        for column in defined.iter().filter_map(Value::as_map) {
            let text = |name: &str| column.text(name).unwrap_or_default();
            let said = || format!("The value at {}.", text("jsonPath"));
            columns.columns.push(Column {
                name: text("name").to_owned(),
                kind: word(&TYPES, text("type")),
                format: word(&FORMATS, text("format")),
                priority: column.get("priority").and_then(Value::as_int).unwrap_or_default(),
                description: if text("description").is_empty() { said() } else { text("description").to_owned() },
            });
            columns.paths.push(JsonPath::new(text("jsonPath")));
        }
        columns
    }

    /// An object's cells.
    pub(crate) fn cells(&self, object: &Object) -> Vec<Cell> {
        // Paths begin at the object, whose fields are no value of their own.
        let cell = |(column, path): (&Column, &Option<JsonPath>)| {
            let found = path.as_ref().and_then(|path| path.first_in(object));
            found.map_or(Cell::Value(Value::Null), |value| cell(column.kind, &value))
        };
        let others = self.columns.iter().skip(1).zip(&self.paths).map(cell);
        std::iter::once(object.name().into()).chain(others).collect()
    }
}

/// What upstream's table says of the time of creation.
fn created_at() -> String {
    let columns = table::columns("", "");
    columns.get(1).map(|column| column.description.clone()).unwrap_or_default()
}

fn cell(kind: &str, value: &Value) -> Cell {
    #[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "upstream converts so")]
    let shown = match (kind, value) {
        ("integer", Value::Int(_)) | ("number", Value::Float(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("integer", Value::Float(number)) => Value::Int(*number as i64),
        ("number", Value::Int(number)) => Value::Float(*number as f64),
        ("string", Value::String(_)) => value.clone(),
        ("string", Value::Map(_) | Value::List(_) | Value::Raw(_)) => json::to_string(value).into(),
        ("string", Value::Null) => "<no value>".into(),
        ("string", value) => go(value).into(),
        ("date", Value::String(text)) => {
            return match Instant::parse(text, Precision::Seconds) {
                Ok(instant) => Cell::Age(Some(instant)),
                Err(_) => Cell::Value("<invalid>".into()),
            };
        }
        _ => Value::Null,
    };
    Cell::Value(shown)
}
