//! Typed views of list and map fields. An absent field reads as empty, and a field that becomes empty is removed.

use std::fmt;
use std::marker::PhantomData;

use fairlead_api::object::{Map, Value};

use crate::element::{Element, Struct};
use crate::generated::EMPTY;

/// A list field.
pub struct List<'a, T>(&'a [Value], PhantomData<fn() -> T>);

/// The elements of a [`List`].
pub struct Iter<'a, T>(std::slice::Iter<'a, Value>, PhantomData<fn() -> T>);

/// A map field, sorted by key.
pub struct Entries<'a, T>(&'a Map, PhantomData<fn() -> T>);

/// A list field that can be changed.
pub struct ListMut<'a, T> {
    parent: &'a mut Map,
    key: &'static str,
    element: PhantomData<fn() -> T>,
}

/// A map field that can be changed.
pub struct EntriesMut<'a, T> {
    parent: &'a mut Map,
    key: &'static str,
    element: PhantomData<fn() -> T>,
}

macro_rules! view {
    ($name:ident) => {
        impl<T> Clone for $name<'_, T> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<T> Copy for $name<'_, T> {}

        impl<T> PartialEq for $name<'_, T> {
            fn eq(&self, other: &Self) -> bool {
                self.0 == other.0
            }
        }

        impl<T> fmt::Debug for $name<'_, T> {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl<T> $name<'_, T> {
            /// The number of elements.
            pub fn len(self) -> usize {
                self.0.len()
            }

            /// Whether there are none.
            pub fn is_empty(self) -> bool {
                self.0.is_empty()
            }
        }
    };
}

view!(List);
view!(Entries);

impl<'a, T: Element> List<'a, T> {
    pub(crate) fn new(value: Option<&'a Value>) -> Self {
        List(value.and_then(Value::as_list).unwrap_or_default(), PhantomData)
    }

    /// The elements, in order.
    pub fn iter(self) -> Iter<'a, T> {
        Iter(self.0.iter(), PhantomData)
    }

    /// The element at an index.
    pub fn get(self, index: usize) -> Option<T::Ref<'a>> {
        T::read(self.0.get(index)?)
    }

    /// The first element.
    pub fn first(self) -> Option<T::Ref<'a>> {
        self.get(0)
    }
}

impl List<'_, String> {
    /// Whether it holds this string.
    pub fn contains(self, wanted: &str) -> bool {
        self.iter().any(|each| each == wanted)
    }
}

impl<'a, T: Element> IntoIterator for List<'a, T> {
    type Item = T::Ref<'a>;
    type IntoIter = Iter<'a, T>;

    fn into_iter(self) -> Iter<'a, T> {
        self.iter()
    }
}

impl<T> Clone for Iter<'_, T> {
    fn clone(&self) -> Self {
        Iter(self.0.clone(), PhantomData)
    }
}

impl<'a, T: Element> Iterator for Iter<'a, T> {
    type Item = T::Ref<'a>;

    fn next(&mut self) -> Option<T::Ref<'a>> {
        self.0.find_map(T::read)
    }
}

impl<'a, T: Element> DoubleEndedIterator for Iter<'a, T> {
    fn next_back(&mut self) -> Option<T::Ref<'a>> {
        self.0.by_ref().rev().find_map(T::read)
    }
}

impl<'a, T: Element> Entries<'a, T> {
    pub(crate) fn new(value: Option<&'a Value>) -> Self {
        Entries(value.and_then(Value::as_map).unwrap_or(&EMPTY), PhantomData)
    }

    /// The value of a key.
    pub fn get(self, key: &str) -> Option<T::Ref<'a>> {
        T::read(self.0.get(key)?)
    }

    /// Whether the key is there.
    pub fn contains_key(self, key: &str) -> bool {
        self.0.get(key).is_some()
    }

    /// Keys and values, sorted by key.
    pub fn iter(self) -> impl Iterator<Item = (&'a str, T::Ref<'a>)> {
        self.0.iter().filter_map(|(key, value)| Some((key, T::read(value)?)))
    }
}

impl<'a, T: Element> ListMut<'a, T> {
    pub(crate) fn new(parent: &'a mut Map, key: &'static str) -> Self {
        ListMut { parent, key, element: PhantomData }
    }

    /// Appends an element.
    pub fn push(&mut self, element: impl Into<T>) {
        let element = element.into().into_value();
        match self.parent.entry(self.key) {
            Value::List(elements) => elements.push(element),
            other => *other = Value::List(vec![element]),
        }
    }

    /// Keeps the elements for which `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(T::Ref<'_>) -> bool) {
        if let Some(Value::List(elements)) = self.parent.get_mut(self.key) {
            elements.retain(|element| T::read(element).is_some_and(&mut keep));
            if elements.is_empty() {
                self.parent.remove(self.key);
            }
        }
    }

    /// The elements, mutably.
    pub fn iter_mut(self) -> impl Iterator<Item = &'a mut T>
    where
        T: Struct,
    {
        let elements = match self.parent.get_mut(self.key) {
            Some(Value::List(elements)) => elements.as_mut_slice(),
            _ => &mut [],
        };
        elements.iter_mut().filter_map(Value::as_map_mut).map(T::from_map_mut)
    }
}

impl<'a, T: Element> EntriesMut<'a, T> {
    pub(crate) fn new(parent: &'a mut Map, key: &'static str) -> Self {
        EntriesMut { parent, key, element: PhantomData }
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: impl Into<String>, value: impl Into<T>) {
        self.parent.map_entry(self.key).insert(key.into(), value.into().into_value());
    }

    /// Removes a key.
    pub fn remove(&mut self, key: &str) {
        self.retain(|each| each != key);
    }

    /// Keeps the keys for which `keep` is true.
    pub fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        if let Some(Value::Map(entries)) = self.parent.get_mut(self.key) {
            entries.retain(|key, _| keep(key));
            if entries.is_empty() {
                self.parent.remove(self.key);
            }
        }
    }
}
