//! etcdutl's output formats, for a result of one row.

use std::io::{self, Write};

use serde_json::Value;

/// The value of `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Form {
    Simple,
    Fields,
    Json,
    Table,
}

/// One value, and its name in each format.
pub(crate) struct Column {
    title: &'static str,
    field: &'static str,
    json: &'static str,
    value: Value,
    /// The value in the formats `simple` and `table`.
    shown: String,
}

impl Column {
    pub(crate) fn new(title: &'static str, field: &'static str, json: &'static str, value: impl Into<Value>) -> Column {
        let value = value.into();
        Column { title, field, json, shown: plain(&value), value }
    }

    pub(super) fn shown_as(self, shown: String) -> Column {
        Column { shown, ..self }
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

pub(crate) fn print(columns: &[Column], form: Form, out: &mut impl Write) -> io::Result<()> {
    let shown: Vec<&str> = columns.iter().map(|column| &*column.shown).collect();
    match form {
        Form::Simple => writeln!(out, "{}", shown.join(", ")),
        Form::Fields => columns.iter().try_for_each(|it| writeln!(out, "\"{}\" : {}", it.field, plain(&it.value))),
        Form::Json => {
            let members: Vec<String> = columns.iter().map(|it| format!("\"{}\":{}", it.json, it.value)).collect();
            writeln!(out, "{{{}}}", members.join(","))
        }
        Form::Table => {
            super::status::table(&columns.iter().map(|it| it.title).collect::<Vec<_>>(), &shown, |_| true, out)
        }
    }
}
