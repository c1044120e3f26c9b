//! What has been read from a cluster, and the entry points of the analysis.

use std::collections::BTreeMap;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::Object;
use fairlead_typed::Instant;
use fairlead_typed::core_v1::Pod;

use super::{Connection, Context, Report, Verdict, connection, deletion, examine, id, unknown};

/// A read that a rule needs. A `resource` is spelled as for kubectl, and an empty `namespace` means all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described above")]
pub enum Query {
    /// One object; none if it does not exist.
    Get { resource: String, namespace: String, name: String },
    /// All objects that match a label selector and a field selector.
    List { resource: String, namespace: String, labels: String, fields: String },
    /// The metadata of some objects, for hints.
    Sample { resource: String, namespace: String },
    /// The last lines of a container's log.
    Log { namespace: String, pod: String, container: String, previous: bool },
    /// From the change journal: one line such as "by alice at TIME", or none.
    Deletion { resource: String, namespace: String, name: String },
}

/// The result of a [`Query`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Fact {
    /// The objects found.
    Objects(Vec<Object>),
    /// Lines of text.
    Lines(Vec<String>),
    /// The read failed, for this reason.
    Unavailable(String),
}

/// The results of the queries so far.
#[derive(Debug)]
pub struct Facts {
    pub(super) now: Instant,
    pub(super) kubectl: String,
    pub(super) results: BTreeMap<Query, Fact>,
}

impl Facts {
    /// `kubectl` is how the commands in a report begin.
    pub fn new(now: Instant, kubectl: &str) -> Facts {
        Facts { now, kubectl: kubectl.to_owned(), results: BTreeMap::new() }
    }

    /// Adds a result.
    pub fn insert(&mut self, query: Query, fact: Fact) {
        self.results.insert(query, fact);
    }

    /// Explains the state of an object.
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn explain(&self, object: &Object) -> Result<Report, Box<Query>> {
        let cx = Context::new(self);
        let mut report = examine(&cx, object).unwrap_or_else(|| match cx.is_complete() {
            true => Report::new(Verdict::Healthy, "Healthy", format!("{} is healthy", id(object))),
            false => unknown(format!("nothing is wrong with {} in what could be read", id(object))),
        });
        if report.verdict == Verdict::Unknown && report.evidence.is_empty() {
            report = report.evidence(cx.warnings(object));
        }
        cx.finish(report)
    }

    /// Explains why an object does not exist.
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn explain_absence(&self, kind: &GroupVersionKind, namespace: &str, name: &str) -> Result<Report, Box<Query>> {
        let cx = Context::new(self);
        let report = deletion::gone(&cx, kind, namespace, name);
        cx.finish(report)
    }

    /// Explains what blocks a connection.
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn explain_connection(&self, from: &Pod, to: &Connection) -> Result<Report, Box<Query>> {
        let cx = Context::new(self);
        let report = connection::explain(&cx, from, to);
        cx.finish(report)
    }
}
