//! The requests and responses of an API server in memory.

use std::collections::HashMap;
use std::convert::Infallible;

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::selector::{Fields, Labels, attributes};
use fairlead_api::status::Status;
use fairlead_typed::metadata;
use futures::{Stream, StreamExt as _};
use http::{Response, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Frame;

use super::objects::{Change, Objects};
use crate::cache::Key;
use crate::rest::Resource;

/// The body of a response.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// What a URL names.
#[derive(Debug)]
pub struct Target {
    /// The resource.
    pub resource: Resource,
    /// The object; its name is empty for a collection.
    pub key: Key,
    /// The subresource, or nothing.
    pub subresource: String,
    /// The parameters.
    pub query: HashMap<String, String>,
}

impl Target {
    /// Reads a URL such as `/api/v1/namespaces/a/pods/b/status`. `NotFound` unless it is of one of `resources`.
    pub fn parse(uri: &Uri, resources: &[Resource]) -> Result<Target, Status> {
        let segments: Vec<&str> = uri.path().split('/').skip(1).collect();
        let (group, version, rest) = match segments.as_slice() {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return Err(Status::no_such_resource()),
        };
        let is_in_group = |each: &&Resource| each.group_version.group == group && each.group_version.version == version;
        let find = |name: &str| resources.iter().filter(is_in_group).find(|each| each.name == name);
        let (namespace, rest) = match rest {
            ["namespaces", namespace, name, ..] if find(name).is_some() => (*namespace, &rest[2..]),
            rest => ("", rest),
        };
        let segment = |at: usize| rest.get(at).copied().unwrap_or_default();
        Ok(Target {
            resource: find(segment(0)).ok_or_else(Status::no_such_resource)?.clone(),
            key: Key::new(namespace, &segment(1).replace("%20", " ")),
            subresource: segment(2).into(),
            query: form_urlencoded::parse(uri.query().unwrap_or("").as_bytes()).into_owned().collect(),
        })
    }

    /// A parameter; empty if it is absent.
    pub fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    /// The objects that the namespace and the selectors pick, or `BadRequest`.
    pub fn selection(&self) -> Result<Selection, Status> {
        Ok(Selection {
            resource: self.resource.clone(),
            namespace: self.key.namespace().to_owned(),
            labels: Labels::parse(self.parameter("labelSelector")).map_err(Status::bad_request)?,
            fields: Fields::parse(self.parameter("fieldSelector")).map_err(Status::bad_request)?,
        })
    }
}

/// Which objects a list or a watch is about.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Their resource.
    pub resource: Resource,
    namespace: String,
    labels: Labels,
    fields: Fields,
}

impl Selection {
    fn matches(&self, object: &Object) -> bool {
        let attributes = attributes::of(&object.kind).iter();
        let values: Vec<_> = attributes.map(|each| (each.label, attributes::value(each, &object.fields))).collect();
        let field = |label: &str| match label {
            "metadata.name" => object.name(),
            "metadata.namespace" => object.namespace(),
            _ => values.iter().find(|(each, _)| *each == label).map_or("", |(_, value)| value),
        };
        (self.namespace.is_empty() || self.namespace == object.namespace())
            && self.labels.matches(|key| metadata(object).labels().get(key))
            && self.fields.matches(field)
    }

    /// The selected objects.
    pub fn of<'a>(&'a self, objects: &'a Objects) -> impl Iterator<Item = &'a Object> {
        objects.list(&self.resource).filter(|object| self.matches(object))
    }

    /// The response to a list.
    pub fn list(&self, objects: &Objects) -> Object {
        let kind = self.resource.group_version.kind(format!("{}List", self.resource.kind));
        let mut list = Object { kind, fields: Map::new() };
        let items: Vec<Value> = self.of(objects).map(|object| object.fields.clone().into()).collect();
        list.fields.insert("items", items);
        list.set_resource_version(&objects.revision().to_string());
        list
    }

    /// The events that stream the current state, the last of which is the bookmark that ends it.
    pub fn initial_events(&self, objects: &Objects) -> Vec<Bytes> {
        let mut bookmark = Object { kind: self.resource.gvk(), fields: Map::new() };
        bookmark.set_resource_version(&objects.revision().to_string());
        bookmark.metadata_mut().map_entry("annotations").insert("k8s.io/initial-events-end", "true");
        self.of(objects).map(|object| event("ADDED", object)).chain([event("BOOKMARK", &bookmark)]).collect()
    }

    /// The event that a change is to a watch, if any.
    pub fn event(&self, change: &Change) -> Option<Bytes> {
        let is_selected = |object| change.resource == self.resource && self.matches(object);
        let was_selected = change.old.as_ref().is_some_and(is_selected);
        let kind = match (was_selected, !change.is_deletion && is_selected(&change.object)) {
            (false, false) => return None,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };
        Some(event(kind, &change.object))
    }
}

pub(super) fn event(kind: &str, object: &Object) -> Bytes {
    [format!(r#"{{"type":"{kind}","object":"#).as_bytes(), &json::encode(object, None), b"}\n"].concat().into()
}

/// The object in a request's JSON body, or `BadRequest`.
pub fn decode(body: &[u8], kind: Option<&GroupVersionKind>) -> Result<Object, Status> {
    let body = body::decode(body, Form::Json, kind, Unknown::Ignore);
    body.map(|body| body.object).map_err(|error| Status::bad_request(error.to_string()))
}

/// An object as a response, with its code if it is a `Status`.
pub fn respond(object: &Object) -> Response<Body> {
    let code = Status::of_object(object).map_or(200, |status| status.code.max(200));
    let body = Full::new(json::encode(object, None).into()).boxed_unsync();
    Response::builder().status(code).body(body).expect("a status has a valid code")
}

/// The response to a watch.
pub fn respond_with_events(events: impl Stream<Item = Bytes> + Send + 'static) -> Response<Body> {
    Response::new(StreamBody::new(events.map(|event| Ok(Frame::data(event)))).boxed_unsync())
}

/// The aggregated discovery of these resources with their verbs, if the path is `/api` or `/apis`.
pub fn discovery<'a>(path: &str, resources: impl Iterator<Item = (&'a Resource, Vec<Value>)>) -> Option<Object> {
    let is_core = ["/apis", "/api"].iter().position(|root| *root == path)? == 1;
    let mut groups: Vec<(GroupVersion, Vec<Value>)> = Vec::new();
    for (resource, verbs) in resources.filter(|(each, _)| each.group_version.group.is_empty() == is_core) {
        let mut offer = Map::new();
        offer.insert("resource", resource.name.to_string());
        offer.insert("scope", if resource.namespaced { "Namespaced" } else { "Cluster" });
        offer.map_entry("responseKind").insert("kind", resource.kind.to_string());
        offer.insert("verbs", verbs);
        match groups.iter_mut().find(|(version, _)| *version == resource.group_version) {
            Some((_, offers)) => offers.push(offer.into()),
            None => groups.push((resource.group_version.clone(), vec![offer.into()])),
        }
    }
    let groups = groups.into_iter().map(|(version, offers)| {
        let mut each = Map::new();
        each.insert("version", version.version.to_string());
        each.insert("freshness", "Current");
        each.insert("resources", offers);
        let mut group = Map::new();
        group.map_entry("metadata").insert("name", version.group.to_string());
        group.insert("versions", vec![Value::Map(each)]);
        Value::Map(group)
    });
    let mut fields = Map::new();
    fields.insert("items", groups.collect::<Vec<_>>());
    Some(Object { kind: GroupVersionKind::of("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList"), fields })
}

/// Whether a request line contains all of the space-separated `words`.
pub fn has_words(line: &str, words: &str) -> bool {
    words.split(' ').all(|word| line.contains(word))
}
