//! What a version of a definition has besides its schema, or all versions have: subresources, columns, selectable fields.
//!
//! Source: apiextensions-apiserver `pkg/apis/apiextensions/validation/validation.go`.

use fairlead_api::field::Error;
use fairlead_api::object::Value;

use super::field_path;
use crate::check::Cursor;
use crate::strategy::Errors;

const SELECTABLE_MAX: usize = 8;
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];

/// Subresources and columns, of a version or of all.
pub(super) fn judge(of: &Cursor<'_>, errors: &mut Errors) {
    let subresources = of.get("subresources");
    let scale = subresources.get("scale");
    if scale.is_present() {
        for (name, parts, is_required) in [
            ("specReplicasPath", &["spec"][..], true),
            ("statusReplicasPath", &["status"], true),
            ("labelSelectorPath", &["spec", "status"], false),
        ] {
            replicas_path(&scale.get(name), parts, is_required, errors);
        }
    }
    for column in of.get("additionalPrinterColumns").items() {
        let [name, kind, format, path] = ["name", "type", "format", "JSONPath"].map(|name| column.get(name));
        if name.text().is_empty() {
            name.required(errors, "");
        }
        let said = format!("must be one of {}", COLUMN_TYPES.join(","));
        match kind.text() {
            "" => kind.required(errors, said),
            text if !COLUMN_TYPES.contains(&text) => kind.invalid(errors, said),
            _ => {}
        }
        if !format.text().is_empty() && !COLUMN_FORMATS.contains(&format.text()) {
            format.invalid(errors, format!("must be one of {}", COLUMN_FORMATS.join(",")));
        }
        match path.text() {
            "" => path.required(errors, ""),
            text if !text.starts_with('.') => path.invalid(errors, "must be a simple json path starting with ."),
            _ => {}
        }
    }
}

fn replicas_path(path: &Cursor<'_>, parts: &[&str], is_required: bool, errors: &mut Errors) {
    let is_under = |part: &&str| path.text().starts_with(&format!(".{part}."));
    match path.text() {
        "" if is_required => path.required(errors, ""),
        "" => {}
        text if !text.starts_with('.') => path.invalid(errors, "must be a simple json path starting with ."),
        _ if parts.iter().any(is_under) => {}
        _ => {
            let either = if parts.len() > 1 { "either " } else { "" };
            path.invalid(errors, format!("should be a json path under {either}.{}", parts.join(" or .")));
        }
    }
}

/// Fields by which clients select.
pub(super) fn selectable(of: &Cursor<'_>, validation: &str, without_schema: &str, errors: &mut Errors) {
    let (fields, validation) = (of.get("selectableFields"), of.get(validation));
    let schema = validation.get("openAPIV3Schema");
    if fields.is_empty() {
        return;
    }
    if schema.is_absent() {
        errors.push(Error::invalid(fields.path(), "", without_schema));
        return;
    }
    let mut seen: Vec<Vec<String>> = Vec::new();
    for field in fields.items() {
        let path = field.get("jsonPath");
        let found = match field_path::find(path.text(), schema.value(), false) {
            _ if path.text().is_empty() => {
                path.required(errors, "");
                continue;
            }
            Err(problem) => {
                path.invalid(errors, format!("is an invalid path: {problem}"));
                continue;
            }
            Ok(found) => found,
        };
        if found.names.first().is_some_and(|name| name == "metadata") {
            path.invalid(errors, "must not point to fields in metadata");
        }
        if !matches!(found.schema.at(&["type"]).and_then(Value::as_str), Some("string" | "boolean" | "integer")) {
            let said = "must point to a field of type string, boolean or integer. Enum string fields and strings with formats \
                are allowed.";
            path.invalid(errors, said);
        }
        match seen.contains(&found.names) {
            true => path.duplicate(errors),
            false => seen.push(found.names),
        }
    }
    if seen.len() > SELECTABLE_MAX {
        errors.push(Error::too_many(fields.path(), seen.len(), SELECTABLE_MAX));
    }
}
