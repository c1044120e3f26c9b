//! Whether values are as their schema wants them, and what upstream says if not.
//!
//! Promises: what was wrong before and has not changed is let pass on an update, as deep as that can be told.
//! Source: kube-openapi `pkg/validation/{validate,errors}`, apiextensions-apiserver `pkg/apiserver/validation`.

mod values;

use fairlead_api::field::{Error, Kind, Path};
use fairlead_api::object::{Map, Value};
use fairlead_api::text::quote;

use crate::correlate::Pair;
use crate::schema::{Bounds, Others, Schema};

/// Complaints, and how much was looked at: of several schemas that all fail, the one that came furthest speaks.
#[derive(Debug, Default)]
struct Found {
    errors: Vec<Problem>,
    looks: usize,
}

/// A complaint before it knows where the value lies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Problem {
    /// Kind and words; `None` for one about several schemas, which has no place.
    kind: Option<Kind>,
    field: String,
    value: Value,
    said: String,
    /// What is supported, or a bound.
    supported: Vec<String>,
    bound: usize,
}

/// For each value. Those of an unchanged value or of a failed alternative are dropped before they count against its parent's.
const ERRORS_MAX: usize = 100;

impl Found {
    fn add(&mut self, problem: Problem) {
        let is_told = |each: &Problem| each.said == problem.said && each.field == problem.field;
        if self.errors.len() < ERRORS_MAX && !self.errors.iter().any(is_told) {
            self.errors.push(problem);
        }
    }

    fn merge(&mut self, other: Found) {
        other.errors.into_iter().for_each(|problem| self.add(problem));
        self.looks += other.looks;
    }
}

impl Problem {
    fn new(kind: Kind, field: &str, value: impl Into<Value>, said: impl Into<String>) -> Problem {
        let (field, said) = (field.to_owned(), said.into());
        Problem { kind: Some(kind), field, value: value.into(), said, supported: Vec::new(), bound: 0 }
    }

    /// Of which the message does not say where it is.
    fn whole(said: String) -> Problem {
        Problem { kind: None, ..Problem::new(Kind::Invalid, "", "", said) }
    }

    fn to_error(&self, root: &Path) -> Error {
        let name = self.field.trim_start_matches('.');
        let path = if name.is_empty() || self.kind.is_none() { root.clone() } else { root.child(name) };
        let value = || if self.value == Value::Null { Value::from("") } else { self.value.clone() };
        match self.kind {
            Some(Kind::Required) => Error::required(&path, ""),
            Some(Kind::TooLong) => Error::too_long(&path, self.bound),
            Some(Kind::TooMany) => {
                let count = self.value.as_int().and_then(|count| usize::try_from(count).ok()).unwrap_or_default();
                Error::too_many(&path, count, self.bound)
            }
            Some(Kind::NotSupported) => {
                let supported: Vec<&str> = self.supported.iter().map(String::as_str).collect();
                Error::not_supported(&path, self.value.clone(), &supported)
            }
            Some(Kind::TypeInvalid) => Error::type_invalid(&path, value(), self.said.clone()),
            _ => Error::invalid(&path, value(), self.said.clone()),
        }
    }
}

/// Complains of a value under a path; `old` is what it was.
pub(crate) fn value(root: &Path, value: &Value, schema: &Schema, old: Option<&Value>) -> Vec<Error> {
    let pair = old.map(|old| Pair { new: value, old, schema });
    let found = one(value, schema, "", pair);
    found.errors.iter().map(|problem| problem.to_error(root)).collect()
}

/// Complains of a resource, whose kind and version are beside its fields.
pub(crate) fn resource(fields: &Value, schema: &Schema, old: Option<&Value>) -> Vec<Error> {
    let mut errors = value(&Path::default(), fields, schema, old);
    errors.retain(|error| error.kind != Kind::Required || !matches!(error.field.as_str(), "apiVersion" | "kind"));
    errors
}

/// What is wrong and was not as wrong before.
fn one(value: &Value, schema: &Schema, path: &str, pair: Option<Pair<'_>>) -> Found {
    let mut found = all(value, schema, path, pair);
    if !found.errors.is_empty() && pair.is_some_and(Pair::is_same) {
        found.errors.clear();
    }
    found
}

fn all(value: &Value, schema: &Schema, path: &str, pair: Option<Pair<'_>>) -> Found {
    let (mut found, none) = (Found::default(), Bounds::default());
    let bounds = schema.bounds.as_deref().unwrap_or(&none);
    found.merge(values::kind(value, schema, bounds, path));
    if *value == Value::Null {
        found.merge(values::word(value, bounds, path));
        return found;
    }
    found.merge(several(value, bounds, path, pair));
    match value {
        Value::String(text) => found.merge(values::text(text, bounds, path)),
        Value::Int(_) | Value::Float(_) => found.merge(values::number(value, schema, bounds, path)),
        Value::List(elements) => found.merge(list(elements, schema, bounds, path, pair)),
        _ => {}
    }
    found.merge(values::word(value, bounds, path));
    if let Value::Map(fields) = value {
        found.merge(map(fields, schema, bounds, path, pair));
    }
    found.looks += 1;
    found
}

/// The schemas that narrow this one.
fn several(value: &Value, bounds: &Bounds, path: &str, pair: Option<Pair<'_>>) -> Found {
    let (mut found, quoted) = (Found { errors: Vec::new(), looks: 1 }, quote(path));
    let further = |best: Option<Found>, next: Found| match best {
        Some(best) if best.looks >= next.looks => Some(best),
        _ => Some(next),
    };
    if !bounds.any_of.is_empty() {
        let (mut best, mut is_good) = (None, false);
        for schema in &bounds.any_of {
            let next = all(value, schema, path, pair);
            if next.errors.is_empty() {
                (best, is_good) = (Some(next), true);
                break;
            }
            best = further(best, next);
        }
        if !is_good {
            found.add(Problem::whole(format!("{quoted} must validate at least one schema (anyOf)")));
        }
        best.into_iter().for_each(|best| found.merge(best));
    }
    if !bounds.one_of.is_empty() {
        let results: Vec<Found> = bounds.one_of.iter().map(|schema| all(value, schema, path, pair)).collect();
        let good = results.iter().filter(|result| result.errors.is_empty()).count();
        if good != 1 {
            let said =
                if good == 0 { "Found none valid".to_owned() } else { format!("Found {good} valid alternatives") };
            found.add(Problem::whole(format!("{quoted} must validate one and only one schema (oneOf). {said}")));
        }
        let best = match good {
            0 => results.into_iter().fold(None, further),
            1 => results.into_iter().find(|result| result.errors.is_empty()),
            _ => None,
        };
        best.into_iter().for_each(|best| found.merge(best));
    }
    let mut good = 0;
    for schema in &bounds.all_of {
        let next = all(value, schema, path, pair);
        good += usize::from(next.errors.is_empty());
        found.merge(next);
    }
    if good != bounds.all_of.len() {
        let none = if good == 0 { ". None validated" } else { "" };
        found.add(Problem::whole(format!("{quoted} must validate all the schemas (allOf){none}")));
    }
    if let Some(not) = &bounds.not
        && all(value, not, path, pair).errors.is_empty()
    {
        found.add(Problem::whole(format!("{quoted} must not validate the schema (not)")));
    }
    found
}

fn list(elements: &[Value], schema: &Schema, bounds: &Bounds, path: &str, pair: Option<Pair<'_>>) -> Found {
    let mut found = Found { errors: Vec::new(), looks: 1 };
    if let Some(items) = &schema.items {
        let before = pair.map(Pair::elements);
        for (at, element) in elements.iter().enumerate() {
            let pair = before.as_ref().and_then(|before| before.get(at));
            found.merge(one(element, items, &format!("{path}[{at}]"), pair));
        }
    }
    let len = i64::try_from(elements.len()).unwrap_or(i64::MAX);
    if let Some(least) = bounds.items[0].filter(|least| len < *least) {
        let said = format!("{path} in body should have at least {least} items");
        found.add(Problem::new(Kind::Invalid, path, len, said));
    }
    if let Some(most) = bounds.items[1].filter(|most| len > *most) {
        found.add(values::too_many(path, len, most));
    }
    found
}

fn map(fields: &Map, schema: &Schema, bounds: &Bounds, path: &str, pair: Option<Pair<'_>>) -> Found {
    let mut found = Found::default();
    let len = i64::try_from(fields.len()).unwrap_or(i64::MAX);
    if let Some(least) = bounds.properties[0].filter(|least| len < *least) {
        let said = format!("{path} in body should have at least {least} properties");
        found.add(Problem::new(Kind::Invalid, path, len, said));
    }
    if let Some(most) = bounds.properties[1].filter(|most| len > *most) {
        found.add(values::too_many(path, len, most));
    }
    let at = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    let pair_of = |name: &str| {
        let is_version = path.is_empty() && matches!(name, "apiVersion" | "kind");
        pair.filter(|_| !is_version).and_then(|pair| pair.field(name))
    };
    if let Others::Of(others) = &schema.others {
        for (name, value) in fields.iter().filter(|(name, _)| !schema.properties.contains_key(*name)) {
            found.merge(one(value, others, &format!("{path}.{name}"), pair_of(name)));
        }
    }
    for (name, property) in &schema.properties {
        if let Some(value) = fields.get(name) {
            found.merge(one(value, property, &at(name), pair_of(name)));
        }
    }
    for name in bounds.required.iter().filter(|name| fields.get(name).is_none()) {
        let field = format!("{path}.{name}");
        found.add(Problem::new(Kind::Required, &field, Value::Null, format!("{field} in body is required")));
    }
    found
}
