//! A map from names to values, sorted by name: a vector, since objects are read more often than changed.
//!
//! Promises: iteration is in byte order of the names, which is also the order in which Go prints map keys; `get` looks at
//! few names; names of the schema's fields are borrowed from the table and cost no allocation.

use super::Value;
use super::shared::Entries;
use crate::gvk::Name;

/// Maps of up to so many entries are walked, larger ones are searched.
const WALKED_MAX: usize = 16;

/// A sorted map.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Map(pub(super) Entries);

impl Map {
    /// An empty one.
    pub const fn new() -> Map {
        Map(Entries::Owned(Vec::new()))
    }

    /// From entries that are sorted and have distinct names.
    pub(crate) fn from_sorted(entries: Vec<(Name, Value)>) -> Map {
        debug_assert!(entries.is_sorted_by(|a, b| a.0 < b.0), "names are sorted and distinct");
        Map(Entries::Owned(entries))
    }

    /// From entries in the order in which they were given; the last one of a name counts.
    pub(crate) fn from_unsorted(mut entries: Vec<(Name, Value)>) -> Map {
        if !entries.is_sorted_by(|a, b| a.0 < b.0) {
            entries.reverse();
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            entries.dedup_by(|next, kept| next.0 == kept.0);
        }
        Map(Entries::Owned(entries))
    }

    fn find(&self, name: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|(each, _)| each.as_ref().cmp(name))
    }

    fn position(&self, name: &str) -> Option<usize> {
        if self.0.len() > WALKED_MAX {
            return self.find(name).ok();
        }
        // Most names differ in length, which costs less to see than their order.
        self.0.iter().position(|(each, _)| each.as_ref() == name)
    }

    /// The value of that name.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.position(name).map(|at| &self.0[at].1)
    }

    /// The value of that name, to change.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        self.position(name).map(|at| &mut self.0[at].1)
    }

    /// The text of that name; `None` when it is absent or not text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.get(name)?.as_str()
    }

    /// The map of that name; `None` when it is absent or no map.
    pub fn map(&self, name: &str) -> Option<&Map> {
        self.get(name)?.as_map()
    }

    /// The elements of the list of that name; none when it is absent or no list.
    pub fn list(&self, name: &str) -> &[Value] {
        self.get(name).and_then(Value::as_list).unwrap_or_default()
    }

    /// The texts among the elements of the list of that name.
    pub fn texts(&self, name: &str) -> impl Iterator<Item = &str> {
        self.list(name).iter().filter_map(Value::as_str)
    }

    /// The maps among the elements of the list of that name.
    pub fn maps<'m>(&'m self, name: &str) -> impl Iterator<Item = &'m Map> + use<'m> {
        self.list(name).iter().filter_map(Value::as_map)
    }

    /// The same, to change.
    pub fn maps_mut<'m>(&'m mut self, name: &str) -> impl Iterator<Item = &'m mut Map> + use<'m> {
        let list = match self.get_mut(name) {
            Some(Value::List(list)) => list.as_mut_slice(),
            _ => &mut [],
        };
        list.iter_mut().filter_map(Value::as_map_mut)
    }

    /// The value of that name, made if it is absent.
    pub fn entry(&mut self, name: impl Into<Name>) -> &mut Value {
        let name = name.into();
        let at = self.find(&name).unwrap_or_else(|at| {
            self.0.insert(at, (name, Value::Null));
            at
        });
        &mut self.0[at].1
    }

    /// The map of that name, made if there is none; what was there and was no map is replaced.
    pub fn map_entry(&mut self, name: impl Into<Name>) -> &mut Map {
        let value = self.entry(name);
        if !matches!(value, Value::Map(_)) {
            *value = Value::Map(Map::new());
        }
        match value {
            Value::Map(map) => map,
            _ => unreachable!("it was just made a map"),
        }
    }

    /// Sets a value and gives the former one.
    pub fn insert(&mut self, name: impl Into<Name>, value: impl Into<Value>) -> Option<Value> {
        let name = name.into();
        match self.find(&name) {
            Ok(at) => Some(std::mem::replace(&mut self.0[at].1, value.into())),
            Err(at) => {
                self.0.insert(at, (name, value.into()));
                None
            }
        }
    }

    /// Takes a value out.
    pub fn remove(&mut self, name: &str) -> Option<Value> {
        self.find(name).ok().map(|at| self.0.remove(at).1)
    }

    /// Keeps what the question says yes to.
    pub fn retain(&mut self, mut keep: impl FnMut(&str, &mut Value) -> bool) {
        self.0.retain_mut(|(name, value)| keep(name, value));
    }

    /// Joins another map in, name by name, in one pass: `how` gets what was there and what comes, and gives what stays.
    ///
    /// # Errors
    /// The first one of `how`; the map is then what it was joined to so far.
    pub fn try_merge<E>(
        &mut self,
        other: Map,
        mut how: impl FnMut(&str, Option<Value>, Value) -> Result<Option<Value>, E>,
    ) -> Result<(), E> {
        if other.len() <= 1 {
            // A patch of one field is the usual one: the others need not move.
            for (name, value) in other {
                let found = self.find(&name);
                let was = found.ok().map(|at| std::mem::take(&mut self.0[at].1));
                match (found, how(&name, was, value)?) {
                    (Ok(at), Some(value)) => self.0[at].1 = value,
                    (Ok(at), None) => drop(self.0.remove(at)),
                    (Err(at), Some(value)) => self.0.insert(at, (name, value)),
                    (Err(_), None) => {}
                }
            }
            return Ok(());
        }
        let mut kept = Vec::with_capacity(self.len() + other.len());
        let mut mine = std::mem::take(&mut *self.0).into_iter().peekable();
        for (name, value) in other {
            while let Some(entry) = mine.next_if(|(mine, _)| *mine < name) {
                kept.push(entry);
            }
            let was = mine.next_if(|(mine, _)| *mine == name).map(|(_, was)| was);
            if let Some(value) = how(&name, was, value)? {
                kept.push((name, value));
            }
        }
        kept.extend(mine);
        *self.0 = kept;
        Ok(())
    }

    /// A map made of two, name by name, in one pass.
    ///
    /// # Errors
    /// The first one of `how`.
    pub fn try_zip<E>(
        &self,
        other: &Map,
        mut how: impl FnMut(&str, Option<&Value>, Option<&Value>) -> Result<Option<Value>, E>,
    ) -> Result<Map, E> {
        let mut made = Vec::with_capacity(self.len().max(other.len()));
        let (mut mine, mut others) = (self.0.iter().peekable(), other.0.iter().peekable());
        while let Some(name) = mine.peek().into_iter().chain(others.peek()).map(|(name, _)| name).min() {
            let left = mine.next_if(|(each, _)| each == name).map(|(_, value)| value);
            let right = others.next_if(|(each, _)| each == name).map(|(_, value)| value);
            if let Some(value) = how(name, left, right)? {
                made.push((name.clone(), value));
            }
        }
        Ok(Map(Entries::Owned(made)))
    }

    /// A map made of this one; what becomes of nothing is left out.
    #[must_use]
    pub fn filter_map(&self, mut how: impl FnMut(&str, &Value) -> Option<Value>) -> Map {
        Map(Entries::Owned(self.0.iter().filter_map(|(name, value)| Some((name.clone(), how(name, value)?))).collect()))
    }

    /// Names and values, sorted by name.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.0.iter().map(|(name, value)| (name.as_ref(), value))
    }

    /// The same, with values to change.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Value)> {
        self.0.iter_mut().map(|(name, value)| {
            let name: &Name = name;
            (name.as_ref(), value)
        })
    }

    /// How many.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<N: Into<Name>, V: Into<Value>> FromIterator<(N, V)> for Map {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(entries: I) -> Map {
        Map::from_unsorted(entries.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

impl IntoIterator for Map {
    type Item = (Name, Value);
    type IntoIter = std::vec::IntoIter<(Name, Value)>;

    fn into_iter(mut self) -> Self::IntoIter {
        std::mem::take(&mut *self.0).into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_sorted_and_the_last_of_a_name_counts() {
        let map: Map = [("b", 1i64), ("a", 2), ("b", 3)].into_iter().collect();
        assert_eq!(map.iter().collect::<Vec<_>>(), [("a", &Value::Int(2)), ("b", &Value::Int(3))]);
    }

    #[test]
    fn maps_are_joined_name_by_name() {
        for other in [vec![("b", 5i64)], vec![("a", 0), ("b", 5), ("c", 9), ("x", 0)]] {
            let mut map: Map = [("b", 1i64), ("d", 2), ("x", 3)].into_iter().collect();
            let mut expected = map.clone();
            let other: Map = other.into_iter().collect();
            for (name, value) in other.iter() {
                match value {
                    Value::Int(0) => drop(expected.remove(name)),
                    value => drop(expected.insert(name.to_owned(), value.clone())),
                }
            }
            let joined = map.try_merge(other, |_, _, value| Ok::<_, ()>(Some(value).filter(|v| *v != Value::Int(0))));
            assert_eq!((joined, map), (Ok(()), expected));
        }
    }

    #[test]
    fn values_are_set_found_and_taken_by_name() {
        let mut map = Map::new();
        assert_eq!(map.insert("x", 1i64), None);
        assert_eq!(map.insert("x", 2i64), Some(Value::Int(1)));
        map.map_entry("m").insert("k", "v");
        assert_eq!(map.get("m").and_then(|m| m.as_map()?.text("k")), Some("v"));
        assert_eq!(map.remove("x"), Some(Value::Int(2)));
        assert_eq!(map.len(), 1);
    }

    #[test]
    fn what_is_of_another_type_is_as_if_absent() {
        let map: Map = [("l", vec![Value::from("a"), Value::Int(1), Value::from("b")])].into_iter().collect();
        assert_eq!(map.texts("l").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!((map.list("l").len(), map.list("x").len(), map.map("l")), (3, 0, None));
    }
}
