//! Gets and watches that a stopped watch cache would serve from its own state, built from a list at its revision.
//!
//! The responses are JSON, which clients that prefer protobuf accept too. Such a watch ends with 410 when its rule does.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use fairlead_api::body::Form;
use fairlead_api::gvk::GroupResource;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Value};
use fairlead_api::status::Status;
use fairlead_plane_history::{Content, Side, Watch, WatchStep};
use fairlead_typed::Struct as _;
use fairlead_typed::meta_v1::ObjectMeta;
use http::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_TYPE};
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::exchange::{Body, Exchange};
use crate::injected::Active;
use crate::request::RequestInfo;
use crate::{EventType, Failure, frames, record};

const JSON: &str = "application/json";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// Turns a get or a watch into the list of the same objects at `revision`.
pub(crate) fn as_list(info: &RequestInfo, mut request: Request<Bytes>, revision: u64) -> io::Result<Request<Bytes>> {
    let path = request.uri().path();
    let (path, fields) = match path.rsplit_once('/').filter(|_| !info.name.is_empty()) {
        Some((collection, _)) => (collection, format!("metadata.name={}", info.name)),
        None => (path, info.parameter("fieldSelector").to_owned()),
    };
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("fieldSelector", &fields)
        .append_pair("labelSelector", info.parameter("labelSelector"))
        .finish();
    let uri = format!("{path}?{query}&resourceVersion={revision}&resourceVersionMatch=Exact");
    *request.uri_mut() = uri.parse().map_err(io::Error::other)?;
    let headers = request.headers_mut();
    let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let accept = if accepted.contains("as=PartialObjectMetadata") { METADATA_LIST } else { JSON };
    headers.insert(ACCEPT, HeaderValue::from_static(accept));
    headers.remove(ACCEPT_ENCODING);
    Ok(request)
}

fn json_response<B>(body: B) -> Response<B> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(JSON));
    response
}

/// What the cache holds for one request.
pub(crate) struct Cached {
    list: Map,
    revision: u64,
}

impl Cached {
    pub(crate) fn decode(list: &[u8], revision: u64) -> io::Result<Cached> {
        let list = json::decode_free(list, Unknown::Ignore).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Cached { list: list.fields, revision })
    }

    /// The items of a built-in kind's list lack their type.
    fn encode(&self, mut item: Map) -> Vec<u8> {
        let (version, kind) = (self.list.text("apiVersion"), self.list.text("kind"));
        for (name, value) in [("apiVersion", version), ("kind", kind.and_then(|kind| kind.strip_suffix("List")))] {
            if item.get(name).is_none() {
                item.insert(name, Value::String(value.unwrap_or_default().to_owned()));
            }
        }
        let mut bytes = Vec::new();
        json::encode_value(&mut bytes, &Value::Map(item));
        bytes
    }

    fn items(&self) -> impl Iterator<Item = Vec<u8>> {
        self.list.list("items").iter().filter_map(Value::as_map).map(|item| self.encode(item.clone()))
    }

    pub(crate) fn get(&self, info: &RequestInfo) -> Result<Response<Bytes>, Status> {
        let resource = GroupResource { group: info.group.clone().into(), resource: info.resource.clone().into() };
        let item = self.items().next().ok_or_else(|| Status::not_found(&resource, &info.name))?;
        Ok(json_response(item.into()))
    }

    fn initial_events(&self, info: &RequestInfo) -> Vec<Bytes> {
        let mut events: Vec<_> = self.items().map(|item| (EventType::Added, item)).collect();
        if info.flag("sendInitialEvents") {
            let mut bookmark = Map::new();
            let meta = ObjectMeta::from_map_mut(bookmark.map_entry("metadata"));
            meta.set_resource_version(self.revision.to_string());
            meta.annotations_mut().insert("k8s.io/initial-events-end", "true");
            events.push((EventType::Bookmark, self.encode(bookmark)));
        }
        events.iter().map(|(event, object)| frames::encode_event(Form::Json, *event, object)).collect()
    }

    pub(crate) fn watch(&self, exchange: &Exchange, rule: Arc<Active>) -> Response<Body> {
        let (shared, id) = (exchange.connection.route.shared.clone(), exchange.id);
        let events = self.initial_events(&exchange.info);
        let gone = frames::error_event(Form::Json, &Failure::Gone.status(&exchange.info));
        let (sender, receiver) = mpsc::channel::<io::Result<Frame<Bytes>>>(events.len() + 1);
        shared.clone().spawn(async move {
            let send = |frame: Bytes| {
                let event = frames::decode_event(Form::Json, &frame);
                let step = event.map_or(WatchStep::Undecodable, |(event, object)| record::watch_step(event, &object));
                shared.record(Watch { id, side: Side::Client, step }, &Content::default());
                // The channel has room for every frame, so this fails only if the client has gone.
                drop(sender.try_send(Ok(Frame::data(frame))));
            };
            events.into_iter().for_each(send);
            tokio::select! {
                () = rule.ended() => send(gone),
                () = sender.closed() => {}
            }
            shared.record(Watch { id, side: Side::Client, step: WatchStep::End }, &Content::default());
        });
        json_response(StreamBody::new(ReceiverStream::new(receiver)).boxed())
    }
}
