//! A three-way merge of an edit with what others have changed meanwhile. No I/O.
//!
//! Maps merge by field, and the lists of built-in kinds by their merge keys. Any other list is one value.

use std::collections::{BTreeSet, HashMap};

use fairlead_api::schema::{Field, ListType, Schema, Shape, TypeId};
use serde_json::Value;

/// A value in the text that the editor started from, in the user's text, and on the server.
type Versions<'a> = [Option<&'a Value>; 3];

/// A field that both sides have changed, to different values.
#[derive(Debug)]
pub(super) struct Conflict {
    pub(super) path: String,
    pub(super) mine: Option<Value>,
    pub(super) theirs: Option<Value>,
}

/// The result has the user's value in each conflict.
pub(super) fn merge(ty: Option<TypeId>, base: &Value, mine: &Value, theirs: &Value) -> (Value, Vec<Conflict>) {
    let mut merger = Merger::default();
    let merged = merger.map("", ty, [base, mine, theirs].map(Some));
    (merged, merger.conflicts)
}

#[derive(Default)]
struct Merger {
    conflicts: Vec<Conflict>,
}

impl Merger {
    /// `field` describes the value, or the list that it is an element of.
    fn value(&mut self, path: &str, field: Option<&Field>, versions: Versions<'_>) -> Option<Value> {
        let [base, mine, theirs] = versions;
        if mine == base || mine == theirs {
            return theirs.cloned();
        }
        if theirs == base {
            return mine.cloned();
        }
        // An empty map is left out, so a missing one has only lost its entries. Half of a removed struct would make no sense.
        let is_map = field.is_some_and(|field| matches!(Schema::builtin().shape(field.shape), Shape::Map(_)));
        if [mine, theirs].iter().all(|each| each.map_or(is_map, Value::is_object)) {
            return Some(self.map(path, field.and_then(struct_type), versions));
        }
        field.and_then(|field| self.list(path, field, versions)).or_else(|| {
            self.conflicts.push(Conflict { path: path.to_owned(), mine: mine.cloned(), theirs: theirs.cloned() });
            mine.cloned()
        })
    }

    fn map(&mut self, path: &str, ty: Option<TypeId>, versions: Versions<'_>) -> Value {
        let names: BTreeSet<_> =
            versions.iter().filter_map(|each| (*each)?.as_object()).flat_map(|map| map.keys()).collect();
        let merged = names.into_iter().filter_map(|name| {
            let field = ty.and_then(|ty| Schema::builtin().ty(ty).field(name));
            Some((name.clone(), self.value(&format!("{path}.{name}"), field, versions.map(|each| each?.get(name)))?))
        });
        Value::Object(merged.collect())
    }

    /// `None` unless the versions are lists whose elements have unique keys.
    fn list(&mut self, path: &str, field: &Field, versions: Versions<'_>) -> Option<Value> {
        let [base, mine, theirs] = versions.map(|each| Keyed::new(field, each));
        let (base, mine, theirs) = (base?, mine?, theirs?);
        let is_reordered = mine.shared_with(&base) != base.shared_with(&mine);
        let order = if is_reordered { mine.order_with(&theirs) } else { theirs.order_with(&mine) };
        let merged = order.into_iter().filter_map(|key| {
            let versions = [&base, &mine, &theirs].map(|list| list.elements.get(key).copied());
            self.value(&format!("{path}[{key}]"), Some(field), versions)
        });
        Some(merged.collect())
    }
}

/// The type of a field, or of its elements.
fn struct_type(field: &Field) -> Option<TypeId> {
    let shape = match Schema::builtin().shape(field.shape) {
        Shape::List(element) => Schema::builtin().shape(element),
        other => other,
    };
    if let Shape::Struct(ty) = shape { Some(ty) } else { None }
}

struct Keyed<'a> {
    order: Vec<String>,
    elements: HashMap<String, &'a Value>,
}

impl<'a> Keyed<'a> {
    fn new(field: &Field, list: Option<&'a Value>) -> Option<Keyed<'a>> {
        let key = |element: &Value| match field.list_type.as_ref()? {
            ListType::Map(names) => {
                Some(names.iter().map(|name| element[name].to_string()).collect::<Vec<_>>().join(","))
            }
            ListType::Set => Some(element.to_string()),
            ListType::Atomic => None,
        };
        let list = list.map_or(Some(&[][..]), |list| list.as_array().map(Vec::as_slice))?;
        let order: Vec<_> = list.iter().map(key).collect::<Option<_>>()?;
        let elements: HashMap<_, _> = order.iter().cloned().zip(list).collect();
        (elements.len() == list.len()).then_some(Keyed { order, elements })
    }

    fn shared_with(&self, other: &Keyed<'_>) -> Vec<&String> {
        self.order.iter().filter(|key| other.elements.contains_key(*key)).collect()
    }

    /// This list's keys, and each further key of `other` after its predecessor there.
    fn order_with(&'a self, other: &'a Keyed<'_>) -> Vec<&'a String> {
        let (mut order, mut next): (Vec<_>, _) = (self.order.iter().collect(), 0);
        for key in &other.order {
            next = 1 + order.iter().position(|each| *each == key).unwrap_or_else(|| {
                order.insert(next, key);
                next
            });
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(container: &str) -> Value {
        let yaml = format!("spec: {{containers: [{{name: c, {container}}}]}}");
        serde_json::from_slice(&fairlead_api::yaml::to_json(yaml.as_bytes()).unwrap().json).unwrap()
    }

    #[test]
    fn both_sides_changes_are_kept_unless_they_overlap() {
        let env = |names: &str| {
            format!("env: [{}]", names.chars().map(|name| format!("{{name: {name}}}")).collect::<Vec<_>>().join(","))
        };
        let limits = |text: &str| format!("resources: {{{text}}}");
        let same = str::to_owned;
        for (versions, conflict) in [
            (["image: a", "image: b", "image: a, tty: true", "image: b, tty: true"].map(same), None),
            (["image: a", "image: b", "image: c", "image: b"].map(same), Some("image")),
            (["args: [a]", "args: [a, b]", "args: [c, a]", "args: [a, b]"].map(same), Some("args")),
            (["abc", "adb", "eabc", "eadb"].map(env), None),
            (["ab", "ba", "abc", "bca"].map(env), None),
            (["ab", "cab", "ba", "cba"].map(env), None),
            (["aa", "aab", "aac", "aab"].map(env), Some("env")),
            (["env: [{name: a}]", "env: []", "env: [{name: a, value: b}]", "env: []"].map(same), Some("env[\"a\"]")),
            (["limits: {a: 1}", "", "limits: {a: 1, b: 2}", "limits: {b: 2}"].map(limits), None),
        ] {
            let [base, mine, theirs, expected] = versions.each_ref().map(|each| pod(each));
            let (merged, conflicts) = merge(Schema::builtin().find_kind("", "v1", "Pod"), &base, &mine, &theirs);
            assert_eq!(merged, expected, "{versions:?}");
            let paths: Vec<_> = conflicts.into_iter().map(|each| each.path).collect();
            assert_eq!(paths, Vec::from_iter(conflict.map(|name| format!(".spec.containers[\"c\"].{name}"))));
        }
    }
}
