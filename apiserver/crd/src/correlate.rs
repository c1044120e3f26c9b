//! What a part of an object was before: elements of lists are found by their keys, not by their places.
//!
//! Source: apiserver `pkg/cel/common/{equality,maplist}.go`.

use std::collections::HashMap;

use fairlead_api::json;
use fairlead_api::object::Value;

use crate::schema::{List, Schema};

/// A part of an object and what it was.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pair<'v> {
    pub(crate) new: &'v Value,
    pub(crate) old: &'v Value,
    pub(crate) schema: &'v Schema,
}

/// The elements of a list with what they were.
pub(crate) struct Elements<'v> {
    new: &'v [Value],
    items: Option<&'v Schema>,
    keys: &'v [String],
    old: HashMap<Vec<u8>, &'v Value>,
}

/// The keys of an element; `None` if one is missing.
fn key(element: &Value, keys: &[String]) -> Option<Vec<u8>> {
    let element = element.as_map()?;
    let mut all = Vec::new();
    for key in keys {
        json::encode_value(&mut all, element.get(key)?);
        all.push(0);
    }
    Some(all)
}

impl<'v> Elements<'v> {
    /// An element with what it was, if that can be told.
    pub(crate) fn get(&self, at: usize) -> Option<Pair<'v>> {
        let new = self.new.get(at)?;
        Some(Pair { new, old: self.old.get(&key(new, self.keys)?)?, schema: self.items? })
    }
}

impl<'v> Pair<'v> {
    /// The same of a field, if both have it.
    pub(crate) fn field(self, name: &str) -> Option<Pair<'v>> {
        let (new, old) = (self.new.as_map()?.get(name)?, self.old.as_map()?.get(name)?);
        Some(Pair { new, old, schema: self.schema.field(name)? })
    }

    /// The same of all elements; only those with keys can be told apart.
    pub(crate) fn elements(self) -> Elements<'v> {
        let (new, old) = (self.new.as_list().unwrap_or_default(), self.old.as_list().unwrap_or_default());
        let keys: &[String] = match &self.schema.list {
            List::Map(keys) => keys,
            _ => &[],
        };
        let known = old.iter().rev().filter(|_| !keys.is_empty()).filter_map(|old| Some((key(old, keys)?, old)));
        Elements { new, items: self.schema.items.as_deref(), keys, old: known.collect() }
    }

    /// Whether nothing has changed but the order of what has none.
    pub(crate) fn is_same(self) -> bool {
        if self.new == self.old {
            return true;
        }
        match (self.new, self.old) {
            (Value::List(new), Value::List(old)) if new.len() == old.len() => {
                let elements = self.elements();
                (0..new.len()).all(|at| elements.get(at).is_some_and(Pair::is_same))
            }
            (Value::Map(new), Value::Map(old)) => {
                new.len() == old.len() && new.iter().all(|(name, _)| self.field(name).is_some_and(Pair::is_same))
            }
            _ => false,
        }
    }
}
