//! Macros and functions that the generated code calls.

pub(crate) use fairlead_api::gvk::GroupVersionKind;
pub(crate) use fairlead_api::object::{Map, Object, Value};
pub(crate) use ref_cast::RefCast;

pub(crate) use crate::{
    Bytes, Element, Entries, EntriesMut, Instant, IntOrString, Kind, List, ListMut, MicroTime, Quantity, ResourceKind,
    Struct,
};

pub(crate) static EMPTY: Map = Map::new();

#[inline]
pub(crate) fn read<T: Element>(value: Option<&Value>) -> Option<T::Ref<'_>> {
    T::read(value?)
}

#[inline]
pub(crate) fn structure<T: Struct>(value: Option<&Value>) -> &T {
    T::from_map(value.and_then(Value::as_map).unwrap_or(&EMPTY))
}

/// Sets a field in the tree's canonical form, in which a zero value is absent unless Go holds it by pointer.
pub(crate) fn write(map: &mut Map, key: &'static str, value: Value, is_pointer: bool) {
    let is_zero = match &value {
        Value::Null | Value::Bool(false) | Value::Int(0) => true,
        Value::String(text) => text.is_empty(),
        Value::List(elements) => elements.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        _ => false,
    };
    if is_zero && !is_pointer {
        map.remove(key);
    } else {
        map.insert(key, value);
    }
}

pub(crate) fn list<T: Element>(elements: impl IntoIterator<Item = T>) -> Value {
    Value::List(elements.into_iter().map(T::into_value).collect())
}

pub(crate) fn strings(elements: impl IntoIterator<Item = impl Into<String>>) -> Value {
    list(elements.into_iter().map(Into::<String>::into))
}

pub(crate) fn entries<T: Element>(entries: impl IntoIterator<Item = (impl Into<String>, T)>) -> Value {
    Value::Map(entries.into_iter().map(|(key, value)| (Into::<String>::into(key), value.into_value())).collect())
}

pub(crate) fn string_entries(pairs: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Value {
    entries(pairs.into_iter().map(|(key, value)| (key, Into::<String>::into(value))))
}

/// Replaces `old` with `new`, but keeps the transition time while the status is the same.
pub(crate) fn replace_condition(old: &mut Map, mut new: Map) {
    const TRANSITION: &str = "lastTransitionTime";
    if old.get("status") == new.get("status")
        && let Some(time) = old.remove(TRANSITION)
    {
        new.insert(TRANSITION, time);
    }
    *old = new;
}

macro_rules! structure_type {
    ($name:ident, $doc:literal) => {
        #[doc = $doc]
        #[derive(Clone, Debug, Default, PartialEq, RefCast)]
        #[repr(transparent)]
        pub struct $name(pub(crate) Map);

        impl Struct for $name {
            #[inline]
            fn from_map(map: &Map) -> &Self {
                Self::ref_cast(map)
            }

            #[inline]
            fn from_map_mut(map: &mut Map) -> &mut Self {
                Self::ref_cast_mut(map)
            }

            #[inline]
            fn as_map(&self) -> &Map {
                &self.0
            }
        }

        impl Element for $name {
            type Ref<'a> = &'a $name;

            #[inline]
            fn read(value: &Value) -> Option<&Self> {
                value.as_map().map(Self::ref_cast)
            }

            #[inline]
            fn into_value(self) -> Value {
                Value::Map(self.0)
            }
        }
    };
}

/// Declares a kind. The caller imports `GroupVersionKind`, `Kind`, `Map`, `Object` and `RefCast`.
#[doc(hidden)]
#[macro_export]
macro_rules! kind {
    ($name:ident, $group:expr, $version:literal, $doc:literal) => {
        #[doc = $doc]
        #[derive(Clone, Debug, PartialEq, RefCast)]
        #[repr(transparent)]
        pub struct $name(Object);

        impl $name {
            /// An object with only a name and, unless that is empty, a namespace.
            #[inline]
            pub fn named(namespace: &str, name: &str) -> Self {
                let mut object = Self::default();
                object.0.set_namespace(namespace);
                object.0.set_name(name);
                object
            }
        }

        impl Default for $name {
            #[inline]
            fn default() -> Self {
                let kind = GroupVersionKind::of($group, $version, stringify!($name));
                $name(Object { kind, fields: Map::new() })
            }
        }

        impl std::ops::Deref for $name {
            type Target = Object;

            #[inline]
            fn deref(&self) -> &Object {
                &self.0
            }
        }

        impl std::ops::DerefMut for $name {
            #[inline]
            fn deref_mut(&mut self) -> &mut Object {
                &mut self.0
            }
        }

        impl Kind for $name {
            const GROUP: &'static str = $group;
            const VERSION: &'static str = $version;
            const KIND: &'static str = stringify!($name);

            #[inline]
            fn from_object(object: Object) -> Self {
                $name(object)
            }

            #[inline]
            fn from_ref(object: &Object) -> &Self {
                Self::ref_cast(object)
            }

            #[inline]
            fn into_object(self) -> Object {
                self.0
            }
        }
    };
}

macro_rules! conditions {
    ($condition:ty) => {
        /// The condition of a type.
        #[inline]
        pub fn condition(&self, type_: &str) -> Option<&$condition> {
            self.conditions().iter().find(|condition| condition.type_() == type_)
        }

        /// Adds a condition or replaces the one of its type. `lastTransitionTime` is kept while the status is unchanged.
        #[inline]
        pub fn set_condition(&mut self, condition: $condition) {
            if let Some(old) = self.conditions_mut().iter_mut().find(|old| old.type_() == condition.type_()) {
                return replace_condition(&mut old.0, condition.0);
            }
            self.conditions_mut().push(condition);
        }

        /// Removes the condition of a type.
        #[inline]
        pub fn remove_condition(&mut self, type_: &str) {
            self.conditions_mut().retain(|condition| condition.type_() != type_);
        }
    };
}

pub(crate) use {conditions, kind, structure_type};
