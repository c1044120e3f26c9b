//! What compiling Ingresses and Gateways takes and produces, apart from status.

use std::collections::BTreeMap;

use fairlead_api::object::Object;
use fairlead_client::events::Reference;

use crate::backend::Backends;
use crate::config::Config;
use crate::referenced::Referenced;
use crate::table::Table;

/// A warning about an object, which becomes an event.
pub(crate) struct Problem {
    pub(crate) about: Reference,
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

#[derive(Default)]
pub(crate) struct Plan {
    /// The ports to listen on.
    pub(crate) tables: BTreeMap<u16, Table>,
    /// Which object needs which port.
    pub(crate) users: Vec<(u16, Reference)>,
    pub(crate) problems: Vec<Problem>,
}

impl Plan {
    pub(crate) fn warn(&mut self, about: &Object, reason: &'static str, message: String) {
        self.problems.push(Problem { about: about.into(), reason, message });
    }
}

pub(crate) struct Compiler<'a> {
    pub(crate) config: &'a Config,
    pub(crate) backends: &'a Backends,
    pub(crate) referenced: &'a mut Referenced,
    pub(crate) plan: Plan,
}

/// Sorts objects, which are in the order of their keys, by who wins a conflict: the oldest.
pub(crate) fn oldest_first<T>(mut objects: Vec<T>, object: impl Fn(&T) -> &Object) -> Vec<T> {
    objects.sort_by_cached_key(|each| object(each).creation_timestamp().map(|time| time.seconds));
    objects
}
