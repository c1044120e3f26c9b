//! The fake server's requests and answers.

use std::time::Duration;

use bytes::Bytes;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Object, Value};
use fairlead_api::patch::merge::merge_maps;
use fairlead_api::status::{Details, Status};
use fairlead_typed::Struct as _;
use fairlead_typed::meta_v1::DeleteOptions;
use futures::stream::{self, Stream, StreamExt as _};
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::Server;
use super::store::Store;
use super::wire::{Body, Selection, Target, decode, discovery, event, has_words, respond, respond_with_events};
use crate::cache::Key;

const VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

impl Server {
    /// Answers a request that takes `delay` to arrive.
    pub(super) async fn answer(&self, request: Request<Incoming>, delay: Duration) -> Response<Body> {
        let (method, uri) = (request.method().clone(), request.uri().clone());
        tokio::time::sleep(delay).await;
        let line = format!("{method} {}", uri.path_and_query().map_or("", |all| all.as_str()));
        let refused = {
            let mut log = self.0.log.lock();
            log.requests.push(line.clone());
            log.refused.clone().filter(|(words, _)| has_words(&line, words))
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
        done.unwrap_or_else(|status| respond(&status.to_object()))
    }

    fn done(&self, method: &Method, uri: &http::Uri, body: &[u8]) -> Result<Response<Body>, Status> {
        let served = self.0.store.lock().served.clone();
        if let Some(document) = discovery(uri.path(), served.iter().map(|each| (each, VERBS.map(Value::from).into()))) {
            return Ok(respond(&document));
        }
        let target = Target::parse(uri, &served)?;
        let fields = target.query.get("fieldSelector");
        if target.query.contains_key("labelSelector") || fields.is_some_and(|it| !it.starts_with("metadata.name=")) {
            return Err(Status::bad_request("no such selectors here"));
        }
        let Target { resource, key, .. } = &target;
        let update = |store: &mut Store, object| store.update(resource, only(store, &target, object));
        let object = match (method.as_str(), key.name().is_empty()) {
            ("GET", true) if target.parameter("watch") == "true" => return self.watched(&target),
            ("GET", true) => target.selection()?.list(&self.0.store.lock().objects),
            ("GET", false) => self.0.store.lock().objects.get(resource, key)?,
            ("POST", _) => self.change(|store| store.create(resource, decode(body, Some(&resource.gvk()))?))?,
            ("PUT", _) => self.change(|store| update(store, decode(body, Some(&resource.gvk()))?))?,
            ("PATCH", _) => self.change(|store| {
                let patch = json::decode_free(body, Unknown::Ignore);
                let patch = patch.map_err(|error| Status::bad_request(error.to_string()))?;
                let mut object = store.objects.get(resource, key)?;
                merge_maps(&mut object.fields, patch.fields);
                update(store, object)
            })?,
            ("DELETE", _) => self.change(|store| delete(store, &target, body))?,
            _ => return Err(Status::method_not_allowed(&resource.group_resource(), method.as_str())),
        };
        Ok(respond(&object))
    }

    fn watched(&self, target: &Target) -> Result<Response<Body>, Status> {
        let selection = target.selection()?;
        let is_streamed = target.parameter("sendInitialEvents") == "true";
        let mut seen = target.parameter("resourceVersion").parse().unwrap_or_default();
        let mut first = Vec::new();
        let store = self.0.store.lock();
        if is_streamed || seen == 0 {
            seen = store.objects.revision();
            first = selection.initial_events(&store.objects);
            // The bookmark.
            first.pop_if(|_| !is_streamed || self.0.log.lock().endless);
        }
        // What is too old is told at once.
        store.since(seen)?;
        drop(store);
        let seconds = target.parameter("timeoutSeconds").parse().ok().filter(|seconds| *seconds > 0);
        let end = tokio::time::sleep(seconds.map_or(Duration::MAX, Duration::from_secs));
        Ok(respond_with_events(stream::iter(first).chain(self.changes(selection, seen).take_until(end))))
    }

    fn changes(&self, selection: Selection, seen: usize) -> impl Stream<Item = Bytes> + Send + use<> {
        let start = (self.clone(), self.0.revision.subscribe(), seen);
        let batches = stream::unfold(start, move |(server, mut revision, seen)| {
            let selection = selection.clone();
            async move {
                revision.wait_for(|now| *now > seen).await.ok()?;
                let store = server.0.store.lock();
                let now = store.objects.revision();
                let news: Vec<Bytes> = match store.since(seen) {
                    Ok(changes) => changes.iter().filter_map(|change| selection.event(change)).collect(),
                    Err(status) => vec![event("ERROR", &status.to_object())],
                };
                drop(store);
                Some((stream::iter(news), (server, revision, now)))
            }
        });
        batches.flatten()
    }
}

/// Deletes an object or a collection. Returns an object that is still there, or else a `Status`.
fn delete(store: &mut Store, target: &Target, body: &[u8]) -> Result<Object, Status> {
    let Target { resource, key, .. } = target;
    let options = decode(body, Some(&GroupVersionKind::of("", "v1", "DeleteOptions")))?;
    let options = DeleteOptions::from_map(&options.fields);
    if key.name().is_empty() {
        for key in Vec::from_iter(target.selection()?.of(&store.objects).map(Key::of)) {
            store.delete(resource, &key, options)?;
        }
    } else if let Some(left) = store.delete(resource, key, options)? {
        return Ok(left);
    }
    let details = Details { name: key.name().to_owned(), kind: resource.name.to_string(), ..Details::default() };
    Ok(Status::success(Some(details)).to_object())
}

/// Of an update of a subresource, the part that it may change.
fn only(store: &Store, Target { resource, key, subresource, .. }: &Target, object: Object) -> Object {
    let field = match subresource.as_str() {
        "" => {
            // The main resource leaves the status alone.
            let status = store.objects.get(resource, key).ok().and_then(|old| old.fields.get("status").cloned());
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
    let Ok(mut old) = store.objects.get(resource, key) else { return object };
    old.set_resource_version(object.resource_version());
    match object.fields.get(field) {
        Some(value) => drop(old.fields.insert(field.to_owned(), value.clone())),
        None => drop(old.fields.remove(field)),
    }
    old
}
