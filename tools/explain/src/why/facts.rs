//! What has been read from a cluster, and the entry points of the analysis.

use std::collections::BTreeMap;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::Object;
use fairlead_typed::Instant;
use fairlead_typed::core_v1::Pod;

use super::{Connection, Context, Report, Risk, Verdict, connection, deletion, examine, health, trial};

/// A read that a rule needs. A `resource` is spelled as for kubectl, and an empty `namespace` means all.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// The last lines that a container has written in the last minute.
    RecentLog { namespace: String, pod: String, container: String },
    /// One line for each node that this one cannot reach over the pods' network; no objects if it lacks the built-in network.
    UnreachableNodes { node: String },
    /// One line with the failure if the apiserver cannot connect to the node's port, or none.
    NodeConnection { node: String },
    /// One line if this user has the right, or none. Here `resource` is only the plural, and `name` may be empty.
    Access {
        user: String,
        groups: Vec<String>,
        verb: String,
        group: String,
        resource: String,
        namespace: String,
        name: String,
    },
}

/// The result of a [`Query`].
#[derive(Clone, Debug)]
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
    /// Whether to leave out the checks that cost requests for each healthy object.
    pub(super) is_survey: bool,
}

impl Facts {
    /// `kubectl` is how the commands in a report begin.
    pub fn new(now: Instant, kubectl: &str) -> Facts {
        Facts { now, kubectl: kubectl.to_owned(), results: BTreeMap::new(), is_survey: false }
    }

    /// Adds a result.
    pub fn insert(&mut self, query: Query, fact: Fact) {
        self.results.insert(query, fact);
    }

    /// Explains the state of an object. For the objects in a namespace, see [`super::Survey`].
    ///
    /// # Errors
    /// The next query, if the facts do not suffice.
    pub fn explain(&self, object: &Object) -> Result<Report, Box<Query>> {
        self.with_fixes(&|cx| judge(cx, object))
    }

    /// Like [`Facts::explain`], without fixes.
    pub(super) fn diagnose(&self, object: &Object) -> Result<Report, Box<Query>> {
        let cx = Context::new(self);
        let report = Report { remedies: Vec::new(), ..judge(&cx, object) };
        cx.finish(report)
    }

    fn with_fixes(&self, rules: &dyn Fn(&Context) -> Report) -> Result<Report, Box<Query>> {
        let cx = Context::new(self);
        let report = rules(&cx);
        let report = if cx.needs_more() { report } else { trial::vet(&cx, report, rules) };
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
        self.with_fixes(&|cx| in_scope(connection::explain(cx, from, to), from.namespace()))
    }
}

fn judge(cx: &Context, object: &Object) -> Report {
    let found = examine(cx, object).filter(|report| report.verdict != Verdict::Unchecked || cx.is_complete());
    let mut report = found.unwrap_or_else(|| health::faultless(cx, object));
    if report.verdict == Verdict::Unknown && report.evidence.is_empty() && !health::is_unread(&report) {
        report = report.evidence(cx.warnings(object));
    }
    in_scope(report, object.namespace())
}

/// What lies in another namespace than the object in question belongs to others.
fn in_scope(mut report: Report, namespace: &str) -> Report {
    for fix in report.remedies.iter_mut().filter(|fix| matches!(fix.risk, Risk::Low | Risk::ReplacesPods)) {
        if fix.object.as_ref().is_some_and(|object| object.namespace != namespace) {
            fix.risk = Risk::Shared;
        }
    }
    report
}
