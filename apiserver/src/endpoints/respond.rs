//! Answers: objects, lists and statuses in the form that the client wants.
//!
//! Promises: as upstream, compact JSON ends with a line end and indented JSON does not; what is longer than 128 KiB is
//! compressed if the client takes that.
//! Source: apiserver `pkg/endpoints/handlers/responsewriters/writers.go`.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use fairlead_api::body::{self, Form};
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::protobuf::envelope::{self, Glue};
use fairlead_api::schema::Schema;
use fairlead_api::status::Status;
use fairlead_api::yaml;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, VARY, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use super::negotiate::{self, Shown, Wish};
use super::parameters::Parameters;
use super::pieces::Pieces;
use super::show::{Held, Showing};
use super::table::{self, Frame};
use crate::registry::Output;
use crate::server::SendLimit;
use crate::storage::List;

/// From this size on answers are compressed.
const GZIP_BYTES_MIN: usize = 128 << 10;

fn answer(code: u16, media_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

/// An answer in words, as Go's `http.Error` writes it.
pub(crate) fn words(code: StatusCode, text: &str) -> Response<Body> {
    let mut response = answer(code.as_u16(), "text/plain; charset=utf-8", Body::from(format!("{text}\n")));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// JSON as a client wants it: indented, as YAML, or as it is.
fn dressed(mut json: Pieces, wish: Wish) -> Pieces {
    let mut whole = Pieces::with_capacity(1);
    match (wish.form, wish.is_pretty) {
        (Form::Yaml, _) => whole.push(yaml::from_json(&String::from_utf8_lossy(&json.join()))),
        (_, true) => whole.push(json::indent(&json.join())),
        (_, false) => {
            json.push(Bytes::from_static(b"\n"));
            return json;
        }
    }
    whole
}

fn send(code: u16, pieces: Pieces, wish: Wish) -> Response<Body> {
    let media_type = wish.form.media_type();
    if !wish.takes_gzip || pieces.len() <= GZIP_BYTES_MIN {
        return answer(code, media_type, pieces.into_body());
    }
    let mut response = answer(code, media_type, pieces.into_gzip());
    response.extensions_mut().insert(SendLimit::IN_MEMORY);
    response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
    response
}

/// A status, in a form that the client takes, or else in JSON.
pub(crate) fn status(headers: &HeaderMap, parameters: &Parameters, status: &Status) -> Response<Body> {
    let object = status.to_object();
    let (form, is_pretty) = negotiate::for_status(headers, parameters).unwrap_or((Form::Json, true));
    let wish = Wish { form, is_pretty, shown: Shown::Object, takes_gzip: false };
    let code = if status.code == 0 { 200 } else { status.code };
    let mut response = made(code, &object, wish);
    // For the audit log and for metrics, which would otherwise have to read it again.
    response.extensions_mut().insert(Arc::new(status.clone()));
    if let Some(seconds) = status.details.as_ref().map(|details| details.retry_after_seconds).filter(|after| *after > 0)
    {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// An object of a built-in kind that no store holds.
pub(crate) fn made(code: u16, object: &Object, wish: Wish) -> Response<Body> {
    let mut pieces = Pieces::with_capacity(2);
    match wish.form {
        Form::Protobuf => pieces.push(body::encode(object, Form::Protobuf).unwrap_or_default()),
        _ => {
            pieces.push(json::encode(object, Schema::builtin().kind(&object.kind)));
            pieces = dressed(pieces, wish);
        }
    }
    send(code, pieces, wish)
}

/// What a read or a write of one object came to.
///
/// # Errors
/// When the object cannot be shown so.
pub(crate) async fn output(
    showing: &Showing,
    parameters: &Parameters,
    code: u16,
    output: Output,
) -> Result<Response<Body>, Status> {
    if let Output::Status(status) = &output {
        let code = if status.code == 0 { code } else { status.code };
        return Ok(made(code, &status.to_object(), Wish { shown: Shown::Object, ..showing.wish }));
    }
    cached(showing, parameters, code, showing.store.unconverted(showing.held(output)?, &showing.kind)).await
}

/// Like [`output`], but an earlier conversion of the object may be reused.
pub(crate) async fn cached(
    showing: &Showing,
    parameters: &Parameters,
    code: u16,
    object: Held,
) -> Result<Response<Body>, Status> {
    let converted = showing.by_webhook(std::slice::from_ref(&object)).await?.and_then(|mut one| one.pop());
    object_of(showing, parameters, code, &converted.unwrap_or(object))
}

fn object_of(showing: &Showing, parameters: &Parameters, code: u16, object: &Held) -> Result<Response<Body>, Status> {
    let wish = showing.wish;
    let mut pieces = Pieces::with_capacity(2);
    match wish.shown {
        Shown::Table(meta) => {
            let metadata = format!("{{\"resourceVersion\":\"{}\"}}", object.revision);
            let include = table::include(parameters)?;
            let frame = Frame { meta, include, metadata: &metadata, has_columns: true };
            pieces = table::table(showing, &frame, std::slice::from_ref(object), showing.store.now())?;
        }
        _ => pieces.push(showing.encoded(object)?),
    }
    let pieces = if wish.form == Form::Protobuf { pieces } else { dressed(pieces, wish) };
    Ok(send(code, pieces, wish))
}

/// A list's metadata as a map.
fn list_metadata(list: &List) -> Map {
    let mut map: Map = [("resourceVersion", list.revision.to_string())].into_iter().collect();
    if let Some(token) = &list.continue_token {
        map.insert("continue", token.as_str());
    }
    if let Some(remaining) = list.remaining {
        map.insert("remainingItemCount", i64::try_from(remaining).unwrap_or(i64::MAX));
    }
    map
}

/// A list's metadata in JSON, in Go's order.
fn list_metadata_json(list: &List) -> String {
    let mut json = format!("{{\"resourceVersion\":\"{}\"", list.revision);
    if let Some(token) = &list.continue_token {
        json.push_str(&format!(",\"continue\":\"{token}\""));
    }
    if let Some(remaining) = list.remaining {
        json.push_str(&format!(",\"remainingItemCount\":{remaining}"));
    }
    json.push('}');
    json
}

/// A list.
///
/// # Errors
/// When an object cannot be shown so.
pub(crate) async fn list(showing: &Showing, parameters: &Parameters, list: &List) -> Result<Response<Body>, Status> {
    match showing.by_webhook(&list.objects).await? {
        Some(objects) => {
            list_of(showing, parameters, &List { objects, continue_token: list.continue_token.clone(), ..*list })
        }
        None => list_of(showing, parameters, list),
    }
}

fn list_of(showing: &Showing, parameters: &Parameters, list: &List) -> Result<Response<Body>, Status> {
    let wish = showing.wish;
    let pieces = match (wish.shown, wish.form) {
        (Shown::Table(meta), _) => {
            let metadata = list_metadata_json(list);
            let frame = Frame { meta, include: table::include(parameters)?, metadata: &metadata, has_columns: true };
            table::table(showing, &frame, &table::in_order(showing, &list.objects)?, showing.store.now())?
        }
        (_, Form::Protobuf) => protobuf_list(showing, list)?,
        (Shown::Metadata(meta), _) => {
            let head = format!(
                "{{\"kind\":\"PartialObjectMetadataList\",\"apiVersion\":\"meta.k8s.io/{}\",\"metadata\":{},\"items\":[",
                meta.version(),
                list_metadata_json(list)
            );
            joined(head, list, |object| showing.metadata(object, meta, Form::Json), None, "]}")?
        }
        _ => json_list(showing, list)?,
    };
    let pieces = if wish.form == Form::Protobuf { pieces } else { dressed(pieces, wish) };
    Ok(send(200, pieces, wish))
}

/// Items of built-in lists do not say what they are: their head is cut off.
fn json_list(showing: &Showing, list: &List) -> Result<Pieces, Status> {
    let (kind, version) = (&showing.kind.kind, showing.kind.group_version());
    if showing.ty.is_some() {
        let metadata = list_metadata_json(list);
        let head =
            format!("{{\"kind\":\"{kind}List\",\"apiVersion\":\"{version}\",\"metadata\":{metadata},\"items\":[");
        let own = format!("{{\"kind\":\"{kind}\",\"apiVersion\":\"{version}\",");
        return joined(head, list, |object| showing.json(object), Some(own.as_bytes()), "]}");
    }
    let mut metadata = list_metadata(list);
    if list.continue_token.is_none() {
        metadata.insert("continue", "");
    }
    let tail = json::to_vec(&Value::Map(metadata));
    let tail = format!("],\"kind\":\"{kind}List\",\"metadata\":{}}}", String::from_utf8_lossy(&tail));
    joined(format!("{{\"apiVersion\":\"{version}\",\"items\":["), list, |object| showing.json(object), None, &tail)
}

/// Items between a head and a tail, each without what it begins with, if that is given.
fn joined(
    head: String,
    list: &List,
    item: impl Fn(&Held) -> Result<Bytes, Status>,
    begins: Option<&[u8]>,
    tail: &str,
) -> Result<Pieces, Status> {
    let mut pieces = Pieces::with_capacity(2 * list.objects.len() + 3);
    pieces.push(head);
    for (at, object) in list.objects.iter().enumerate() {
        let item = item(object)?;
        match begins.filter(|begins| item.starts_with(begins)) {
            Some(begins) => {
                pieces.push(Bytes::from_static(if at > 0 { b",{" } else { b"{" }));
                pieces.push(item.slice(begins.len()..));
            }
            None => {
                if at > 0 {
                    pieces.push(Bytes::from_static(b","));
                }
                pieces.push(item);
            }
        }
    }
    pieces.push(tail.to_owned());
    Ok(pieces)
}

fn protobuf_list(showing: &Showing, list: &List) -> Result<Pieces, Status> {
    let kind: GroupVersionKind = match showing.wish.shown {
        Shown::Metadata(meta) => GroupVersionKind::of("meta.k8s.io", meta.version(), "PartialObjectMetadataList"),
        _ => showing.kind.group_version().kind(format!("{}List", showing.kind.kind)),
    };
    let message = |object| -> Result<Bytes, Status> {
        let sealed = showing.encoded(object)?;
        Ok(envelope::contents(&sealed).map(|message| sealed.slice_ref(message)).unwrap_or_default())
    };
    let messages: Vec<Bytes> = list.objects.iter().map(message).collect::<Result<_, _>>()?;
    let glue = envelope::glue(&kind, &list_metadata(list), messages.iter().map(Bytes::len));
    let Glue { bytes, places } = glue.ok_or_else(|| Status::internal("this list cannot be encoded as protobuf"))?;
    let (bytes, mut from, mut pieces) = (Bytes::from(bytes), 0, Pieces::with_capacity(2 * messages.len() + 1));
    for (message, place) in messages.into_iter().zip(places) {
        pieces.push(bytes.slice(std::mem::replace(&mut from, place)..place));
        pieces.push(message);
    }
    pieces.push(bytes.slice(from..));
    Ok(pieces)
}
