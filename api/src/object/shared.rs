//! Lets objects share their equal parts. The pods of a workload differ in a few fields, and a cache holds many of them.
//!
//! A map is either owned or shared, and a shared one is copied when it is first changed. Each thread remembers [`SLOTS`] recent
//! maps by their hash, weakly, so sharing is best effort and keeps no value alive.

use std::cell::RefCell;
use std::fmt;
use std::hash::Hasher as _;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};

use rustc_hash::FxHasher;

use super::{Map, Value};
use crate::gvk::Name;

const SLOTS: usize = 8192;

type Pairs = Vec<(Name, Value)>;

thread_local! {
    /// A hash that has been seen once has no map yet: most never come again.
    static RECENT: RefCell<Vec<(u64, Weak<Pairs>)>> = RefCell::new(vec![(0, Weak::new()); SLOTS]);
}

/// The entries of a [`Map`].
#[derive(Clone)]
pub(super) enum Entries {
    Owned(Pairs),
    /// With their hash.
    Shared(Arc<Pairs>, u64),
}

impl Default for Entries {
    fn default() -> Entries {
        Entries::Owned(Vec::new())
    }
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

impl PartialEq for Entries {
    fn eq(&self, other: &Entries) -> bool {
        std::ptr::eq::<Pairs>(&**self, &**other) || **self == **other
    }
}

impl Deref for Entries {
    type Target = Pairs;

    #[inline]
    fn deref(&self) -> &Pairs {
        match self {
            Entries::Owned(pairs) => pairs,
            Entries::Shared(pairs, _) => pairs,
        }
    }
}

impl DerefMut for Entries {
    #[inline]
    fn deref_mut(&mut self) -> &mut Pairs {
        match self {
            Entries::Owned(pairs) => pairs,
            Entries::Shared(..) => self.unshare(),
        }
    }
}

impl Entries {
    #[cold]
    fn unshare(&mut self) -> &mut Pairs {
        *self = Entries::Owned(self.to_vec());
        self
    }

    /// Returns the hash. Unless `is_eager`, a map that is seen for the first time stays owned.
    fn share(&mut self, recent: &mut [(u64, Weak<Pairs>)], is_eager: bool) -> u64 {
        let pairs = match self {
            Entries::Owned(pairs) if pairs.is_empty() => return 0,
            Entries::Owned(pairs) => pairs,
            Entries::Shared(_, hash) => return *hash,
        };
        let mut hasher = FxHasher::default();
        for (name, value) in pairs.iter_mut() {
            hasher.write(name.as_bytes());
            share_value(value, &mut hasher, recent, is_eager);
        }
        let hash = hasher.finish();
        let (seen, known) = &mut recent[hash as usize % SLOTS];
        if *seen != hash {
            (*seen, *known) = (hash, Weak::new());
            if !is_eager {
                trim(pairs);
                return hash;
            }
        }
        let shared = known.upgrade().filter(|known| **known == *pairs).unwrap_or_else(|| {
            trim(pairs);
            let shared = Arc::new(std::mem::take(pairs));
            *known = Arc::downgrade(&shared);
            shared
        });
        *self = Entries::Shared(shared, hash);
        hash
    }
}

/// `shrink_to_fit` would not do: mimalloc keeps a block that is still half used.
fn fit<T>(elements: &mut Vec<T>) {
    if elements.len() < elements.capacity() {
        let mut exact = Vec::with_capacity(elements.len());
        exact.append(elements);
        *elements = exact;
    }
}

fn trim(pairs: &mut Pairs) {
    fit(pairs);
    for (_, value) in pairs {
        if let Value::List(elements) = value {
            fit(elements);
        }
    }
}

fn share_value(value: &mut Value, hasher: &mut FxHasher, recent: &mut [(u64, Weak<Pairs>)], is_eager: bool) {
    match value {
        Value::Null => hasher.write_u8(2),
        Value::Bool(truth) => hasher.write_u8((*truth).into()),
        Value::Int(number) => hasher.write_i64(*number),
        Value::Float(number) => hasher.write_u64(number.to_bits()),
        Value::String(text) => hasher.write(text.as_bytes()),
        Value::Raw(text) => hasher.write(text.as_bytes()),
        Value::List(elements) => elements.iter_mut().for_each(|element| share_value(element, hasher, recent, is_eager)),
        Value::Map(map) => hasher.write_u64(map.0.share(recent, is_eager)),
    }
}

impl Map {
    /// Saves memory in a map that is kept for long: frees spare capacity, and shares its parts with equal parts of maps that were
    /// compacted recently. Its value does not change, and it can still be changed without affecting the others.
    pub fn compact(&mut self) {
        RECENT.with_borrow_mut(|recent| self.0.share(recent, false));
    }

    /// Like [`Map::compact`], for a map of which clones or equal copies will follow: they take no further memory.
    pub fn share(&mut self) {
        RECENT.with_borrow_mut(|recent| self.0.share(recent, true));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compacted(text: &str) -> Map {
        let Value::Map(plain) = crate::json::decode_value(text.as_bytes()).unwrap() else { panic!("{text}") };
        let mut map = plain.clone();
        map.compact();
        assert_eq!(format!("{map:?}"), format!("{plain:?}"));
        map
    }

    #[test]
    fn equal_parts_are_shared_until_one_changes() {
        let [_, second, mut third] =
            [1, 2, 3].map(|id| compacted(&format!(r#"{{"id":{id},"spec":{{"a":{{"b":"c"}}}}}}"#)));
        let leaf = |map: &Map| {
            map.get("spec").unwrap().at(&["a", "b"]).unwrap().as_str().map(|text| (text.as_ptr(), text.to_owned()))
        };
        assert_eq!(leaf(&second), leaf(&third));
        third.map_entry("spec").map_entry("a").insert("b", "d");
        assert_eq!([&second, &third].map(|map| leaf(map).unwrap().1), ["c", "d"]);
        assert_eq!(size_of::<Value>(), 32);
    }

    #[test]
    fn maps_with_equal_hashes_stay_apart() {
        let maps = [r#"{"a":1}"#, r#"{"a":1}"#, r#"{"a":[1]}"#, r#"{"a":true}"#].map(compacted);
        assert!(maps[1] != maps[2] && maps[2] != maps[3]);
    }
}
