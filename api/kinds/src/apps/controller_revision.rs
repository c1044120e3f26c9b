//! ControllerRevision: a state that a stateful or daemon set had, to go back to.
//!
//! Source: k8s.io/kubernetes `pkg/registry/apps/controllerrevision/strategy.go`, `pkg/apis/apps/validation/validation.go`
//! (`ValidateControllerRevisionCreate`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::gvk::GroupVersion;
use fairlead_api::json;
use fairlead_api::object::{Object, Value};

use crate::check::Cursor;
use crate::strategy::{Cell, Context, Errors, Part, Strategy};

#[derive(Debug)]
pub(crate) struct ControllerRevision;

impl Strategy for ControllerRevision {
    fn prepare_update(&self, _: &Context<'_>, _: &mut Object, _: &Object) {}

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (data, mut errors) = (Cursor::field(object, "data"), Errors::new());
        Cursor::field(object, "revision").not_negative(&mut errors);
        match data.value() {
            Value::Raw(json) if json.trim_start().starts_with('{') => {}
            Value::Raw(json) if json.trim() != "null" => data.required(&mut errors, "data must be a valid JSON object"),
            _ => data.required(&mut errors, "data is mandatory"),
        }
        errors
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        Cursor::field(object, "revision").not_negative(&mut errors);
        let (data, before) = (Cursor::field(object, "data"), Cursor::field(old, "data"));
        if free(&data) != free(&before) {
            data.invalid_whole(&mut errors, "field is immutable");
        }
        errors
    }

    fn reset_fields(&self, _: Part) -> &'static [&'static [&'static str]] {
        &[]
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![
            object.name().into(),
            controller(object).into(),
            Cursor::field(object, "revision").int().into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// What the JSON says, however a client has spaced it.
fn free(data: &Cursor<'_>) -> Option<Value> {
    match data.value() {
        Value::Raw(json) => json::decode_value(json.as_bytes()).ok(),
        _ => None,
    }
}

/// Whose state it is: `statefulset.apps/web`.
fn controller(object: &Object) -> String {
    let is_controller = |owner: &&Value| owner.at(&["controller"]).and_then(Value::as_bool) == Some(true);
    let Some(owner) = object.owner_references().iter().find(is_controller) else { return "<none>".to_owned() };
    let text = |name: &str| owner.at(&[name]).and_then(Value::as_str).unwrap_or_default();
    let group = GroupVersion::parse(text("apiVersion")).map(|version| version.group).unwrap_or_default();
    let (kind, dot) = (text("kind"), if group.is_empty() { "" } else { "." });
    format!("{}/{}", format!("{kind}{dot}{group}").to_lowercase(), text("name"))
}

#[cfg(test)]
mod tests {
    use fairlead_api::body::{self, Form};
    use fairlead_api::json::Unknown;
    use fairlead_api::user::User;

    use super::*;
    use crate::check::testing::NOW;

    #[test]
    fn what_a_client_spaces_otherwise_has_not_changed() {
        let revision = |data: &str| {
            let text = format!(
                r#"{{"apiVersion":"apps/v1","kind":"ControllerRevision","metadata":{{"name":"a"}},"data":{data}}}"#
            );
            body::decode(text.as_bytes(), Form::Json, None, Unknown::Report).unwrap().object
        };
        let context = Context { part: Part::Main, now: NOW, user: &User::default() };
        let judge =
            |data: &str| ControllerRevision.validate_update(&context, &revision(data), &revision(r#"{"a":[1,2]}"#));
        assert!(judge(r#"{ "a": [1, 2] }"#).is_empty() && !judge(r#"{"a":[2,1]}"#).is_empty());
    }
}
