//! The contract of a kind: what the apiserver asks before it stores or shows an object.
//!
//! ```text
//! decoded ─▶ default ─▶ (admission) ─▶ prepare_create | prepare_update ─▶ validate | validate_update ─▶ stored ─▶ cells
//! ```
//!
//! Objects are in the version in which the kind is stored; [`crate::strategy()`] says nothing of others, which are converted
//! before and after. Absent and zero are the same where Go holds a value (see `fairlead_api::object`).
//! Source: apiserver `pkg/registry/rest/{create,update,delete}.go`.

use std::fmt::Debug;

use fairlead_api::object::{Object, Value};
use fairlead_api::time::Instant;
use fairlead_api::user::User;

use crate::check::names;
pub(crate) use crate::errors::Errors;

/// Which part of an object a write is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    /// The object itself.
    Main,
    /// `status`.
    Status,
    /// `approval` of certificate signing requests.
    Approval,
    /// `finalize` of namespaces.
    Finalize,
    /// `ephemeralcontainers` of pods.
    EphemeralContainers,
    /// `resize` of pods.
    Resize,
}

/// What surrounds a write.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// Which part is written.
    pub part: Part,
    /// The server's time.
    pub now: Instant,
    /// Who asks.
    pub user: &'a User,
}

/// How writes to a kind behave beyond its fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Writes {
    /// A PUT may create.
    pub create_on_update: bool,
    /// A PUT need not say which resourceVersion it replaces.
    pub unconditional_update: bool,
}

impl Writes {
    /// A PUT must name the resourceVersion of an object that exists.
    pub const CONDITIONAL: Writes = Writes { create_on_update: false, unconditional_update: false };
}

/// What happens to dependents when a delete does not say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// The garbage collector deletes them.
    Background,
    /// They stay.
    Orphan,
}

/// How an object ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grace {
    /// At once, finalizers aside.
    None,
    /// It is given this many seconds; somebody else finishes.
    Seconds(i64),
}

/// When `metadata.generation` rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    /// The kind has none.
    None,
    /// When anything in `spec` changes.
    Spec,
    /// When anything outside `metadata` and `status` changes.
    Content,
    /// The kind's own `prepare_update` sees to it.
    Own,
}

/// When finalizers in metadata have to be Kubernetes' own or have a domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finalizers {
    /// Never: any word will do.
    Any,
    /// In new objects and in writes of the object itself: upstream asks nothing of those that are about `status`.
    Main,
    /// In every write.
    Every,
}

impl Finalizers {
    /// Whether a change of this part is judged.
    pub fn are_judged_in(self, part: Part) -> bool {
        self == Finalizers::Every || self == Finalizers::Main && part == Part::Main
    }
}

/// A cell of a table. Those that tell a time are kept as times: tables are cached, and ages pass.
#[derive(Clone, Debug, PartialEq)]
pub enum Cell {
    /// As it is.
    Value(Value),
    /// How long ago; `<unknown>` for none.
    Age(Option<Instant>),
    /// A text around an age, as in `3 (5m ago)`: before, instant, after.
    Since(String, Instant, String),
}

impl<V: Into<Value>> From<V> for Cell {
    fn from(value: V) -> Cell {
        Cell::Value(value.into())
    }
}

/// What decides about the objects of a kind. Everything has a default that suits most kinds.
pub trait Strategy: Debug + Send + Sync {
    /// How writes behave. Most kinds take a PUT without a resourceVersion, and are not created by one.
    fn writes(&self) -> Writes {
        Writes { create_on_update: false, unconditional_update: true }
    }

    /// When the generation rises.
    fn generation(&self) -> Generation {
        Generation::None
    }

    /// What becomes of dependents when a delete does not say.
    fn propagation(&self) -> Propagation {
        Propagation::Background
    }

    /// What is wrong with a name; `is_prefix` for `generateName`.
    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::dns_subdomain(name, is_prefix)
    }

    /// When finalizers are judged by more than their letters.
    fn finalizers(&self) -> Finalizers {
        Finalizers::Every
    }

    /// Fills in what is absent, as upstream's defaults of the stored version do. Runs on every object that is decoded, from
    /// requests and from the store, and does nothing the second time.
    fn default(&self, object: &mut Object) {
        let _ = object;
    }

    /// Clears what clients may not say at creation, and sets what the server says. The default clears `status`.
    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        let _ = context;
        object.fields.remove("status");
    }

    /// Restores from `old` what this write may not change. For [`Part::Status`] the default takes `status` alone from the new
    /// object, and metadata's server-set fields are restored by the caller.
    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        crate::generic::keep_other_part(context.part, object, old);
    }

    /// What is wrong with a new object, beyond its metadata.
    fn validate(&self, context: &Context<'_>, object: &Object) -> Errors {
        let _ = (context, object);
        Errors::new()
    }

    /// What is wrong with a change, beyond its metadata. The default asks [`Strategy::validate`] of the new object.
    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let _ = old;
        self.validate(context, object)
    }

    /// What the client should know though it is not wrong; `old` is the object before an update.
    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let _ = (object, old);
        Vec::new()
    }

    /// Why nobody may delete the object of this name; `None` for most. Whoever deletes a collection takes it along, as upstream.
    fn never_ends(&self, name: &str) -> Option<&'static str> {
        let _ = name;
        None
    }

    /// What whoever deletes should know, where a delete does not say what becomes of dependents.
    fn propagation_warning(&self) -> Option<&'static str> {
        None
    }

    /// Readies an object for its end, before it is looked at what holds it.
    fn prepare_end(&self, object: &mut Object, now: Instant) {
        let _ = (object, now);
    }

    /// How the object ends when a delete asks for `asked` seconds.
    fn grace(&self, object: &Object, asked: Option<i64>) -> Grace {
        let _ = (object, asked);
        Grace::None
    }

    /// Fields that a write to this part never owns in `managedFields`, as paths of names.
    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        match part {
            Part::Main => &[&["status"]],
            _ => &[&["spec"]],
        }
    }

    /// The object's row, one cell for each of `fairlead_api::table::columns`. The default suits the default columns.
    fn cells(&self, object: &Object) -> Vec<Cell> {
        crate::generic::default_cells(object)
    }

    /// The field of numbers by which the rows of a table are sorted; `None` leaves them in the order of their names.
    fn rows_by(&self) -> Option<[&'static str; 2]> {
        None
    }

    /// What the row says of the object as a whole, as `TableRow.conditions`: upstream does so for pods that are over, which
    /// clients print in another way.
    fn row_conditions(&self, object: &Object) -> Vec<Value> {
        let _ = object;
        Vec::new()
    }
}
