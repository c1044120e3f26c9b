//! The interface through which the registry reports its writes to the change journal.

use std::fmt;

use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::Object;
use fairlead_api::user::User;
use tokio::time::Instant;

use crate::call::Call;

/// What a write changes, without the values.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Summary {
    /// The object's UID.
    pub uid: String,
    /// The UID of the owner that controls the object.
    pub owner: String,
    /// The changed paths, each followed by a line feed.
    pub paths: String,
    /// The conditions whose status changed, such as `Ready=True`, each followed by a line feed.
    pub conditions: String,
}

/// A write that the store has applied, or may have.
#[derive(Debug)]
pub struct Written<'a> {
    /// 0 if the outcome is unknown.
    pub revision: u64,
    /// The revision that it replaced; 0 for a new object.
    pub previous: u64,
    /// Whether it removed the object.
    pub is_deleted: bool,
    /// When the store responded.
    pub end: Instant,
    /// The object's kind.
    pub kind: &'a GroupVersionKind,
    /// The resource's plural name.
    pub resource: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    /// The object's name.
    pub name: &'a str,
    /// Who wrote.
    pub user: &'a User,
    /// Has no id if the apiserver itself writes.
    pub call: &'a Call,
    /// What changed.
    pub summary: &'a Summary,
}

/// Records writes. Its methods do no I/O and cannot fail.
pub trait Recorder: fmt::Debug + Send + Sync {
    /// Called before each attempt to write `new`.
    fn summarize(&self, old: Option<&Object>, new: &Object) -> Summary;

    /// Called before the client gets its response.
    fn record(&self, written: &Written<'_>);
}
