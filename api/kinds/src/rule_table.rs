//! Validation rules written as tables, and the search for duplicates that many of them need.

use std::collections::HashMap;
use std::hash::Hash;

use crate::check::Cursor;
use crate::strategy::Errors;

/// The type and the message of a validation error.
#[derive(Clone, Copy)]
pub(crate) enum Problem<'a> {
    Required(&'a str),
    Invalid(&'a str),
    Forbidden(&'a str),
    NotFound,
    Duplicate,
}

/// Reports each row whose condition holds, in order. A row is the condition, the field and the error.
pub(crate) fn report(errors: &mut Errors, rows: &[(bool, &Cursor<'_>, Problem<'_>)]) {
    for (_, field, problem) in rows.iter().filter(|(is_broken, ..)| *is_broken) {
        match *problem {
            Problem::Required(message) => field.required(errors, message),
            Problem::Invalid(message) => field.invalid(errors, message),
            Problem::Forbidden(message) => field.forbidden(errors, message),
            Problem::NotFound => field.not_found(errors),
            Problem::Duplicate => field.duplicate(errors),
        }
    }
}

pub(crate) fn has_all(list: &Cursor<'_>) -> bool {
    list.items().any(|each| each.text() == "*")
}

/// Complains when `*` stands with others.
pub(crate) fn all_alone(list: &Cursor<'_>, others: &str, errors: &mut Errors) {
    if list.len() > 1 && has_all(list) {
        list.invalid(errors, format!("if '*' is present, must not specify other {others}"));
    }
}

/// For each key, how many equal keys precede it.
pub(crate) fn occurrences<K: Hash + Eq>(keys: impl IntoIterator<Item = K>) -> impl Iterator<Item = usize> {
    let mut counts = HashMap::new();
    keys.into_iter().map(move |key| *counts.entry(key).and_modify(|count| *count += 1).or_insert(0))
}

/// For each element of a list, whether an earlier one has the same string in this field.
pub(crate) fn repeats<'c>(list: &'c Cursor<'_>, field: &'c str) -> impl Iterator<Item = bool> {
    occurrences(list.items_by(field).map(|(key, _)| key)).map(|earlier| earlier > 0)
}
