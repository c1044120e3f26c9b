//! History records of requests, responses and watch events.

use std::io::Read as _;

use bytes::Bytes;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json::{self, Unknown};
use fairlead_api::object::{Map, Object};
use fairlead_api::status::Status;
use fairlead_client::rest::FENCE_HEADER;
use fairlead_plane_history::{self as history, Content, Item, Key, List, Verb, Version, WatchStep, resource_name};
use fairlead_typed::core_v1::Binding;
use fairlead_typed::meta_v1::{DeleteOptions, ListMeta, ObjectMeta};
use fairlead_typed::policy_v1::Eviction;
use fairlead_typed::{Kind as _, Struct as _, metadata};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use http::{Request, Response};

use crate::EventType;
use crate::content::{self, content_digest};
use crate::digest::{decode, digest};
use crate::request::RequestInfo;

/// The largest response, compressed or not.
pub(crate) const RESPONSE_BYTES_MAX: usize = 256 << 20;
const MESSAGE_CHARS_MAX: usize = 200;

/// The record of a request, without its id, client and server.
pub(crate) fn request(info: &RequestInfo, request: &Request<Bytes>) -> (history::Request, Content) {
    let (body, mut content) = (request_body(request), Content::default());
    if info.group.is_empty() && info.resource == "configmaps" {
        content.entries = body.as_ref().map(content::entries).unwrap_or_default();
    }
    (summary(info, request, body), content)
}

fn summary(info: &RequestInfo, request: &Request<Bytes>, body: Option<Object>) -> history::Request {
    let fence = request.headers().get(FENCE_HEADER).and_then(|value| value.to_str().ok());
    let mut record = history::Request {
        verb: info.verb,
        key: Key::new(resource_name(&info.group, &info.resource), &info.namespace, &info.name),
        subresource: info.subresource.clone(),
        labels: info.parameter("labelSelector").to_owned(),
        fields: info.parameter("fieldSelector").to_owned(),
        version: version(info),
        initial_events: info.verb == Verb::Watch && info.flag("sendInitialEvents"),
        fence: fence.and_then(parse_fence),
        dry_run: !info.parameter("dryRun").is_empty(),
        force: info.parameter("gracePeriodSeconds") == "0",
        ..Default::default()
    };
    let Some(body) = body else { return record };
    if matches!(info.verb, Verb::Delete | Verb::DeleteCollection) {
        delete_options(&mut record, DeleteOptions::from_map(&body.fields));
        return record;
    }
    body.uid().clone_into(&mut record.if_uid);
    record.if_rv = body.resource_version().parse().ok();
    match (info.verb, info.subresource.as_str()) {
        (Verb::Create, "binding") => Binding::from_ref(&body).target().name().clone_into(&mut record.node),
        (Verb::Create, "eviction") => {
            if let Some(options) = Eviction::from_ref(&body).delete_options() {
                delete_options(&mut record, options);
            }
        }
        (Verb::Create | Verb::Update, "") => {
            if info.verb == Verb::Create {
                (record.key.name, record.if_uid, record.if_rv) = (body.name().to_owned(), String::new(), None);
            }
            record.body = Some(Box::new(history::Object { key: record.key.clone(), ..digest(&body) }));
        }
        _ => {}
    }
    record
}

/// The object in a request. Patches and delete options need not name a kind.
fn request_body(request: &Request<Bytes>) -> Option<Object> {
    let bytes = request.body();
    let untyped = |json: &[u8]| {
        let fields = json::decode_free(json, Unknown::Ignore).ok()?.fields;
        Some(Object { kind: GroupVersionKind::of("", "", ""), fields })
    };
    let is_yaml = request.headers().get(CONTENT_TYPE).is_some_and(|media| media.as_bytes().ends_with(b"yaml"));
    decode(bytes).ok().or_else(|| untyped(bytes)).or_else(|| {
        let converted = is_yaml.then(|| fairlead_api::yaml::to_json(bytes).ok())??;
        untyped(&converted.json)
    })
}

fn delete_options(record: &mut history::Request, options: &DeleteOptions) {
    if let Some(preconditions) = options.preconditions() {
        preconditions.uid().unwrap_or_default().clone_into(&mut record.if_uid);
        record.if_rv = preconditions.resource_version().and_then(|rv| rv.parse().ok());
    }
    record.force |= options.grace_period_seconds() == Some(0);
    record.dry_run |= !options.dry_run().is_empty();
}

fn parse_fence(header: &str) -> Option<(Key, i64)> {
    let (lease, transitions) = header.rsplit_once('/')?;
    let (namespace, name) = lease.split_once('/')?;
    Some((Key::new("leases", namespace, name), transitions.parse().ok()?))
}

fn version(info: &RequestInfo) -> Version {
    let matching = info.parameter("resourceVersionMatch");
    let paged = info.verb == Verb::List && matching.is_empty() && info.flag("limit");
    match info.revision() {
        _ if !info.parameter("continue").is_empty() => Version::Continue,
        None => Version::Latest,
        Some(0) => Version::Any,
        Some(revision) if matching == "Exact" || paged => Version::Exact(revision),
        Some(revision) => Version::AtLeast(revision),
    }
}

/// The record of a complete response, without its id and side.
pub(crate) fn response(info: &RequestInfo, response: &Response<Bytes>) -> (history::Response, Content) {
    let mut content = Content::default();
    let mut record = history::Response {
        code: response.status().as_u16(),
        retry_after: response.headers().contains_key(RETRY_AFTER),
        ..Default::default()
    };
    let Some(object) = response_body(response) else { return (record, content) };
    if let Some(status) = Status::of_object(&object) {
        if !record.is_success() {
            (record.reason, record.message) =
                (reason(&status), status.message.chars().take(MESSAGE_CHARS_MAX).collect());
        }
        let details = status.details.filter(|details| !details.name.is_empty());
        record.object = details.map(|details| Item {
            namespace: info.namespace.clone(),
            name: details.name,
            uid: details.uid,
            rv: 0,
        });
    } else if object.kind.kind == "Table" && object.kind.group == "meta.k8s.io" {
        // Rows need not include their objects.
    } else if matches!(info.verb, Verb::List | Verb::DeleteCollection) {
        (record.list, content) = (Some(list(&object)), content::of_list(&object));
    } else if matches!(info.subresource.as_str(), "" | "status" | "finalize" | "approval" | "resize") {
        record.object = Some(item(metadata(&object)));
        content.objects.push(content_digest(&object));
    }
    (record, content)
}

fn response_body(response: &Response<Bytes>) -> Option<Object> {
    if response.headers().get(CONTENT_ENCODING).is_none_or(|encoding| encoding != "gzip") {
        return decode(response.body()).ok();
    }
    let mut plain = Vec::new();
    let decoder = flate2::read::MultiGzDecoder::new(&response.body()[..]);
    decoder.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut plain).ok()?;
    decode(&plain).ok()
}

fn list(object: &Object) -> List {
    let empty = Map::new();
    let meta = ListMeta::from_map(object.metadata().unwrap_or(&empty));
    let items = object.fields.list("items").iter().filter_map(|item| item.as_map()?.map("metadata"));
    List {
        rv: meta.resource_version().parse().unwrap_or(0),
        items: items.map(|meta| item(ObjectMeta::from_map(meta))).collect(),
        more: !meta.continue_().is_empty(),
    }
}

fn item(meta: &ObjectMeta) -> Item {
    Item {
        namespace: meta.namespace().to_owned(),
        name: meta.name().to_owned(),
        uid: meta.uid().to_owned(),
        rv: meta.resource_version().parse().unwrap_or(0),
    }
}

fn reason(status: &Status) -> String {
    const TOO_LARGE: &str = "ResourceVersionTooLarge";
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    if causes.any(|cause| cause.reason == TOO_LARGE) { TOO_LARGE } else { status.word() }.to_owned()
}

/// The record of an `ERROR` event.
pub(crate) fn error_step(status: &Status) -> WatchStep {
    WatchStep::Error { code: status.code, reason: reason(status) }
}

/// The message of an `ERROR` event, for which its record has no place.
pub(crate) fn error_content(event: &Object) -> history::Content {
    let message = Status::of_object(event).map(|it| it.message.chars().take(MESSAGE_CHARS_MAX).collect());
    history::Content { message: message.unwrap_or_default(), ..Default::default() }
}

/// The record of a watch event.
pub(crate) fn watch_step(event: EventType, object: &Object) -> WatchStep {
    let meta = metadata(object);
    match event {
        EventType::Added => WatchStep::Event(history::EventType::Added, item(meta)),
        EventType::Modified => WatchStep::Event(history::EventType::Modified, item(meta)),
        EventType::Deleted => WatchStep::Event(history::EventType::Deleted, item(meta)),
        EventType::Bookmark => WatchStep::Bookmark {
            rv: item(meta).rv,
            initial_events_end: meta.annotations().get("k8s.io/initial-events-end") == Some("true"),
        },
        EventType::Error => Status::of_object(object).as_ref().map_or(WatchStep::Undecodable, error_step),
    }
}
