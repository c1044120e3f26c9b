//! Serves HTTP/2 over pipes.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::patch::{self, Strictness};
use fairlead_api::schema::resources;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::chance::Chance;
use fairlead_client::rest::{Client, FENCE_HEADER, Options, Resource};
use fairlead_http::server::{Handler, Server};
use fairlead_kinds::Part;
use fairlead_typed::core_v1::{Binding, Pod, PodCondition};
use fairlead_typed::meta_v1::DeleteOptions;
use fairlead_typed::{Kind, Struct as _};
use futures::StreamExt as _;
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::crash::Fault;
use crate::store::Store;
use crate::watch::{self, Selection};

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// With paused time, a controller that loops without waiting would keep a test running forever.
const REQUESTS_MAX: usize = 100_000;

pub(crate) static RESOURCES: LazyLock<Vec<Resource>> =
    LazyLock::new(|| resources::builtin().iter().map(Resource::from).collect());

/// What a path names.
struct Target {
    resource: Resource,
    key: Key,
    subresource: String,
}

fn target(path: &str) -> Option<Target> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    let (group, version, rest) = match segments.as_slice() {
        ["api", version, rest @ ..] => ("", *version, rest),
        ["apis", group, version, rest @ ..] => (*group, *version, rest),
        _ => return None,
    };
    let find = |name: &str| {
        let is_in_group = |each: &&Resource| each.group_version.group == group && each.group_version.version == version;
        RESOURCES.iter().filter(is_in_group).find(|each| each.name == name)
    };
    let (namespace, rest) = match rest {
        ["namespaces", namespace, inner @ ..] if inner.first().and_then(|name| find(name)).is_some() => {
            (*namespace, inner)
        }
        rest => ("", rest),
    };
    let segment = |at: usize| rest.get(at).copied().unwrap_or_default();
    Some(Target {
        resource: find(segment(0))?.clone(),
        key: Key::new(namespace, segment(1)),
        subresource: segment(2).into(),
    })
}

fn respond(object: &Object) -> Response<Body> {
    let code = Status::of_object(object).map_or(200, |status| status.code.max(200));
    let body = Full::new(json::encode(object, None).into()).boxed_unsync();
    Response::builder().status(code).body(body).expect("a status has a valid code")
}

impl Cluster {
    /// A client whose process dies when `process` is cancelled.
    pub(crate) fn connect(&self, process: CancellationToken) -> Client {
        let seed = self.state().store.revision() as u64;
        let cluster = self.clone();
        let pipe = move || {
            let (ours, theirs) = tokio::io::duplex(1 << 16);
            let (cluster, killed) = (cluster.clone(), process.clone());
            let service = Handler::new(move |request| cluster.clone().serve(request, killed.clone()));
            let connection = Server::default().serve_http2(Box::new(ours), service);
            fairlead_task::spawn(process.clone().run_until_cancelled_owned(connection));
            Ok(theirs)
        };
        let options = Options { rate: self.state().client_rate, chance: Chance::seeded(seed), ..Options::default() };
        Client::piped(Arc::new(pipe), options).expect("the default user agent is valid")
    }

    /// An error resets the stream, so the client gets no response.
    async fn serve(self, request: Request<Incoming>, process: CancellationToken) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
        let line = format!("{} {}", head.method, head.uri.path());
        let delay = self.state().delays.iter().find(|(words, _)| has_words(&line, words)).map(|(_, delay)| *delay);
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        if process.is_cancelled() {
            return Err(io::Error::other("the client was killed"));
        }
        let canned = {
            let mut state = self.state();
            state.requests.push(line.clone());
            let epoch = head.headers.get(FENCE_HEADER).and_then(|value| value.to_str().ok());
            state.epochs.extend(epoch.map(|epoch| (line.clone(), epoch.to_owned())));
            if state.requests.len() > REQUESTS_MAX {
                state.failure.get_or_insert(format!("more than {REQUESTS_MAX} requests; the last is {line}"));
                process.cancel();
            }
            let canned = state.responses.iter().find(|(words, _)| has_words(&line, words));
            canned.map(|(_, response)| respond(response))
        };
        let response =
            canned.unwrap_or_else(|| self.route(&head, &body).unwrap_or_else(|status| respond(&status.to_object())));
        if is_write(&line) {
            let mut state = self.state();
            state.writes += 1;
            if state.fault == Fault::CrashAfter(state.writes) {
                process.cancel();
            }
            if process.is_cancelled() || state.fault == Fault::LoseResponse(state.writes) {
                return Err(io::Error::other("the response was lost"));
            }
        }
        Ok(response)
    }

    fn route(&self, head: &Parts, body: &[u8]) -> Result<Response<Body>, Status> {
        if let Some(document) = crate::discovery::document(head.uri.path()) {
            return Ok(respond(&document));
        }
        let target = target(head.uri.path()).ok_or_else(Status::no_such_resource)?;
        if target.subresource == "scale" && matches!(head.method.as_str(), "GET" | "PUT") {
            let scale = self.change(|store| crate::discovery::scale(store, &target.resource, &target.key, body));
            return scale.map(|object| respond(&object));
        }
        if head.method != Method::GET {
            return self.change(|store| write(store, &target, head, body)).map(|object| respond(&object));
        }
        let Target { resource, key, .. } = target;
        if !key.name().is_empty() {
            return self.state().store.get(&resource, &key).map(|object| respond(&object));
        }
        let query = query(head);
        let selection = Selection::parse(key.namespace(), &query)?;
        if query.contains_key("watch") {
            let events = watch::events(self.clone(), resource, selection, &query);
            return Ok(Response::new(StreamBody::new(events.map(|event| Ok(Frame::data(event)))).boxed_unsync()));
        }
        let state = self.state();
        let items = state.store.list(&resource).filter(|object| selection.matches(object));
        let fields: Map = [("items", items.map(|object| Value::Map(object.fields.clone())).collect::<Vec<_>>())]
            .into_iter()
            .collect();
        let mut list = Object { kind: resource.group_version.kind(format!("{}List", resource.kind)), fields };
        list.set_resource_version(&state.store.revision().to_string());
        Ok(respond(&list))
    }
}

/// Whether a request line contains all of the space-separated `words`.
pub(crate) fn has_words(line: &str, words: &str) -> bool {
    words.split(' ').all(|word| line.contains(word))
}

/// Whether a request line changes something other than an Event.
pub(crate) fn is_write(line: &str) -> bool {
    !line.starts_with("GET ") && !line.contains("/events")
}

fn write(store: &mut Store, target: &Target, head: &Parts, body: &[u8]) -> Result<Object, Status> {
    let Target { resource, key, subresource } = target;
    let decoded = || match body::decode(body, Form::Json, Some(&resource.gvk()), Unknown::Ignore) {
        Ok(body) => Ok(body.object),
        Err(error) => Err(Status::bad_request(error.to_string())),
    };
    let part = || match subresource.as_str() {
        "" => Ok(Part::Main),
        "status" => Ok(Part::Status),
        "finalize" => Ok(Part::Finalize),
        "approval" => Ok(Part::Approval),
        "ephemeralcontainers" => Ok(Part::EphemeralContainers),
        _ => Err(Status::no_such_resource()),
    };
    match (head.method.as_str(), subresource.as_str()) {
        ("POST", "") => store.create(resource, decoded()?),
        ("POST", "binding") => bind(store, target, &Binding::from_object(decoded()?)),
        ("PUT", _) => store.update(resource, part()?, decoded()?),
        ("PATCH", _) => {
            let media_type = head.headers.get("content-type").and_then(|value| value.to_str().ok()).unwrap_or("");
            let kind = match patch::Kind::of(media_type, &patch::Kind::ALL)? {
                patch::Kind::Apply => patch::Kind::Merge,
                kind => kind,
            };
            let patched = patch::patch(kind, &store.get(resource, key)?, body, Strictness::Ignore)?;
            store.update(resource, part()?, patched.object)
        }
        ("DELETE", "") => {
            let options =
                json::decode_free(body, Unknown::Ignore).map_err(|error| Status::bad_request(error.to_string()))?;
            let options = DeleteOptions::from_map(&options.fields);
            if key.name().is_empty() {
                delete_all(store, target, head, options)
            } else {
                store.delete(resource, key, options)
            }
        }
        _ => Err(Status::method_not_allowed(&resource.group_resource(), head.method.as_str())),
    }
}

fn query(head: &Parts) -> HashMap<String, String> {
    form_urlencoded::parse(head.uri.query().unwrap_or("").as_bytes()).into_owned().collect()
}

fn delete_all(store: &mut Store, target: &Target, head: &Parts, options: &DeleteOptions) -> Result<Object, Status> {
    let selection = Selection::parse(target.key.namespace(), &query(head))?;
    let keys: Vec<Key> = store.list(&target.resource).filter(|object| selection.matches(object)).map(Key::of).collect();
    for key in keys {
        store.delete(&target.resource, &key, options)?;
    }
    Ok(Status::success(None).to_object())
}

fn bind(store: &mut Store, Target { resource, key, .. }: &Target, binding: &Binding) -> Result<Object, Status> {
    let mut pod = Pod::from_object(store.get(resource, key)?);
    if !pod.spec().node_name().is_empty() || pod.is_terminating() || !["", pod.uid()].contains(&binding.uid()) {
        return Err(Status::conflict(
            &resource.group_resource(),
            key.name(),
            "the pod is bound, terminating or replaced",
        ));
    }
    pod.spec_mut().set_node_name(binding.target().name());
    pod.status_mut().set_condition(PodCondition::default().with_type("PodScheduled").with_status("True"));
    store.commit(resource, pod.into_object());
    Ok(Status::success(None).to_object())
}
