//! Serves HTTP/2 over pipes.

use std::io;
use std::sync::{Arc, LazyLock};

use fairlead_api::json::{self, Unknown};
use fairlead_api::object::Object;
use fairlead_api::patch::{self, Strictness};
use fairlead_api::schema::resources;
use fairlead_api::status::Status;
use fairlead_client::cache::Key;
use fairlead_client::chance::Chance;
use fairlead_client::fake::wire::{Body, Target, decode, has_words, respond, respond_with_events};
use fairlead_client::rest::{Client, FENCE_HEADER, Options, Resource};
use fairlead_http::server::{Handler, Server};
use fairlead_kinds::Part;
use fairlead_typed::core_v1::{Binding, Pod, PodCondition};
use fairlead_typed::meta_v1::DeleteOptions;
use fairlead_typed::{Kind, Struct as _};
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::crash::Fault;
use crate::store::Store;
use crate::watch;

/// With paused time, a controller that loops without waiting would keep a test running forever.
const REQUESTS_MAX: usize = 100_000;

pub(crate) static RESOURCES: LazyLock<Vec<Resource>> =
    LazyLock::new(|| resources::builtin().iter().map(Resource::from).collect());

impl Cluster {
    /// A client whose process dies when `process` is cancelled.
    pub(crate) fn connect(&self, process: CancellationToken) -> Client {
        let seed = self.state().store.objects.revision() as u64;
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
        let target = Target::parse(&head.uri, &RESOURCES)?;
        if target.subresource == "scale" && matches!(head.method.as_str(), "GET" | "PUT") {
            let scale = self.change(|store| crate::discovery::scale(store, &target.resource, &target.key, body));
            return scale.map(|object| respond(&object));
        }
        if head.method != Method::GET {
            return self.change(|store| write(store, &target, head, body)).map(|object| respond(&object));
        }
        if !target.key.name().is_empty() {
            return self.state().store.objects.get(&target.resource, &target.key).map(|object| respond(&object));
        }
        let selection = target.selection()?;
        if target.query.contains_key("watch") {
            return Ok(respond_with_events(watch::events(self.clone(), selection, &target)));
        }
        Ok(respond(&selection.list(&self.state().store.objects)))
    }
}

/// Whether a request line changes something other than an Event.
pub(crate) fn is_write(line: &str) -> bool {
    !line.starts_with("GET ") && !line.contains("/events")
}

fn write(store: &mut Store, target: &Target, head: &Parts, body: &[u8]) -> Result<Object, Status> {
    let Target { resource, key, subresource, .. } = target;
    let decoded = || decode(body, Some(&resource.gvk()));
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
            let patched = patch::patch(kind, &store.objects.get(resource, key)?, body, Strictness::Ignore)?;
            store.update(resource, part()?, patched.object)
        }
        ("DELETE", "") => {
            let options =
                json::decode_free(body, Unknown::Ignore).map_err(|error| Status::bad_request(error.to_string()))?;
            let options = DeleteOptions::from_map(&options.fields);
            if key.name().is_empty() {
                delete_all(store, target, options)
            } else {
                store.delete(resource, key, options)
            }
        }
        _ => Err(Status::method_not_allowed(&resource.group_resource(), head.method.as_str())),
    }
}

fn delete_all(store: &mut Store, target: &Target, options: &DeleteOptions) -> Result<Object, Status> {
    let keys: Vec<Key> = target.selection()?.of(&store.objects).map(Key::of).collect();
    for key in keys {
        store.delete(&target.resource, &key, options)?;
    }
    Ok(Status::success(None).to_object())
}

fn bind(store: &mut Store, Target { resource, key, .. }: &Target, binding: &Binding) -> Result<Object, Status> {
    let mut pod = Pod::from_object(store.objects.get(resource, key)?);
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
