//! The fake server's requests and answers.

use std::time::Duration;

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use futures::stream::{self, Stream, StreamExt as _};
use http::{Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};

use super::store::{Deletion, Store, merge};
use super::{Server, has_all, lock};
use crate::cache::Key;
use crate::rest::Resource;

type Body = UnsyncBoxBody<Bytes, std::convert::Infallible>;

/// What a path stands for.
struct Place {
    resource: Resource,
    key: Key,
    subresource: String,
}

/// What a query says, of what is understood.
#[derive(Default)]
struct Query {
    watch: bool,
    version: u64,
    initial: bool,
    /// When a watch ends; never when 0.
    seconds: u64,
    /// The one selector that is understood: `metadata.name=a`.
    name: Option<String>,
}

fn text(object: &Object) -> Vec<u8> {
    body::encode(object, Form::Json).expect("everything has JSON")
}

fn answer(object: &Object) -> Response<Body> {
    let status = Status::of_object(object).map_or(200, |status| if status.code == 0 { 200 } else { status.code });
    let mut response = Response::new(Full::new(Bytes::from(text(object))).boxed_unsync());
    *response.status_mut() = StatusCode::from_u16(status).expect("a status of HTTP");
    response
}

/// Which objects of a resource are wanted.
#[derive(Clone)]
struct Wanted {
    namespace: String,
    name: Option<String>,
}

impl Wanted {
    fn has(&self, object: &Object) -> bool {
        (self.namespace.is_empty() || object.namespace() == self.namespace)
            && self.name.as_deref().is_none_or(|name| object.name() == name)
    }
}

impl Query {
    fn parse(query: &str) -> Result<Query, Status> {
        let mut found = Query::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            match name.as_ref() {
                "watch" => found.watch = value == "true",
                "resourceVersion" => found.version = value.parse().unwrap_or_default(),
                "sendInitialEvents" => found.initial = value == "true",
                "timeoutSeconds" => found.seconds = value.parse().unwrap_or_default(),
                "fieldSelector" if value.starts_with("metadata.name=") => {
                    found.name = value.split_once('=').map(|(_, name)| name.to_owned());
                }
                "labelSelector" | "fieldSelector" => return Err(Status::bad_request("no such selectors here")),
                _ => {}
            }
        }
        Ok(found)
    }
}

/// `/api/v1/namespaces/a/pods/b/status`, and a resource.
fn place(path: &str, resources: &[Resource]) -> Option<Place> {
    let words: Vec<&str> = path.split('/').skip(1).collect();
    let (version, rest) = match words.as_slice() {
        ["api", version, rest @ ..] => (GroupVersion::parse(version).ok()?, rest),
        ["apis", group, version, rest @ ..] => (GroupVersion::parse(&format!("{group}/{version}")).ok()?, rest),
        _ => return None,
    };
    let find = |name: &str| resources.iter().find(|each| each.group_version == version && each.name == name).cloned();
    let (namespace, rest) = match rest {
        ["namespaces", namespace, name, rest @ ..] if find(name).is_some() => (*namespace, [&[*name], rest].concat()),
        rest => ("", rest.to_vec()),
    };
    let word = |at: usize| rest.get(at).copied().unwrap_or_default();
    let name = word(1).replace("%20", " ");
    Some(Place { resource: find(word(0))?, key: Key::new(namespace, &name), subresource: word(2).to_owned() })
}

impl Server {
    /// Answers a request that takes `delay` to arrive.
    pub(super) async fn answer(&self, request: Request<Incoming>, delay: Duration) -> Response<Body> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        tokio::time::sleep(delay).await;
        let line = format!("{method} {}", uri.path_and_query().map_or("", |all| all.as_str()));
        let refused = {
            let mut log = lock(&self.0.log);
            log.requests.push(line.clone());
            log.refused.clone().filter(|(words, _)| has_all(&line, words))
        };
        let merged = request.headers().get("content-type").is_some_and(|kind| kind == "application/merge-patch+json");
        let body = request.into_body().collect().await;
        let done = match (refused, body) {
            (Some((_, status)), _) => Err(status),
            (None, Err(error)) => Err(Status::bad_request(error.to_string())),
            (None, Ok(_)) if method == Method::PATCH && !merged => {
                Err(Status::unsupported_media_type(&["application/merge-patch+json"]))
            }
            (None, Ok(body)) => self.done(&method, &uri, &body.to_bytes()),
        };
        done.unwrap_or_else(|status| answer(&status.to_object()))
    }

    fn done(&self, method: &Method, uri: &http::Uri, body: &[u8]) -> Result<Response<Body>, Status> {
        if matches!(uri.path(), "/api" | "/apis") {
            return Ok(answer(&discovery(lock(&self.0.store).served(), uri.path() == "/api")));
        }
        let found = place(uri.path(), lock(&self.0.store).served());
        let Place { resource, key, subresource } = found.ok_or_else(Status::no_such_resource)?;
        let query = Query::parse(uri.query().unwrap_or_default())?;
        let wanted = Wanted { namespace: key.namespace().to_owned(), name: query.name.clone() };
        let decoded = |kind: GroupVersionKind| {
            let body = body::decode(body, Form::Json, Some(&kind), Unknown::Ignore);
            body.map(|body| body.object).map_err(|error| Status::bad_request(error.to_string()))
        };
        match (method.as_str(), key.name().is_empty()) {
            ("GET", true) if query.watch => self.watched(resource, wanted, &query),
            ("GET", true) => {
                let store = lock(&self.0.store);
                let items = store.list(&resource).filter(|object| wanted.has(object));
                let items = items.map(|object| Value::Map(object.fields.clone()));
                let mut fields = Map::new();
                fields.insert("items", items.collect::<Vec<_>>());
                let kind = resource.group_version.kind(format!("{}List", resource.kind));
                let mut list = Object { kind, fields };
                list.set_resource_version(&store.revision().to_string());
                Ok(answer(&list))
            }
            ("GET", false) => {
                let store = lock(&self.0.store);
                let object = store.get(&resource, &key);
                Ok(answer(object.ok_or_else(|| Status::not_found(&resource.group_resource(), key.name()))?))
            }
            ("POST", _) => {
                let object = decoded(resource.gvk())?;
                self.change(|store| store.create(&resource, object)).map(|object| answer(&object))
            }
            ("PUT", _) => {
                let object = decoded(resource.gvk())?;
                let written = self.change(|store| {
                    let object = only(store, &resource, &key, &subresource, object);
                    store.update(&resource, object)
                });
                written.map(|object| answer(&object))
            }
            ("PATCH", _) => self.patched(&resource, &key, &subresource, body),
            ("DELETE", whole) => {
                let how = deletion(&decoded(GroupVersionKind::of("", "v1", "DeleteOptions"))?);
                self.change(|store| {
                    if whole {
                        let all = store.list(&resource).filter(|object| wanted.has(object));
                        let all: Vec<Key> = all.map(Key::of).collect();
                        let ended: Result<Vec<_>, _> =
                            all.iter().map(|key| store.delete(&resource, key, &how)).collect();
                        return ended.map(|_| answer(&Store::deleted(&resource, &key).to_object()));
                    }
                    let left = store.delete(&resource, &key, &how)?;
                    Ok(answer(&left.unwrap_or_else(|| Store::deleted(&resource, &key).to_object())))
                })
            }
            _ => Err(Status::method_not_allowed(&resource.group_resource(), method.as_str())),
        }
    }

    fn patched(
        &self,
        resource: &Resource,
        key: &Key,
        subresource: &str,
        body: &[u8],
    ) -> Result<Response<Body>, Status> {
        let patch = json::decode_free(body, Unknown::Ignore).map_err(|error| Status::bad_request(error.to_string()))?;
        let written = self.change(|store| {
            let old = store.get(resource, key).cloned();
            let old = old.ok_or_else(|| Status::not_found(&resource.group_resource(), key.name()))?;
            let mut object = old;
            merge(&mut object.fields, patch.fields);
            let object = only(store, resource, key, subresource, object);
            store.update(resource, object)
        });
        written.map(|object| answer(&object))
    }

    fn watched(&self, resource: Resource, wanted: Wanted, query: &Query) -> Result<Response<Body>, Status> {
        let store = lock(&self.0.store);
        let seen = if query.initial || query.version == 0 { store.revision() } else { query.version };
        let mut first = Vec::new();
        if query.initial || query.version == 0 {
            let objects = store.list(&resource).filter(|object| wanted.has(object));
            first.extend(objects.map(|object| event("ADDED", object)));
        }
        if query.initial && !lock(&self.0.log).endless {
            first.push(event("BOOKMARK", &bookmark(&resource, seen, true)));
        }
        // What is too old is told at once.
        store.since(&resource, seen).map(drop)?;
        drop(store);
        let changes = self.changes(resource, wanted, seen);
        let end = if query.seconds == 0 { Duration::MAX } else { Duration::from_secs(query.seconds) };
        let changes = changes.take_until(tokio::time::sleep(end));
        let frames = stream::iter(first).chain(changes).map(|bytes| Ok(Frame::data(bytes)));
        Ok(Response::new(StreamBody::new(frames).boxed_unsync()))
    }

    fn changes(&self, resource: Resource, wanted: Wanted, seen: u64) -> impl Stream<Item = Bytes> + Send + 'static {
        let start = (self.clone(), self.0.revision.subscribe(), seen);
        let batches = stream::unfold(start, move |(server, mut revision, seen)| {
            let (resource, wanted) = (resource.clone(), wanted.clone());
            async move {
                revision.wait_for(|now| *now > seen).await.ok()?;
                let store = lock(&server.0.store);
                let now = store.revision();
                let news: Vec<Bytes> = match store.since(&resource, seen) {
                    Ok(changes) => {
                        let changes = changes.filter(|change| wanted.has(&change.object));
                        changes.map(|change| event(change.word, &change.object)).collect()
                    }
                    Err(status) => vec![event("ERROR", &status.to_object())],
                };
                drop(store);
                Some((stream::iter(news), (server, revision, now)))
            }
        });
        batches.flatten()
    }
}

/// Of an update of a subresource, the part that it may change.
fn only(store: &Store, resource: &Resource, key: &Key, subresource: &str, object: Object) -> Object {
    let field = match subresource {
        "" => {
            // The main resource leaves the status alone.
            let status = store.get(resource, key).and_then(|old| old.fields.get("status").cloned());
            let mut object = object;
            match status {
                Some(status) => drop(object.fields.insert("status", status)),
                None => drop(object.fields.remove("status")),
            }
            return object;
        }
        "finalize" => "spec",
        _ => "status",
    };
    let Some(mut old) = store.get(resource, key).cloned() else { return object };
    old.set_resource_version(object.resource_version());
    match object.fields.get(field) {
        Some(value) => drop(old.fields.insert(field.to_owned(), value.clone())),
        None => drop(old.fields.remove(field)),
    }
    old
}

fn deletion(options: &Object) -> Deletion {
    let conditions = options.fields.get("preconditions").and_then(Value::as_map);
    let condition = |name| conditions.and_then(|map| map.text(name)).unwrap_or_default().to_owned();
    Deletion {
        uid: condition("uid"),
        resource_version: condition("resourceVersion"),
        propagation: options.fields.text("propagationPolicy").unwrap_or_default().to_owned(),
    }
}

fn bookmark(resource: &Resource, revision: u64, initial_end: bool) -> Object {
    let mut bookmark = Object { kind: resource.gvk(), fields: Map::new() };
    bookmark.set_resource_version(&revision.to_string());
    if initial_end {
        bookmark.metadata_mut().map_entry("annotations").insert("k8s.io/initial-events-end", "true");
    }
    bookmark
}

fn event(word: &str, object: &Object) -> Bytes {
    let mut line = format!(r#"{{"type":"{word}","object":"#).into_bytes();
    line.extend_from_slice(&text(object));
    line.extend_from_slice(b"}\n");
    line.into()
}

/// An `APIGroupDiscoveryList`.
fn discovery(resources: &[Resource], legacy: bool) -> Object {
    let mut groups: Vec<(GroupVersion, Vec<Value>)> = Vec::new();
    for resource in resources.iter().filter(|each| each.group_version.group.is_empty() == legacy) {
        let mut offer = Map::new();
        offer.insert("resource", resource.name.to_string());
        offer.insert("scope", if resource.namespaced { "Namespaced" } else { "Cluster" });
        offer.map_entry("responseKind").insert("kind", resource.kind.to_string());
        let verbs = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
        offer.insert("verbs", verbs.map(Value::from).to_vec());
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
    Object { kind: GroupVersionKind::of("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList"), fields }
}
