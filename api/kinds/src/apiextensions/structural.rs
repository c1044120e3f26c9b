//! Structural schemas: the type of every field is known without looking at what stands in `allOf`, `anyOf`, `oneOf` and `not`,
//! which may only narrow it.
//!
//! The rules are those of "Specifying a structural schema" in the Kubernetes documentation.

use fairlead_api::object::{Map, Value};

use super::walk;
use crate::check::{Cursor, pattern};
use crate::rule_table::Problem::{Forbidden, Invalid, Required};
use crate::rule_table::report;
use crate::strategy::Errors;

const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

const UNSUPPORTED: [&str; 7] =
    ["id", "$schema", "$ref", "patternProperties", "dependencies", "additionalItems", "definitions"];

/// What must not stand where types are only narrowed.
const NOT_NESTED: [(&str, &str); 13] = [
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    (PRESERVE, "must be false to be structural"),
    (EMBEDDED, "must be false to be structural"),
    (INT_OR_STRING, "must be false to be structural"),
    ("x-kubernetes-list-map-keys", "must be empty to be structural"),
    ("x-kubernetes-list-type", "must be undefined to be structural"),
    ("x-kubernetes-map-type", "must be undefined to be structural"),
    ("x-kubernetes-validations", "must be empty to be structural"),
];

/// Where a schema is, which decides the rules for it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root,
    Item,
    Field,
    /// The first element of `allOf` in one of the above. It can hold the `anyOf` that spells out int-or-string.
    LeadingConstraint,
    /// Anywhere else in or below `allOf`, `anyOf`, `oneOf` or `not`.
    Constraint,
}

/// Why this can be no structural schema at all.
pub(super) fn refusal(schema: &Value) -> Option<String> {
    let mut refusal = None;
    walk::any(schema, &mut |each| {
        refusal = each.as_map().and_then(refusal_of_one);
        refusal.is_some()
    });
    refusal
}

fn refusal_of_one(schema: &Map) -> Option<String> {
    let says_something = |name: &&&str| match schema.get(name) {
        None => false,
        Some(Value::Map(map)) => !map.is_empty() || **name == "additionalItems",
        Some(value) => value.as_str() != Some(""),
    };
    if let Some(name) = UNSUPPORTED.iter().find(says_something) {
        let called = if *name == "$schema" { "schema" } else { name };
        return Some(format!("OpenAPIV3Schema '{called}' is not supported"));
    }
    if schema.get("items").and_then(Value::as_list).is_some_and(|schemas| !schemas.is_empty()) {
        return Some("OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned());
    }
    let preserves = schema.get(PRESERVE) != Some(&Value::Bool(false));
    (!preserves).then(|| format!("internal error: '{PRESERVE}' must be true or undefined"))
}

/// Reports what is not structural, sorted by message.
pub(super) fn judge(schema: &Cursor<'_>, errors: &mut Errors) {
    let mut own = Errors::new();
    visit(schema, Position::Root, Some(schema), &mut own);
    errors.extend(own.sorted());
}

/// Checks a schema and all below it. `declared` is set for the root and its constraints: the schema that they must stay within.
fn visit(schema: &Cursor<'_>, position: Position, declared: Option<&Cursor<'_>>, errors: &mut Errors) {
    use Position::{Constraint, Field, Item, LeadingConstraint};
    let is_constraint = matches!(position, LeadingConstraint | Constraint);
    if is_constraint {
        constraint_rules(schema, errors)
    } else {
        declaration_rules(schema, position, errors)
    }
    let regular = schema.get("pattern");
    regular.invalid_each(errors, pattern::problem(regular.text()));
    if let Some(missing) = declared.filter(|declared| is_constraint && declared.is_absent()) {
        missing.required(errors, format!("because it is defined in {}", schema.path()));
    }
    let declared = declared.filter(|declared| declared.is_present());

    let [not, items, properties, others] =
        ["not", "items", "properties", "additionalProperties"].map(|name| schema.get(name));
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let list = schema.get(keyword);
        let is_exempt = keyword == "anyOf" && position != Constraint && spells_int_or_string(&list);
        for (at, each) in list.items().enumerate().filter(|_| !is_exempt) {
            let leads = (keyword, at) == ("allOf", 0) && !is_constraint;
            visit(&each, if leads { LeadingConstraint } else { Constraint }, declared, errors);
        }
    }
    if not.is_present() {
        visit(&not, Constraint, declared, errors);
    }

    let (item, field, declared) = if is_constraint { (Constraint, Constraint, declared) } else { (Item, Field, None) };
    if items.is_present() {
        visit(&items, item, declared.map(|declared| declared.get("items")).as_ref(), errors);
    }
    let declared_properties = declared.map(|declared| declared.get("properties"));
    for (name, property) in properties.entries() {
        visit(&property, field, declared_properties.as_ref().map(|all| all.key(name)).as_ref(), errors);
    }
    if !is_constraint && others.map().is_some() {
        visit(&others, Field, None, errors);
    }
}

/// Whether a list is exactly `[{type: integer}, {type: string}]`.
fn spells_int_or_string(list: &Cursor<'_>) -> bool {
    list.items().all(|each| each.len() == 1) && list.items_by("type").map(|(kind, _)| kind).eq(["integer", "string"])
}

fn constraint_rules(schema: &Cursor<'_>, errors: &mut Errors) {
    for (name, message) in NOT_NESTED {
        let field = schema.get(name);
        let is_unset =
            matches!(field.value(), Value::Null | Value::Bool(false)) || field.value().as_list() == Some(&[]);
        report(errors, &[(!is_unset, &field, Forbidden(message))]);
    }
    let properties = schema.get("properties");
    let metadata = properties.key("metadata");
    report(errors, &[(properties.has("metadata"), &metadata, Forbidden("must not be specified in a nested context"))]);
}

fn declaration_rules(schema: &Cursor<'_>, position: Position, errors: &mut Errors) {
    const EMBEDDED_TYPE: &str = "must be object if x-kubernetes-embedded-resource is true";
    const EMBEDDED_MAP: &str = "must not be used if x-kubernetes-embedded-resource is set";
    const EMBEDDED_EMPTY: &str =
        "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
    const SCALAR: &str = "must be false if x-kubernetes-int-or-string is true";
    let [kind, items, properties, others] =
        ["type", "items", "properties", "additionalProperties"].map(|name| schema.get(name));
    let [embedded, preserve] = [EMBEDDED, PRESERVE].map(|name| schema.get(name));
    let (is_root, is_scalar) = (position == Position::Root, schema.get(INT_OR_STRING).truth());
    let (is_untyped, is_no_object) = (kind.text().is_empty(), !matches!(kind.text(), "" | "object"));
    let untyped = match position {
        Position::Root => "must not be empty at the root",
        Position::Item => "must not be empty for specified array items",
        _ => "must not be empty for specified object fields",
    };
    let rules = [
        (is_untyped && !(embedded.truth() || preserve.truth() || is_scalar), &kind, Required(untyped)),
        (kind.text() == "array" && items.is_absent(), &items, Required("must be specified")),
        (is_root && is_no_object, &kind, Invalid("must be object at the root")),
        (is_root && others.is_present(), &others, Forbidden("must not be used at the root")),
        (is_scalar && embedded.truth(), &embedded, Invalid(SCALAR)),
        (is_scalar && preserve.truth(), &preserve, Invalid(SCALAR)),
        (embedded.truth() && is_untyped, &kind, Required(EMBEDDED_TYPE)),
        (embedded.truth() && is_no_object, &kind, Invalid(EMBEDDED_TYPE)),
        (embedded.truth() && others.is_present(), &others, Forbidden(EMBEDDED_MAP)),
        (embedded.truth() && !preserve.truth() && properties.is_empty(), &properties, Required(EMBEDDED_EMPTY)),
    ];
    report(errors, &rules);
    if is_root || embedded.truth() {
        resource_rules(&properties, is_root, errors);
    }
}

/// The fields that every resource has keep their types. At the root, only the names in `metadata` can be restricted.
fn resource_rules(properties: &Cursor<'_>, is_root: bool, errors: &mut Errors) {
    for (name, expected) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        let property = properties.key(name);
        if property.is_present() && property.get("type").text() != expected {
            property.get("type").invalid(errors, format!("must be {expected}"));
        }
    }
    let metadata = properties.key("metadata");
    let goes_beyond = |of: &Cursor<'_>, allowed: &[&str]| of.entries().any(|(name, _)| !allowed.contains(&name));
    let restricts_more = goes_beyond(&metadata, &["type", "default", "properties"])
        || goes_beyond(&metadata.get("properties"), &["name", "generateName"]);
    if is_root && restricts_more {
        let message =
            "must not specify anything other than name and generateName, but metadata is implicitly specified";
        metadata.forbidden(errors, message);
    }
}
