//! A value and where it stands, so that a complaint names its field without anybody spelling paths.
//!
//! ```
//! use fairlead_api::object::{Map, Value};
//! use fairlead_kinds::Errors;
//! use fairlead_kinds::check::Cursor;
//!
//! let spec: Map = [("replicas", -1i64)].into_iter().collect();
//! let (spec, mut errors) = (Cursor::new("spec", Value::Map(spec)), Errors::new());
//! let replicas = spec.get("replicas");
//! if replicas.int() < 0 {
//!     replicas.invalid(&mut errors, "must be greater than or equal to 0");
//! }
//! assert_eq!(errors[0].to_string(), "spec.replicas: Invalid value: -1: must be greater than or equal to 0");
//! ```

use std::borrow::Cow;
use std::cell::OnceCell;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Map, Object, Value};

use crate::strategy::Errors;

static NULL: Value = Value::Null;

/// What a value is reached from, and by which step.
#[derive(Clone, Copy, Debug)]
enum Place<'v> {
    /// From nowhere: the path was given.
    Given,
    /// From an object.
    Root(&'v str),
    /// Where another one is.
    Same(&'v Cursor<'v>),
    Field(&'v Cursor<'v>, &'v str),
    Element(&'v Cursor<'v>, usize),
    Key(&'v Cursor<'v>, &'v str),
}

/// A value, or its absence, at a path. The path is made when somebody asks for it, which good objects never do.
#[derive(Clone, Debug)]
pub struct Cursor<'v> {
    place: Place<'v>,
    path: OnceCell<Path>,
    value: Cow<'v, Value>,
}

impl<'v> Cursor<'v> {
    /// A value of its own.
    pub fn new(path: &str, value: Value) -> Cursor<'static> {
        Cursor { place: Place::Given, path: OnceCell::from(Path::new(path)), value: Cow::Owned(value) }
    }

    /// A value that stands somewhere.
    pub fn at(path: Path, value: Option<&'v Value>) -> Cursor<'v> {
        Cursor { path: OnceCell::from(path), ..Cursor::placed(Place::Given, value) }
    }

    /// A field of an object, as in `spec`.
    pub fn field(object: &'v Object, name: &'v str) -> Cursor<'v> {
        Cursor::placed(Place::Root(name), object.fields.get(name))
    }

    fn placed(place: Place<'v>, value: Option<&'v Value>) -> Cursor<'v> {
        Cursor { place, path: OnceCell::new(), value: Cow::Borrowed(value.unwrap_or(&NULL)) }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.path.get_or_init(|| match self.place {
            Place::Given => Path::default(),
            Place::Root(name) => Path::new(name),
            Place::Same(other) => other.path().clone(),
            Place::Field(parent, name) => parent.path().child(name),
            Place::Element(parent, at) => parent.path().index(at),
            Place::Key(parent, key) => parent.path().key(key),
        })
    }

    /// What it is; null for nothing.
    pub fn value(&self) -> &Value {
        &self.value
    }

    /// A field of it, there or not.
    pub fn get<'c>(&'c self, name: &'c str) -> Cursor<'c> {
        self.get_as(name, name)
    }

    /// A field of it that complaints call otherwise, as upstream does here and there.
    pub fn get_as<'c>(&'c self, name: &str, called: &'c str) -> Cursor<'c> {
        Cursor::placed(Place::Field(self, called), self.map().and_then(|map| map.get(name)))
    }

    /// A value of it if it is a map from text, there or not.
    pub fn key<'c>(&'c self, key: &'c str) -> Cursor<'c> {
        Cursor::placed(Place::Key(self, key), self.map().and_then(|map| map.get(key)))
    }

    /// Another value where this one stands.
    pub fn with<'c>(&'c self, value: Option<&'c Value>) -> Cursor<'c> {
        Cursor::placed(Place::Same(self), value)
    }

    /// Whether it has that field.
    pub fn has(&self, name: &str) -> bool {
        self.map().is_some_and(|map| map.get(name).is_some())
    }

    /// Whether there is nothing; for what Go holds by value, zero is nothing too.
    pub fn is_absent(&self) -> bool {
        matches!(*self.value, Value::Null)
    }

    /// Whether there is something.
    pub fn is_present(&self) -> bool {
        !self.is_absent()
    }

    /// The text; empty when there is none.
    pub fn text(&self) -> &str {
        self.value.as_str().unwrap_or_default()
    }

    /// The integer; 0 when there is none.
    pub fn int(&self) -> i64 {
        self.value.as_int().unwrap_or_default()
    }

    /// The truth value; false when there is none.
    pub fn truth(&self) -> bool {
        self.value.as_bool().unwrap_or_default()
    }

    /// The map, if it is one.
    pub fn map(&self) -> Option<&Map> {
        self.value.as_map()
    }

    /// How many elements or entries it has.
    pub fn len(&self) -> usize {
        match &*self.value {
            Value::List(elements) => elements.len(),
            Value::Map(map) => map.len(),
            _ => 0,
        }
    }

    /// Whether it has no elements or entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its elements, if it is a list.
    pub fn items(&self) -> impl Iterator<Item = Cursor<'_>> {
        let elements = self.value.as_list().unwrap_or_default();
        elements.iter().enumerate().map(|(at, value)| Cursor::placed(Place::Element(self, at), Some(value)))
    }

    /// Its elements, each with the text of one of its fields, which outlives the element's cursor.
    pub fn items_by<'c>(&'c self, field: &'c str) -> impl Iterator<Item = (&'c str, Cursor<'c>)> {
        let elements = self.value.as_list().unwrap_or_default();
        let texts =
            elements.iter().map(move |value| value.as_map().and_then(|map| map.text(field)).unwrap_or_default());
        texts.zip(self.items())
    }

    /// Its elements that are text, if it is a list.
    pub fn texts(&self) -> impl Iterator<Item = &str> {
        self.value.as_list().unwrap_or_default().iter().filter_map(Value::as_str)
    }

    /// Its entries, if it is a map from text.
    pub fn entries(&self) -> impl Iterator<Item = (&str, Cursor<'_>)> {
        let entries = self.map().into_iter().flat_map(Map::iter);
        entries.map(|(key, value)| (key, Cursor::placed(Place::Key(self, key), Some(value))))
    }

    /// What a complaint shows: absent text is `""`, as Go's zero value.
    fn shown(&self) -> Value {
        if self.is_absent() { Value::from("") } else { self.value.clone().into_owned() }
    }

    /// Complains that it is missing.
    pub fn required(&self, errors: &mut Errors, detail: impl Into<String>) {
        errors.push(Error::required(self.path(), detail));
    }

    /// Complains that it is malformed.
    pub fn invalid(&self, errors: &mut Errors, detail: impl Into<String>) {
        errors.push(Error::invalid(self.path(), self.shown(), detail));
    }

    /// Complains that a number is malformed: absent is 0.
    pub fn invalid_number(&self, errors: &mut Errors, detail: impl Into<String>) {
        errors.push(Error::invalid(self.path(), self.int(), detail));
    }

    /// Complains that it is malformed, where Go holds a list, a map or a pointer: nothing is shown as null.
    pub fn invalid_whole(&self, errors: &mut Errors, detail: impl Into<String>) {
        errors.push(Error::invalid(self.path(), self.value.clone().into_owned(), detail));
    }

    /// Complains that it is malformed, once for each reason.
    pub fn invalid_each(&self, errors: &mut Errors, details: impl IntoIterator<Item = String>) {
        errors.extend(details.into_iter().map(|detail| Error::invalid(self.path(), self.shown(), detail)));
    }

    /// Complains that it must not be there, or not like this.
    pub fn forbidden(&self, errors: &mut Errors, detail: impl Into<String>) {
        errors.push(Error::forbidden(self.path(), detail));
    }

    /// Complains that it is there twice.
    pub fn duplicate(&self, errors: &mut Errors) {
        errors.push(Error::duplicate(self.path(), self.shown()));
    }

    /// Complains that what it names is not there.
    pub fn not_found(&self, errors: &mut Errors) {
        errors.push(Error::not_found(self.path(), self.shown()));
    }

    /// Complains unless it is one of these, which must be in the order in which upstream prints them: sorted.
    pub fn one_of(&self, errors: &mut Errors, supported: &[&str]) {
        if !supported.contains(&self.text()) {
            errors.push(Error::not_supported(self.path(), self.shown(), supported));
        }
    }

    /// The same, and that it is missing when it is. Empty text is missing, as where Go holds a value.
    pub fn required_one_of(&self, errors: &mut Errors, supported: &[&str]) {
        match self.text() {
            "" => self.required(errors, ""),
            _ => self.one_of(errors, supported),
        }
    }

    /// The same where Go holds a pointer: empty text is there, and none of these.
    pub fn present_one_of(&self, errors: &mut Errors, supported: &[&str]) {
        match self.is_absent() {
            true => self.required(errors, ""),
            false => self.one_of(errors, supported),
        }
    }

    /// Complains when it is below zero.
    pub fn not_negative(&self, errors: &mut Errors) {
        if self.int() < 0 {
            self.invalid(errors, "must be greater than or equal to 0");
        }
    }

    /// Complains when it is not what it was.
    pub fn immutable(&self, errors: &mut Errors, old: &Cursor<'_>) {
        if self.value != old.value {
            self.invalid(errors, "field is immutable");
        }
    }
}
