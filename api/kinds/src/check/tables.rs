//! Tables of what becomes of good objects: defaults, prepared writes, warnings, conversions and rows, all in YAML.

use std::fmt::Write as _;

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupResource, GroupVersion};
use fairlead_api::json::Unknown;
use fairlead_api::object::{Object, Value};
use fairlead_api::table;
use fairlead_api::user::User;

use super::coverage::{Proof, tell};
use super::testing::{self, NOW};
use crate::strategy::{Cell, Context, Part, Strategy};

fn strategy(group: &'static str, resource: &'static str) -> &'static dyn Strategy {
    crate::strategy(&GroupResource::of(group, resource))
}

/// As it was written, without defaults.
#[track_caller]
pub(crate) fn decoded(yaml: &str) -> Object {
    let body = body::decode(yaml.as_bytes(), Form::Yaml, None, Unknown::Report);
    let body = body.unwrap_or_else(|error| panic!("{error}: {yaml}"));
    assert!(body.problems.is_empty(), "{:?} in {yaml}", body.problems);
    body.object
}

pub(crate) fn yaml(object: &Object) -> String {
    let encoded = body::encode(object, Form::Yaml).expect("everything has YAML");
    String::from_utf8(encoded).expect("YAML is UTF-8")
}

/// Each object with its defaults must be the other one, and stay so.
#[track_caller]
pub(crate) fn each_becomes(group: &'static str, resource: &'static str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let strategy = strategy(group, resource);
    for (given, expected) in rows {
        let mut object = decoded(given);
        strategy.default(&mut object);
        assert_eq!(yaml(&object), yaml(&decoded(expected)), "{given}");
        assert_eq!(object, decoded(expected), "not in canonical form: {given}");
        strategy.default(&mut object);
        assert_eq!(object, decoded(expected), "the second time: {given}");
    }
}

/// What is stored of a new object that this user sends.
#[track_caller]
pub(crate) fn created(group: &'static str, resource: &'static str, user: &User, given: &str) -> Object {
    let (strategy, mut object) = (strategy(group, resource), decoded(given));
    strategy.default(&mut object);
    strategy.prepare_create(&Context { part: Part::Main, now: NOW, user }, &mut object);
    object
}

/// What is stored after a write to this part.
#[track_caller]
pub(crate) fn updated(group: &'static str, resource: &'static str, part: Part, old: &str, new: &str) -> Object {
    let (strategy, user) = (strategy(group, resource), User::default());
    let (mut old, mut object) = (decoded(old), decoded(new));
    strategy.default(&mut old);
    strategy.default(&mut object);
    strategy.prepare_update(&Context { part, now: NOW, user: &user }, &mut object, &old);
    object
}

/// Each object in that version must be the other one.
#[track_caller]
pub(crate) fn each_converts(to: &GroupVersion, rows: &[(&str, &str)]) {
    for (given, expected) in rows {
        let (found, expected) = (crate::convert(decoded(given), to), decoded(expected));
        assert_eq!(yaml(&found), yaml(&expected), "{given}");
        assert_eq!(found, expected, "not in canonical form: {given}");
    }
}

/// Each object's row, cells between bars and ages in brackets.
#[track_caller]
pub(crate) fn each_is_shown(group: &'static str, resource: &'static str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let strategy = strategy(group, resource);
    for (given, expected) in rows {
        let object = testing::object(strategy, given, "metadata.creationTimestamp = '2020-01-01T00:00:00Z'");
        let cells = strategy.cells(&object);
        let columns = table::columns(group, &object.kind.kind);
        let has_one_more = usize::from(object.kind.kind == "IPAddress");
        assert_eq!(cells.len(), columns.len() + has_one_more, "columns of {}", object.kind);
        let mut found = String::new();
        for (at, cell) in cells.iter().enumerate() {
            found.push_str(if at > 0 { " | " } else { "" });
            match cell {
                Cell::Value(Value::String(text)) => found.push_str(text),
                Cell::Value(value) => found.push_str(&fairlead_api::field::shown(value)),
                Cell::Age(Some(_)) => found.push_str("<age>"),
                Cell::Age(None) => found.push_str("<unknown>"),
                Cell::Since(before, _, after) => write!(found, "{before}<age>{after}").expect("text takes all"),
            }
        }
        assert_eq!(found, *expected, "{given}");
    }
}
