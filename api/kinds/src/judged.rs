//! A kind's strategy with a judge beside it, for what only another crate can tell: whether expressions can be read, say.
//!
//! Promises: whatever the strategy decides holds, and the judge only adds to what is wrong.

use std::fmt::Debug;

use fairlead_api::object::{Object, Value};
use fairlead_api::time::Instant;

use crate::strategy::{Cell, Context, Errors, Finalizers, Generation, Grace, Part, Propagation, Strategy, Writes};

/// Asks more of objects than their strategy does.
pub trait Judge: Debug + Send + Sync {
    /// Adds what is wrong; `old` is the object before an update.
    fn judge(&self, object: &Object, old: Option<&Object>, errors: &mut Errors);

    /// Readies an object for its end.
    fn prepare_end(&self, object: &mut Object, now: Instant) {
        let _ = (object, now);
    }
}

/// What decides about a kind: its strategy, and then the judge.
#[derive(Debug)]
pub struct Judged<J>(pub &'static dyn Strategy, pub J);

impl<J: Judge> Strategy for Judged<J> {
    fn writes(&self) -> Writes {
        self.0.writes()
    }

    fn generation(&self) -> Generation {
        self.0.generation()
    }

    fn propagation(&self) -> Propagation {
        self.0.propagation()
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        self.0.name_problems(name, is_prefix)
    }

    fn finalizers(&self) -> Finalizers {
        self.0.finalizers()
    }

    fn default(&self, object: &mut Object) {
        self.0.default(object);
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        self.0.prepare_create(context, object);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        self.0.prepare_update(context, object, old);
    }

    fn validate(&self, context: &Context<'_>, object: &Object) -> Errors {
        let mut errors = self.0.validate(context, object);
        self.1.judge(object, None, &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = self.0.validate_update(context, object, old);
        if context.part == Part::Main {
            self.1.judge(object, Some(old), &mut errors);
        }
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        self.0.warnings(object, old)
    }

    fn never_ends(&self, name: &str) -> Option<&'static str> {
        self.0.never_ends(name)
    }

    fn propagation_warning(&self) -> Option<&'static str> {
        self.0.propagation_warning()
    }

    fn prepare_end(&self, object: &mut Object, now: Instant) {
        self.0.prepare_end(object, now);
        self.1.prepare_end(object, now);
    }

    fn grace(&self, object: &Object, asked: Option<i64>) -> Grace {
        self.0.grace(object, asked)
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        self.0.reset_fields(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        self.0.cells(object)
    }

    fn rows_by(&self) -> Option<[&'static str; 2]> {
        self.0.rows_by()
    }

    fn row_conditions(&self, object: &Object) -> Vec<Value> {
        self.0.row_conditions(object)
    }
}
