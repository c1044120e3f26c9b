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
#[doc(hidden)]
#[derive(Debug)]
pub struct Written<'a> {
    /// 0 if the outcome is unknown.
    pub revision: u64,
    /// The revision that it replaced; 0 for a new object.
    pub previous: u64,
    pub is_deleted: bool,
    /// When the store responded.
    pub end: Instant,
    pub kind: &'a GroupVersionKind,
    pub resource: &'a str,
    pub subresource: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
    pub user: &'a User,
    /// Has no id if the apiserver itself writes.
    pub call: &'a Call,
    pub summary: &'a Summary,
}

/// Records writes. Its methods do no I/O and cannot fail.
pub trait Recorder: fmt::Debug + Send + Sync {
    /// Called before each attempt to write `new`.
    fn summarize(&self, old: Option<&Object>, new: &Object) -> Summary;

    /// Called before the client gets its response.
    fn record(&self, written: &Written<'_>);
}
