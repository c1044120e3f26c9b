//! Gives the variables of each container distinct names, as server-side apply needs, without changing any variable's final value.

use std::collections::{HashMap, HashSet};

use fairlead_api::object::{Map, Value};
use fairlead_typed::Struct as _;
use fairlead_typed::core_v1::EnvVar;

/// Replaces the name in each `$(NAME)`. `$$` is an escaped `$`.
fn with_references(mut text: &str, rename: &mut dyn FnMut(&str) -> String) -> String {
    let mut result = String::new();
    while let Some((before, after)) = text.split_once('$') {
        result.extend([before, "$"]);
        text = after;
        if let Some(rest) = after.strip_prefix('$') {
            result.push('$');
            text = rest;
        } else if let Some(inner) = after.strip_prefix('(') {
            let Some((name, rest)) = inner.split_once(')') else { break };
            result.extend(["(", &rename(name), ")"]);
            text = rest;
        }
    }
    result + text
}

/// An overridden variable is left out, or renamed if a value refers to it.
fn distinct(mut all: Vec<EnvVar>) -> Vec<EnvVar> {
    let last: HashMap<_, _> = all.iter().enumerate().map(|(at, it)| (it.name().to_owned(), at)).collect();
    let (mut current, mut needed) = (HashMap::<String, String>::new(), HashSet::new());
    for (at, variable) in all.iter_mut().enumerate() {
        let value = with_references(variable.value(), &mut |name| {
            let name = current.get(name).map_or(name, String::as_str);
            needed.insert(name.to_owned());
            name.to_owned()
        });
        if value != variable.value() {
            variable.set_value(value);
        }
        let name = variable.name().to_owned();
        if last[&name] != at {
            variable.set_name(format!("FAIRLEAD_EARLIER_{at}_{name}"));
        }
        current.insert(name, variable.name().to_owned());
    }
    all.retain(|it| last.contains_key(it.name()) || needed.contains(it.name()));
    all
}

pub(super) fn make_distinct(fields: &mut Map) {
    for (name, value) in fields.iter_mut() {
        match value {
            Value::Map(inner) => make_distinct(inner),
            Value::List(items) if name == "env" => {
                let all = items.iter().filter_map(Value::as_map).map(EnvVar::from_map).cloned().collect();
                *items = distinct(all).iter().map(|it| Value::Map(it.as_map().clone())).collect();
            }
            Value::List(items) => items.iter_mut().filter_map(Value::as_map_mut).for_each(make_distinct),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reference_keeps_its_value() {
        for (given, expected) in [
            ("A=a B=$$(A)$( A=b", "B=$$(A)$( A=b"),
            ("A=a B=$(A) A=b C=$(A)", "~0_A=a B=$(~0_A) A=b C=$(A)"),
            ("P=$(P):a P=$(P):b P=$$$(P)", "~0_P=$(P):a ~1_P=$(~0_P):b P=$$$(~1_P)"),
        ] {
            let pairs = given.split(' ').map(|it| it.split_once('=').unwrap());
            let all =
                distinct(pairs.map(|(name, value)| EnvVar::default().with_name(name).with_value(value)).collect());
            let all = Vec::from_iter(all.iter().map(|it| format!("{}={}", it.name(), it.value())));
            assert_eq!(all.join(" "), expected.replace('~', "FAIRLEAD_EARLIER_"));
        }
    }
}
