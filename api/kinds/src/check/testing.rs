//! Tables of bad objects: a good one in YAML, and for each row what is changed in it and what must be said of it.
//!
//! A change is lines of `path = value` (YAML; `a.b[0].c`, quoted keys as `labels["x/y"]`) or `path -` to take a field away.
//! The complaints are one a line, in the order in which they come; what a line is indented by does not count. Upstream's
//! longest texts have short names in brackets there, see [`spelled`].

use std::sync::LazyLock;

use fairlead_api::body::{self, Form};
use fairlead_api::field;
use fairlead_api::gvk::GroupResource;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::schema::resources::{self, Resource};
use fairlead_api::table;
use fairlead_api::time::Instant;
use fairlead_api::user::User;
use fairlead_api::yaml;

use super::coverage::{Proof, complaints, tell};
use super::{metadata, names};
use crate::strategy::{Cell, Context, Errors, Finalizers, Part, Strategy};

// Rows of tables for kinds that ask little else of their metadata.

/// An empty finalizer.
pub(crate) const EMPTY_FINALIZER: (&str, &str) = (
    "metadata.finalizers = [\"\"]",
    "metadata.finalizers: Invalid value: \"\": name part must be non-empty
         metadata.finalizers: Invalid value: \"\": <name part>
         metadata.finalizers[0]: Invalid value: \"\": name is neither a standard finalizer name nor is \
         it fully qualified",
);

/// A label whose value is too long.
pub(crate) const LONG_LABEL: (&str, &str) = (
    "metadata.labels = {a: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}",
    "metadata.labels: Invalid value: \
         \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": must be no more than 63 \
         bytes",
);

/// A label whose key is too long.
pub(crate) const LONG_LABEL_KEY: (&str, &str) = (
    "metadata.labels = {aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa: b}",
    "metadata.labels: Invalid value: \
         \"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa\": name part must be no \
         more than 63 bytes",
);

/// The time at which tests take place.
pub(crate) const NOW: Instant = Instant { seconds: 1_700_000_000, nanos: 0 };

fn free(text: &str) -> Value {
    let converted = yaml::to_json(text.as_bytes()).unwrap_or_else(|error| panic!("{error}: {text}"));
    json::decode_value(&converted.json).expect("converted YAML is JSON")
}

/// The steps of `a.b[0]["c/d"]`.
fn steps(path: &str) -> Vec<String> {
    let (mut steps, mut step, mut quoted) = (Vec::new(), String::new(), false);
    for letter in path.chars() {
        match letter {
            '"' => quoted = !quoted,
            '.' | '[' | ']' if !quoted => {
                if !step.is_empty() {
                    steps.push(std::mem::take(&mut step));
                }
            }
            letter => step.push(letter),
        }
    }
    if !step.is_empty() {
        steps.push(step);
    }
    steps
}

fn change(root: &mut Value, path: &str, new: Option<Value>) {
    let steps = steps(path);
    let (last, way) = steps.split_last().expect("a path has steps");
    let mut at = root;
    for step in way {
        at = match at {
            Value::List(elements) => {
                let index: usize = step.parse().unwrap_or_else(|_| panic!("{path}: {step} is no index"));
                while elements.len() <= index {
                    elements.push(Value::Null);
                }
                &mut elements[index]
            }
            other => {
                if !matches!(other, Value::Map(_)) {
                    *other = Value::Map(Map::new());
                }
                other.as_map_mut().expect("it was just made a map").entry(step.clone())
            }
        };
    }
    match (at, new) {
        (Value::List(elements), new) => {
            let index: usize = last.parse().unwrap_or_else(|_| panic!("{path}: {last} is no index"));
            match new {
                Some(new) if index == elements.len() => elements.push(new),
                Some(new) => elements[index] = new,
                None => {
                    elements.remove(index);
                }
            }
        }
        (Value::Map(map), Some(new)) => {
            map.insert(last.clone(), new);
        }
        (Value::Map(map), None) => {
            map.remove(last);
        }
        (other, Some(new)) => *other = Value::Map([(last.clone(), new)].into_iter().collect()),
        (_, None) => {}
    }
}

/// The object of this YAML with these changes, decoded strictly, as it is stored.
#[track_caller]
fn decoded(base: &str, changes: &str) -> Object {
    let mut root = free(base);
    for line in changes.lines().map(str::trim).filter(|line| !line.is_empty()) {
        match line.split_once(" = ") {
            Some((path, value)) => change(&mut root, path.trim(), Some(free(value))),
            None => change(&mut root, line.strip_suffix('-').expect("`path = value` or `path -`").trim(), None),
        }
    }
    let encoded = json::to_vec(&root);
    let body =
        body::decode(&encoded, Form::Json, None, Unknown::Report).unwrap_or_else(|error| panic!("{error}: {changes}"));
    assert!(body.problems.is_empty(), "{:?} in {changes}", body.problems);
    stored(body.object)
}

/// The same, with defaults.
#[track_caller]
pub(crate) fn object(strategy: &dyn Strategy, base: &str, changes: &str) -> Object {
    let mut object = decoded(base, changes);
    strategy.default(&mut object);
    object
}

/// The object in the version in which its kind is stored.
fn stored(object: Object) -> Object {
    static VERSIONS: LazyLock<Vec<Resource>> = LazyLock::new(resources::builtin);
    let is_of = |each: &&Resource| each.kind.group == object.kind.group && each.kind.kind == object.kind.kind;
    match VERSIONS.iter().find(is_of).and_then(|resource| resource.storage.as_ref()) {
        Some(storage) => crate::convert(object, &storage.version),
        None => object,
    }
}

fn is_namespaced(resource: &GroupResource) -> bool {
    let all = resources::builtin();
    all.iter().find(|each| each.group_resource() == *resource).expect("a built-in resource").namespaced
}

fn said(errors: &Errors) -> String {
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

/// With the texts that names in brackets stand for. The texts themselves are tested where they are said.
fn spelled(expected: &str) -> String {
    let texts = [
        ("<subdomain>", names::dns_subdomain("-", false)),
        ("<label>", names::dns_label("-", false)),
        ("<1035 label>", names::dns_1035_label("-", false)),
        ("<name part>", names::qualified("-")),
        ("<label key>", names::qualified("a/b/c")),
        ("<label value>", names::label_value("-")),
        ("<config key>", names::config_key("/")),
    ];
    texts.iter().fold(expected.to_owned(), |text, (name, said)| text.replace(name, &said.concat()))
}

fn compare(failures: &mut Vec<String>, changes: &str, found: &str, expected: &str) {
    let expected = &spelled(expected);
    let lines = |text: &str| text.lines().map(|line| line.trim().to_owned()).collect::<Vec<_>>();
    if lines(found) != lines(expected.trim()) {
        failures.push(format!("--- {}\nexpected: {expected}\nfound:    {found}", changes.trim()));
    }
}

/// What every kind refuses in metadata; `known` where finalizers have to be known ones.
fn of_every_kind(is_known: bool) -> Vec<(String, String)> {
    let owner = "{apiVersion: v1, kind: Pod, name: a, uid: u, controller: true}";
    let shown = r#"{"apiVersion":"v1","kind":"Pod","name":"a","uid":"u","controller":true}"#;
    let rows = [
        ("labels[\"a/b/c\"] = d", "labels: Invalid value: \"a/b/c\": <label key>"),
        ("labels[\"a b\"] = d", "labels: Invalid value: \"a b\": <name part>"),
        ("labels.more = '-'", "labels: Invalid value: \"-\": <label value>"),
        ("annotations[\"-\"] = a", "annotations: Invalid value: \"-\": <name part>"),
        ("annotations.more = LONG", "annotations: Too long: may not be more than 262144 bytes"),
        ("finalizers = [a/b/c]", "finalizers: Invalid value: \"a/b/c\": <label key>"),
        (
            "finalizers = [orphan, foregroundDeletion]",
            "finalizers: Invalid value: [\"orphan\",\"foregroundDeletion\"]: finalizer orphan and foregroundDeletion cannot be both set",
        ),
        (
            "ownerReferences = [{}]",
            "ownerReferences.apiVersion: Invalid value: \"\": version must not be empty
             metadata.ownerReferences.kind: Invalid value: \"\": must not be empty
             metadata.ownerReferences.name: Invalid value: \"\": must not be empty
             metadata.ownerReferences.uid: Invalid value: \"\": must not be empty",
        ),
        (
            "ownerReferences = [OWNER, OWNER]",
            "ownerReferences: Invalid value: [SHOWN,SHOWN]: Only one reference can have Controller set to true. Found \"true\" in \
             references for Pod/a and Pod/a",
        ),
        (
            "ownerReferences = [{apiVersion: v1, kind: Event, name: a, uid: u}]",
            "ownerReferences: Invalid value: {\"apiVersion\":\"v1\",\"kind\":\"Event\",\"name\":\"a\",\"uid\":\"u\"}: /v1, Kind=Event is \
             disallowed from being an owner",
        ),
        (
            "managedFields = [{operation: Patch}]",
            "managedFields[0].operation: Invalid value: \"Patch\": must be `Apply` or `Update`",
        ),
        (
            "managedFields = [{operation: Apply, fieldsType: FieldsV2}]",
            "managedFields[0].fieldsType: Invalid value: \"FieldsV2\": must be `FieldsV1`",
        ),
        (
            "managedFields = [{operation: Apply, manager: NAME}]",
            "managedFields[0].manager: Too long: may not be more than 128 bytes",
        ),
        ("finalizers = [mine]", if is_known { UNKNOWN } else { "" }),
    ];
    let long = [("LONG", "a".repeat(1 << 18)), ("NAME", "a".repeat(129))];
    let filled = |text: &str| {
        let text = text.replace("OWNER", owner).replace("SHOWN", shown);
        let text = long.iter().fold(text, |text, (name, value)| text.replace(name, value));
        if text.is_empty() { text } else { format!("metadata.{text}") }
    };
    rows.into_iter().map(|(change, said)| (filled(change), filled(said))).collect()
}

const UNKNOWN: &str =
    "finalizers[0]: Invalid value: \"mine\": name is neither a standard finalizer name nor is it fully qualified";

/// Each changed object must be refused at creation with just these words, and the unchanged one be good. What every kind
/// refuses in metadata is among the rows, unsaid.
#[track_caller]
pub(crate) fn each_is_refused(group: &'static str, resource: &'static str, base: &str, rows: &[(&str, &str)]) {
    tell(Proof::Refused, group, resource, complaints(rows));
    let resource = GroupResource { group: group.into(), resource: resource.into() };
    let (strategy, namespaced, user) = (crate::strategy(&resource), is_namespaced(&resource), User::default());
    let context = Context { part: Part::Main, now: NOW, user: &user };
    let mut failures = Vec::new();
    let is_known = strategy.finalizers() != Finalizers::Any;
    let of_every_kind = of_every_kind(is_known);
    let of_every_kind = of_every_kind.iter().map(|(changes, expected)| (changes.as_str(), expected.as_str()));
    for (changes, expected) in [("", "")].into_iter().chain(of_every_kind).chain(rows.iter().copied()) {
        let mut object = object(strategy, base, changes);
        strategy.prepare_create(&context, &mut object);
        let mut errors = metadata::created(&object, namespaced, &|name, prefix| strategy.name_problems(name, prefix));
        if is_known {
            metadata::known_finalizers(&object, &mut errors);
        }
        errors.extend(strategy.validate(&context, &object));
        compare(&mut failures, changes, &said(&errors), expected);
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Each change of a good object by a write to this part must be refused with just these words.
#[track_caller]
pub(crate) fn each_change_is_refused(
    group: &'static str,
    resource: &'static str,
    part: Part,
    base: &str,
    rows: &[(&str, &str)],
) {
    tell(Proof::Unchanged, group, resource, complaints(rows));
    let resource = GroupResource { group: group.into(), resource: resource.into() };
    let (strategy, user) = (crate::strategy(&resource), User::default());
    let context = Context { part, now: NOW, user: &user };
    let mut old = object(strategy, base, "");
    old.set_resource_version("1");
    let mut failures = Vec::new();
    let knows = strategy.finalizers().are_judged_in(part);
    let of_every_kind = [
        ("", String::new()),
        ("metadata.finalizers = [a/b/c]", "metadata.finalizers: Invalid value: \"a/b/c\": <label key>".to_owned()),
        ("metadata.finalizers = [mine]", if knows { format!("metadata.{UNKNOWN}") } else { String::new() }),
    ];
    // Not every kind lets other parts change metadata.
    let of_every_kind = of_every_kind.iter().take(if part == Part::Main { 3 } else { 1 });
    let of_every_kind = of_every_kind.map(|(changes, expected)| (*changes, expected.as_str()));
    for (changes, expected) in of_every_kind.chain(rows.iter().copied()) {
        let mut object = object(strategy, base, changes);
        object.set_resource_version("1");
        strategy.prepare_update(&context, &mut object, &old);
        let mut errors = metadata::updated(&object, &old);
        if knows {
            metadata::known_finalizers(&object, &mut errors);
        }
        errors.extend(strategy.validate_update(&context, &object, &old));
        compare(&mut failures, changes, &said(&errors), expected);
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

fn resource_of(group: &'static str, resource: &'static str) -> &'static dyn Strategy {
    crate::strategy(&GroupResource { group: group.into(), resource: resource.into() })
}

fn same(failures: &mut Vec<String>, changes: &str, found: &Object, expected: &Object) {
    let text = |object: &Object| {
        let yaml = body::encode(object, Form::Yaml).expect("a built-in kind has YAML");
        String::from_utf8(yaml).expect("YAML is UTF-8")
    };
    if found != expected {
        failures.push(format!("--- {}\nexpected:\n{}found:\n{}", changes.trim(), text(expected), text(found)));
    }
}

/// Each changed object must get just these further changes by defaults, and no more the second time.
#[track_caller]
pub(crate) fn each_is_defaulted(group: &'static str, resource: &'static str, base: &str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let (strategy, mut failures) = (resource_of(group, resource), Vec::new());
    for (changes, defaults) in rows {
        let mut object = object(strategy, base, changes);
        same(&mut failures, changes, &object, &decoded(base, &format!("{changes}\n{defaults}")));
        let once = object.clone();
        strategy.default(&mut object);
        same(&mut failures, "the second time", &object, &once);
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Each changed object must get just these further changes from what prepares creations.
#[track_caller]
pub(crate) fn each_is_created_as(group: &'static str, resource: &'static str, base: &str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let (strategy, user, mut failures) = (resource_of(group, resource), User::default(), Vec::new());
    let context = Context { part: Part::Main, now: NOW, user: &user };
    for (changes, more) in rows {
        let mut found = object(strategy, base, changes);
        strategy.prepare_create(&context, &mut found);
        same(&mut failures, changes, &found, &object(strategy, base, &format!("{changes}\n{more}")));
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Each change of the object by a write to this part must get just these further changes from what prepares updates.
#[track_caller]
pub(crate) fn each_is_updated_to(
    group: &'static str,
    resource: &'static str,
    part: Part,
    base: &str,
    rows: &[(&str, &str)],
) {
    tell(Proof::Made, group, resource, rows.len());
    let (strategy, user, mut failures) = (resource_of(group, resource), User::default(), Vec::new());
    let (context, old) = (Context { part, now: NOW, user: &user }, object(strategy, base, ""));
    for (changes, more) in rows {
        let mut found = object(strategy, base, changes);
        strategy.prepare_update(&context, &mut found, &old);
        same(&mut failures, changes, &found, &object(strategy, base, &format!("{changes}\n{more}")));
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Each changed object must be warned of with just these words, one warning a line.
#[track_caller]
pub(crate) fn each_is_warned_of(group: &'static str, resource: &'static str, base: &str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let (strategy, mut failures) = (resource_of(group, resource), Vec::new());
    for (changes, expected) in rows {
        let warnings = strategy.warnings(&object(strategy, base, changes), None);
        compare(&mut failures, changes, &warnings.join("\n"), expected);
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

/// Each changed object must have just these cells at [`NOW`], with ` | ` between them, and as many as its table has columns.
#[track_caller]
pub(crate) fn each_prints(group: &'static str, resource: &'static str, base: &str, rows: &[(&str, &str)]) {
    tell(Proof::Made, group, resource, rows.len());
    let (strategy, mut failures) = (resource_of(group, resource), Vec::new());
    for (changes, expected) in rows {
        let object = object(strategy, base, changes);
        let text = |cell: Cell| match cell {
            Cell::Value(Value::String(text)) => text,
            Cell::Value(value) => field::shown(&value),
            Cell::Age(then) => table::age(then, NOW),
            Cell::Since(before, then, after) => format!("{before}{}{after}", table::age(Some(then), NOW)),
        };
        let cells: Vec<String> = strategy.cells(&object).into_iter().map(text).collect();
        let columns = table::columns(&object.kind.group, &object.kind.kind);
        assert_eq!(cells.len(), columns.len(), "{cells:?}");
        compare(&mut failures, changes, &cells.join(" | "), expected);
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}
