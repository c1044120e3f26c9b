//! API traffic as the proxy sees it: requests, responses and watch streams.
//!
//! Responses and watch steps have a [`Side`], so that what the proxy injects or withholds is not blamed on the apiserver.

use serde::{Deserialize, Serialize};

use crate::is_default;
use crate::object::{Item, Key, Object};

/// The API verb of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verb {
    /// Reads one object.
    #[default]
    Get,
    /// Reads a collection.
    List,
    /// Watches a collection.
    Watch,
    /// `POST`, also to a subresource such as `binding` or `eviction`.
    Create,
    /// `PUT`.
    Update,
    /// `PATCH`, including server-side apply.
    Patch,
    /// Deletes one object.
    Delete,
    /// Deletes a collection.
    DeleteCollection,
}

impl Verb {
    /// Whether it can change the store.
    pub fn is_write(self) -> bool {
        !matches!(self, Verb::Get | Verb::List | Verb::Watch)
    }
}

/// What a read asks for by `resourceVersion`, `resourceVersionMatch` and `continue`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Version {
    /// No `resourceVersion`: a consistent read.
    #[default]
    Latest,
    /// `resourceVersion=0`.
    Any,
    /// A get or list not older than this; a watch from this.
    AtLeast(u64),
    /// A list with `resourceVersionMatch=Exact`, or with a `limit` and no match.
    Exact(u64),
    /// A later page of a list.
    Continue,
}

/// The objects that an informer selects.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// See [`crate::resource_name`].
    pub resource: String,
    /// Empty for all namespaces.
    #[serde(skip_serializing_if = "is_default")]
    pub namespace: String,
    /// The label selector.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: String,
    /// The field selector.
    #[serde(skip_serializing_if = "is_default")]
    pub fields: String,
}

/// A request for a resource, recorded when the proxy has received it and before it is forwarded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// From [`crate::Recorder::next_id`].
    pub id: u64,
    /// The name of the process that sent it.
    pub client: String,
    /// The apiserver that it is routed to.
    pub server: String,
    /// Its verb.
    pub verb: Verb,
    /// The object or collection. For a create the name is the body's, and empty with `generateName`.
    pub key: Key,
    /// Such as `status`, `binding`, `eviction` or `scale`.
    #[serde(skip_serializing_if = "is_default")]
    pub subresource: String,
    /// `labelSelector`.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: String,
    /// `fieldSelector`.
    #[serde(skip_serializing_if = "is_default")]
    pub fields: String,
    /// How fresh a read must be.
    #[serde(skip_serializing_if = "is_default")]
    pub version: Version,
    /// Whether a watch has `sendInitialEvents=true`.
    #[serde(skip_serializing_if = "is_default")]
    pub initial_events: bool,
    /// The UID that a write is conditional on: in the delete options, or in the metadata of the body or patch.
    #[serde(skip_serializing_if = "is_default")]
    pub if_uid: String,
    /// The resource version that a write is conditional on, from the same places.
    #[serde(skip_serializing_if = "is_default")]
    pub if_rv: Option<u64>,
    /// The header `fairlead-lease-epoch`: the Lease and its transitions.
    #[serde(skip_serializing_if = "is_default")]
    pub fence: Option<(Key, i64)>,
    /// Whether a write is a dry run.
    #[serde(skip_serializing_if = "is_default")]
    pub dry_run: bool,
    /// Whether a delete has `gracePeriodSeconds=0`.
    #[serde(skip_serializing_if = "is_default")]
    pub force: bool,
    /// The target node of a binding.
    #[serde(skip_serializing_if = "is_default")]
    pub node: String,
    /// The body of a create or update. Needed for Leases, optional otherwise.
    #[serde(skip_serializing_if = "is_default")]
    pub body: Option<Box<Object>>,
}

impl Request {
    /// What a list or watch selects, apart from [`Key::name`].
    pub fn scope(&self) -> Scope {
        Scope {
            resource: self.key.resource.clone(),
            namespace: self.key.namespace.clone(),
            labels: self.labels.clone(),
            fields: self.fields.clone(),
        }
    }
}

/// On which side of the proxy something was seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// The apiserver sent it and the proxy passed it on at once.
    #[default]
    Both,
    /// The apiserver sent it. The client gets it only if a `Client` record follows.
    Server,
    /// The client was given it: injected, repeated, or released after a delay.
    Client,
}

impl Side {
    /// Whether the apiserver sent it.
    pub fn is_sent(self) -> bool {
        self != Side::Client
    }

    /// Whether the client was given it.
    pub fn is_delivered(self) -> bool {
        self != Side::Server
    }
}

/// A response, recorded before the client can see it. A request has at most one for each side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// The request's id.
    pub id: u64,
    /// Who saw it.
    #[serde(skip_serializing_if = "is_default")]
    pub side: Side,
    /// The HTTP status, or 0 if the connection failed or the client gave up.
    pub code: u16,
    /// The `reason` of a failure; `ResourceVersionTooLarge` if that is among its causes.
    #[serde(skip_serializing_if = "is_default")]
    pub reason: String,
    /// The `message` of a failure, shortened.
    #[serde(skip_serializing_if = "is_default")]
    pub message: String,
    /// Whether it has a `Retry-After` header.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_after: bool,
    /// The returned object, if it is of the request's resource. For a `Status`, the name and UID of its details.
    #[serde(skip_serializing_if = "is_default")]
    pub object: Option<Item>,
    /// The returned list, if it could be decoded.
    #[serde(skip_serializing_if = "is_default")]
    pub list: Option<List>,
}

impl Response {
    /// Whether the status is 2xx.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.code)
    }
}

/// A list, or one page of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct List {
    /// The list's resource version.
    pub rv: u64,
    /// Its objects.
    pub items: Vec<Item>,
    /// Whether it has a `continue` token.
    #[serde(skip_serializing_if = "is_default")]
    pub more: bool,
}

/// One step of a watch stream, recorded before the client can see it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watch {
    /// The id of the watch request.
    pub id: u64,
    /// Who saw it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub side: Side,
    /// What it is.
    pub step: WatchStep,
}

/// The type of a watch event that has an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventType {
    /// `ADDED`.
    #[default]
    Added,
    /// `MODIFIED`.
    Modified,
    /// `DELETED`.
    Deleted,
}

/// What a watch stream carries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchStep {
    /// A change of an object.
    Event(EventType, Item),
    /// A bookmark.
    Bookmark {
        /// Its resource version.
        rv: u64,
        /// Whether it has the annotation `k8s.io/initial-events-end`.
        initial_events_end: bool,
    },
    /// An `ERROR` event.
    Error {
        /// The status code.
        code: u16,
        /// As [`Response::reason`].
        reason: String,
    },
    /// A frame that cannot be decoded.
    Undecodable,
    /// The stream is closed, by either end.
    End,
}
