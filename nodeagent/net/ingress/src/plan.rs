//! What compiling Ingresses and Gateways takes and produces, apart from status.

use std::collections::BTreeMap;
use std::sync::Arc;

use fairlead_api::object::Object;
use fairlead_client::events::Reference;

use crate::backend::Backends;
use crate::config::Config;
use crate::holders::Holders;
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
    /// See [`Compiler::holders`]. They move into the tables at the end.
    holders: BTreeMap<u16, Holders>,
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

impl Compiler<'_> {
    /// A host that is served by HTTPS alone is also requested by plain HTTP, and the reverse. Other ports stand for themselves.
    fn holders_key(&self, port: u16) -> u16 {
        if port == self.config.https_port { self.config.http_port } else { port }
    }

    /// The holders of the hosts on a port.
    pub(crate) fn holders(&mut self, port: u16) -> &mut Holders {
        self.plan.holders.entry(self.holders_key(port)).or_default()
    }

    pub(crate) fn finish(mut self) -> Plan {
        let holders = std::mem::take(&mut self.plan.holders).into_iter().map(|(key, all)| (key, Arc::new(all)));
        let (holders, mut tables) = (BTreeMap::from_iter(holders), std::mem::take(&mut self.plan.tables));
        for (port, table) in &mut tables {
            table.holders = holders.get(&self.holders_key(*port)).cloned().unwrap_or_default();
        }
        Plan { tables, ..self.plan }
    }
}

/// Sorts objects, which are in the order of their keys, by who wins a conflict: the oldest.
pub(crate) fn oldest_first<T>(mut objects: Vec<T>, object: impl Fn(&T) -> &Object) -> Vec<T> {
    objects.sort_by_cached_key(|each| object(each).creation_timestamp().map(|time| time.seconds));
    objects
}
