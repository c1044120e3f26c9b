//! The validation errors of one object. A small request can have millions, so only the first are kept whole.
//!
//! All are counted, and the later ones are known by a hash. So a validator still sees whether a step has failed, and an error that
//! the stored object has too never hides a new one.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use fairlead_api::field::{Error, Kind};

const KEPT_MAX: usize = 100;
/// No further error is kept once this is reached.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// Dereferences to the errors that were kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Errors {
    kept: Vec<Error>,
    kept_bytes: usize,
    omitted: Vec<u64>,
}

fn hash(Error { kind, field, bad_value, detail }: &Error) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((kind, field, bad_value, detail))
}

impl Errors {
    /// No errors.
    pub fn new() -> Errors {
        Errors::default()
    }

    /// The errors that `check` finds.
    pub(crate) fn of(check: impl FnOnce(&mut Errors)) -> Errors {
        let mut errors = Errors::new();
        check(&mut errors);
        errors
    }

    /// Adds one error.
    pub fn push(&mut self, error: Error) {
        if self.kept.len() < KEPT_MAX && self.kept_bytes < KEPT_BYTES_MAX {
            self.kept_bytes += error.field.len() + error.bad_value.as_ref().map_or(0, String::len) + error.detail.len();
            self.kept.push(error);
        } else {
            self.omitted.push(hash(&error));
        }
    }

    /// Adds the errors of another step, or of an iterator.
    pub fn extend(&mut self, more: impl Into<Errors>) {
        self.append(more.into());
    }

    fn append(&mut self, more: Errors) {
        more.kept.into_iter().for_each(|error| self.push(error));
        self.omitted.extend(more.omitted);
    }

    /// The number of all errors, kept or not.
    pub fn len(&self) -> usize {
        self.kept.len() + self.omitted.len()
    }

    /// Whether there is no error.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The errors for a response: those that were kept, and one that counts the others.
    pub fn listed(mut self) -> Vec<Error> {
        if !self.omitted.is_empty() {
            let detail = format!("{} more errors are not shown", self.omitted.len());
            self.kept.push(Error { kind: Kind::TooMany, field: "<nil>".to_owned(), bad_value: None, detail });
        }
        self.kept
    }

    /// Those that `before` does not have.
    pub(crate) fn without(mut self, before: &Errors) -> Errors {
        let known: HashSet<u64> = before.kept.iter().map(hash).chain(before.omitted.iter().copied()).collect();
        self.omitted.retain(|hash| !known.contains(hash));
        Errors {
            omitted: self.omitted,
            ..self.kept.into_iter().filter(|error| !known.contains(&hash(error))).collect()
        }
    }

    /// Each error twice, as upstream reports them where it validates twice.
    pub(crate) fn doubled(mut self) -> Errors {
        self.append(self.clone());
        self
    }

    pub(crate) fn sorted(mut self) -> Errors {
        self.kept.sort_by_cached_key(Error::to_string);
        self
    }
}

impl std::ops::Deref for Errors {
    type Target = [Error];

    fn deref(&self) -> &[Error] {
        &self.kept
    }
}

impl FromIterator<Error> for Errors {
    fn from_iter<I: IntoIterator<Item = Error>>(errors: I) -> Errors {
        let mut all = Errors::new();
        errors.into_iter().for_each(|error| all.push(error));
        all
    }
}

impl<I: IntoIterator<Item = Error>> From<I> for Errors {
    fn from(errors: I) -> Errors {
        errors.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use fairlead_api::field::Path;

    use super::*;

    fn errors(count: usize, value: &str) -> Errors {
        (0..count).map(|at| Error::invalid(&Path::new("a").index(at), value, "")).collect()
    }

    #[test]
    fn all_errors_are_counted_and_few_are_listed() {
        for (count, bytes, listed) in [(0, 1, 0), (100, 1, 100), (101, 1, 101), (5_000, 1, 101), (50, 40_000, 3)] {
            let mut all = Errors::new();
            all.extend(errors(count, &"x".repeat(bytes)));
            assert_eq!((all.len(), all.listed().len()), (count, listed));
        }
        assert!(errors(500, "").listed()[100].to_string().ends_with("400 more errors are not shown"));
    }

    #[test]
    fn stored_errors_beyond_the_limit_are_excused_and_hide_no_new_one() {
        assert!(errors(500, "").without(&errors(500, "")).is_empty());
        let new = errors(501, "").without(&errors(500, ""));
        assert_eq!((new.len(), new.listed().len()), (1, 1));
    }
}
