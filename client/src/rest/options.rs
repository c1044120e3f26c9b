//! What can be said with a request: which objects, as of when, and under which conditions.
//!
//! Source: apimachinery `pkg/apis/meta/v1/types.go` (`ListOptions`, `DeleteOptions`, `PatchOptions`).

use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Map, Object, Value};
use form_urlencoded::Serializer;

/// As of when a list or a watch is wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum AsOf {
    /// The most recent state.
    #[default]
    Now,
    /// Whatever the server has at hand.
    Any,
    /// This resource version or a later one.
    NotOlderThan(String),
}

/// Which objects are wanted; an empty selector selects all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// A label selector, as in `app=web,tier!=db`.
    pub labels: String,
    /// A field selector, as in `spec.nodeName=a`.
    pub fields: String,
}

/// What to say with a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// Which objects.
    pub selection: Selection,
    /// As of when.
    pub as_of: AsOf,
    /// How many at once; 0 for all.
    pub limit: u32,
    /// Where the last page ended; empty for the first.
    pub continued: String,
}

/// What to say with a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// Which objects.
    pub selection: Selection,
    /// Changes after this resource version; the most recent state first when empty.
    pub after: String,
    /// The state first, as of then, and a bookmark that says where it ends.
    pub initial: Option<AsOf>,
    /// When the server is to end it; 0 leaves that to the server.
    pub seconds_max: u64,
}

/// What becomes of the objects that belong to a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They live on without it.
    Orphan,
    /// They are deleted afterwards.
    Background,
    /// They are deleted first.
    Foreground,
}

impl Propagation {
    fn word(self) -> &'static str {
        match self {
            Propagation::Orphan => "Orphan",
            Propagation::Background => "Background",
            Propagation::Foreground => "Foreground",
        }
    }
}

/// What to say with a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Only the object of this uid; any when empty.
    pub uid: String,
    /// Only while this is its resource version; any when empty.
    pub resource_version: String,
    /// How long it may take to end; the object's own time when `None`.
    pub grace_seconds: Option<i64>,
    /// What becomes of what belongs to it; the resource's default when `None`.
    pub propagation: Option<Propagation>,
}

/// A change to an object that need not be read first.
#[derive(Clone, Debug, PartialEq)]
pub enum Patch {
    /// Operations, RFC 6902.
    Json(Vec<Value>),
    /// What is to be different, RFC 7396.
    Merge(Map),
    /// The same with lists merged by their keys; built-in kinds only.
    Strategic(Map),
}

impl Patch {
    pub(super) fn body(&self) -> (&'static str, Vec<u8>) {
        let (media_type, value) = match self {
            Patch::Json(operations) => ("application/json-patch+json", Value::List(operations.clone())),
            Patch::Merge(map) => ("application/merge-patch+json", Value::Map(map.clone())),
            Patch::Strategic(map) => ("application/strategic-merge-patch+json", Value::Map(map.clone())),
        };
        let out = fairlead_api::json::to_vec(&value);
        (media_type, out)
    }
}

impl Selection {
    fn write(&self, query: &mut Serializer<'_, String>) {
        for (name, text) in [("labelSelector", &self.labels), ("fieldSelector", &self.fields)] {
            if !text.is_empty() {
                query.append_pair(name, text);
            }
        }
    }
}

impl AsOf {
    fn version(&self) -> &str {
        match self {
            AsOf::Now => "",
            AsOf::Any => "0",
            AsOf::NotOlderThan(version) => version,
        }
    }
}

fn query() -> Serializer<'static, String> {
    Serializer::new(String::new())
}

impl ListOptions {
    pub(super) fn query(&self) -> String {
        let mut query = query();
        self.selection.write(&mut query);
        if self.limit > 0 {
            query.append_pair("limit", &self.limit.to_string());
        }
        if !self.continued.is_empty() {
            // The token has its own resource version.
            query.append_pair("continue", &self.continued);
        } else if !self.as_of.version().is_empty() {
            query.append_pair("resourceVersion", self.as_of.version());
            if matches!(self.as_of, AsOf::NotOlderThan(_)) {
                query.append_pair("resourceVersionMatch", "NotOlderThan");
            }
        }
        query.finish()
    }
}

impl WatchOptions {
    pub(super) fn query(&self) -> String {
        let mut query = query();
        query.append_pair("watch", "true").append_pair("allowWatchBookmarks", "true");
        self.selection.write(&mut query);
        let version = self.initial.as_ref().map_or(self.after.as_str(), AsOf::version);
        if !version.is_empty() {
            query.append_pair("resourceVersion", version);
        }
        if self.initial.is_some() {
            query.append_pair("sendInitialEvents", "true").append_pair("resourceVersionMatch", "NotOlderThan");
        }
        if self.seconds_max > 0 {
            query.append_pair("timeoutSeconds", &self.seconds_max.to_string());
        }
        query.finish()
    }
}

impl DeleteOptions {
    /// Only that object, in the state in which it was seen.
    pub fn of(object: &Object) -> DeleteOptions {
        DeleteOptions {
            uid: object.uid().to_owned(),
            resource_version: object.resource_version().to_owned(),
            ..DeleteOptions::default()
        }
    }

    pub(super) fn body(&self) -> Vec<u8> {
        let mut fields = Map::new();
        if let Some(seconds) = self.grace_seconds {
            fields.insert("gracePeriodSeconds", seconds);
        }
        for (name, text) in [("uid", &self.uid), ("resourceVersion", &self.resource_version)] {
            if !text.is_empty() {
                fields.map_entry("preconditions").insert(name, text.as_str());
            }
        }
        if let Some(propagation) = self.propagation {
            fields.insert("propagationPolicy", propagation.word());
        }
        let options = Object { kind: GroupVersionKind::of("", "v1", "DeleteOptions"), fields };
        body::encode(&options, Form::Json).expect("everything has JSON")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_said_as_the_server_reads_them() {
        let list = ListOptions { as_of: AsOf::NotOlderThan("7".to_owned()), limit: 500, ..ListOptions::default() };
        assert_eq!(list.query(), "limit=500&resourceVersion=7&resourceVersionMatch=NotOlderThan");
        let next = ListOptions { continued: "abc".to_owned(), ..list };
        assert_eq!(next.query(), "limit=500&continue=abc");
        let selection = Selection { labels: "app=web".to_owned(), ..Selection::default() };
        let watch = WatchOptions { selection, initial: Some(AsOf::Now), ..WatchOptions::default() };
        assert_eq!(
            watch.query(),
            "watch=true&allowWatchBookmarks=true&labelSelector=app%3Dweb&sendInitialEvents=true&resourceVersionMatch=NotOlderThan"
        );
        let delete = DeleteOptions {
            uid: "u".to_owned(),
            propagation: Some(Propagation::Foreground),
            ..DeleteOptions::default()
        };
        assert_eq!(
            String::from_utf8(delete.body()).unwrap(),
            r#"{"kind":"DeleteOptions","apiVersion":"v1","preconditions":{"uid":"u"},"propagationPolicy":"Foreground"}"#
        );
    }
}
