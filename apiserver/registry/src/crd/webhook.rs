//! A webhook that converts custom resources: all objects of a question in one ConversionReview.
//!
//! Promises: what comes back is the same objects, in the version that was asked for, or nothing is taken.
//! Does not: keep connections, or try again.
//! Source: apiextensions-apiserver `pkg/apiserver/conversion/webhook_converter.go`, client-go `rest/request.go` (error texts).

use std::error::Error as _;
use std::sync::{Arc, Weak};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use fairlead_api::gvk::GroupVersion;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_kinds::check::Cursor;
use fairlead_kinds::check::metadata;
use http::{HeaderValue, Method, Request, StatusCode, Uri, header};

use crate::registry::errors::plain;
use crate::registry::{Stores, world};
use crate::remote::{self, Remote};
use crate::service;

/// After so many bytes no further object goes into a question: the answer is about as long, and must be read whole.
const QUESTION_BYTES_MAX: usize = remote::BODY_BYTES_MAX / 2;

/// Who converts the objects of a definition.
#[derive(Debug)]
pub(super) struct Webhook {
    /// Weak, because the stores hold what holds this.
    stores: Weak<Stores>,
    client: Map,
    /// `v1` or `v1beta1`: the first one that both sides know.
    review: Option<&'static str>,
    /// Or why it cannot be spoken to.
    remote: Result<Remote, String>,
}

fn kind_of(objects: &[Object]) -> String {
    let Some(first) = objects.first() else { return String::new() };
    let list = if objects.len() > 1 { "List" } else { "" };
    format!("{}, Kind={}{list}", first.kind.group_version(), first.kind.kind)
}

impl Webhook {
    /// As `spec.conversion.webhook` of a definition says.
    pub(super) fn new(stores: &Arc<Stores>, webhook: Map) -> Webhook {
        let client = webhook.map("clientConfig").cloned().unwrap_or_default();
        let known = |version: &str| ["v1", "v1beta1"].into_iter().find(|known| *known == version);
        let bundle = STANDARD.decode(client.text("caBundle").unwrap_or_default()).map_err(|error| error.to_string());
        let remote = bundle.and_then(|pem| {
            let is_empty = pem.trim_ascii().is_empty();
            Remote::new((!is_empty).then_some(&*pem), None).map_err(|error| error.to_string())
        });
        Webhook {
            stores: Arc::downgrade(stores),
            review: webhook.texts("conversionReviewVersions").find_map(known),
            client,
            remote,
        }
    }

    /// The objects in another version, in their order.
    pub(super) async fn convert(&self, objects: &[Object], to: &GroupVersion) -> Result<Vec<Object>, Status> {
        let mut converted = Vec::with_capacity(objects.len());
        while converted.len() < objects.len() {
            converted.extend(self.convert_first(&objects[converted.len()..], to).await?);
        }
        Ok(converted)
    }

    /// As many of them, from the first on, as one question takes.
    async fn convert_first(&self, objects: &[Object], to: &GroupVersion) -> Result<Vec<Object>, Status> {
        let version = self.review.ok_or_else(|| plain("no supported conversion review versions"))?;
        let uid = world::uid(&world::Real);
        let (question, count) = question(version, &uid, objects, to);
        let objects = &objects[..count];
        let failed = |why: String| plain(format!("conversion webhook for {} failed: {why}", kind_of(objects)));
        let answer = self.post(question).await.map_err(failed)?;
        let converted = read(&answer, version, &uid).map_err(failed)?;
        let returned = |why: String| plain(format!("conversion webhook for {} returned {why}", kind_of(objects)));
        if converted.len() != objects.len() {
            return Err(returned(format!("{} objects, expected {}", converted.len(), objects.len())));
        }
        let place = |at: usize| {
            if objects.len() > 1 { format!(" converted object at index {at}") } else { " object".to_owned() }
        };
        let pairs = objects.iter().zip(converted).enumerate();
        let checked = pairs.map(|(at, (object, converted))| {
            checked(object, converted, to).map_err(|why| returned(format!("invalid{}: {why}", place(at))))
        });
        checked.collect()
    }

    /// Where it is: a URL, and the address if that is not the URL's own.
    async fn place(&self) -> Result<(String, Option<(String, u16)>), String> {
        let stores = self.stores.upgrade().ok_or("the apiserver is shutting down")?;
        let found = service::of_webhook(&*stores, &self.client).await;
        found.map_err(|(url, why)| format!("Post {}: {why}", quote(&url)))
    }

    async fn post(&self, question: Vec<u8>) -> Result<Bytes, String> {
        let remote = self.remote.as_ref().map_err(String::clone)?;
        let (url, address) = self.place().await?;
        let mut request = Request::new(Bytes::from(question));
        let said = |why: &dyn std::fmt::Display| format!("Post {}: {why}", quote(&url));
        *request.uri_mut() = url.parse::<Uri>().map_err(|error| said(&error))?;
        *request.method_mut() = Method::POST;
        for name in [header::CONTENT_TYPE, header::ACCEPT] {
            request.headers_mut().insert(name, HeaderValue::from_static("application/json"));
        }
        let answer = remote.call_webhook(request, address.as_ref().map(|(host, port)| (host.as_str(), *port))).await;
        let answer = answer.map_err(|error| match error.source() {
            Some(source) => said(&format!("{error}: {source}")),
            None => said(&error),
        })?;
        match answer.status() {
            status if status.is_success() => Ok(answer.into_body()),
            StatusCode::NOT_FOUND => Err("the server could not find the requested resource".to_owned()),
            _ => {
                let said = quote(String::from_utf8_lossy(answer.body()).trim());
                Err(format!("an error on the server ({said}) has prevented the request from being successful"))
            }
        }
    }
}

/// A question, and about how many of the objects it is: all that it takes, and at least one.
fn question(version: &str, uid: &str, objects: &[Object], to: &GroupVersion) -> (Vec<u8>, usize) {
    let head = format!(
        "{{\"kind\":\"ConversionReview\",\"apiVersion\":\"apiextensions.k8s.io/{version}\",\"request\":{{\"uid\":\"{uid}\",\
         \"desiredAPIVersion\":\"{to}\",\"objects\":["
    );
    let mut question = head.into_bytes();
    let mut count = 0;
    for object in objects {
        if count > 0 {
            if question.len() >= QUESTION_BYTES_MAX {
                break;
            }
            question.push(b',');
        }
        question.extend_from_slice(&json::encode(object, None));
        count += 1;
    }
    question
        .extend_from_slice(b"]},\"response\":{\"uid\":\"\",\"convertedObjects\":null,\"result\":{\"metadata\":{}}}}");
    (question, count)
}

/// The objects that an answer brings.
fn read(answer: &[u8], version: &str, uid: &str) -> Result<Vec<Value>, String> {
    let answer = json::decode_value(answer).map_err(|error| error.to_string())?;
    let text = |path: &[&str]| answer.at(path).and_then(Value::as_str).unwrap_or_default();
    // The older form was never checked.
    let is_strict = version == "v1";
    let (expected, found) = (
        "apiextensions.k8s.io/v1, Kind=ConversionReview",
        format!("{}, Kind={}", text(&["apiVersion"]), text(&["kind"])),
    );
    if is_strict && found != expected {
        return Err(format!("expected webhook response of {expected}, got {found}"));
    }
    let response = answer.at(&["response"]).and_then(Value::as_map).ok_or("no response provided")?;
    let found = response.text("uid").unwrap_or_default();
    if is_strict && found != uid {
        return Err(format!("expected response.uid={}, got {}", quote(uid), quote(found)));
    }
    match (text(&["response", "result", "status"]), text(&["response", "result", "message"])) {
        ("Success", _) => Ok(response.list("convertedObjects").to_vec()),
        (status, "") => Err(format!("response.result.status was '{status}', not 'Success'")),
        (_, message) => Err(message.to_owned()),
    }
}

/// A converted object, if it is still the same one.
fn checked(object: &Object, converted: Value, to: &GroupVersion) -> Result<Object, String> {
    let Value::Map(mut fields) = converted else { return Err("not a JSON object".to_owned()) };
    let text = |value: Option<Value>| value.as_ref().and_then(Value::as_str).unwrap_or_default().to_owned();
    let (version, kind) = (text(fields.remove("apiVersion")), text(fields.remove("kind")));
    if version != to.to_string() {
        return Err(format!("invalid groupVersion (expected {to}, received {version})"));
    }
    if kind != *object.kind.kind {
        return Err(format!("invalid kind (expected {}, received {kind})", object.kind.kind));
    }
    let converted = Object { kind: to.kind(kind), fields };
    for (name, expected, found) in [
        ("name", object.name(), converted.name()),
        ("namespace", object.namespace(), converted.namespace()),
        ("UID", object.uid(), converted.uid()),
    ] {
        if expected != found {
            return Err(format!("must have the same {name}: {expected} != {found}"));
        }
    }
    words(object, &converted).map(|()| converted)
}

/// Labels and annotations are all that may change in metadata, into good ones.
fn words(object: &Object, converted: &Object) -> Result<(), String> {
    let after = converted.metadata().ok_or("missing metadata in converted object")?;
    for name in ["labels", "annotations"] {
        let before = object.metadata().and_then(|metadata| metadata.get(name));
        let Some(words) = after.get(name).filter(|words| Some(*words) != before) else { continue };
        let Value::Map(map) = words else { return Err(format!("invalid metadata.{name} in converted object")) };
        if let Some((key, _)) = map.iter().find(|(_, value)| value.as_str().is_none()) {
            return Err(format!("metadata.{name}[{key}] must be a string in converted object"));
        }
        let (whole, mut errors) = (Cursor::field(converted, "metadata"), fairlead_kinds::Errors::new());
        match name {
            "labels" => metadata::labels(&whole.get(name), &mut errors),
            _ => metadata::annotations(&whole.get(name), &mut errors),
        }
        if let Some(error) = errors.first() {
            return Err(error.to_string());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(json: &str) -> Object {
        let Value::Map(mut fields) = json::decode_value(json.as_bytes()).unwrap() else { panic!("{json}") };
        fields.remove("kind");
        let version = fields.remove("apiVersion").unwrap();
        Object { kind: GroupVersion::parse(version.as_str().unwrap()).unwrap().kind("Foo"), fields }
    }

    #[test]
    fn an_answer_brings_the_same_objects_or_none() {
        let before = object(r#"{"apiVersion":"a.b/v1","kind":"Foo","metadata":{"name":"x","uid":"u"}}"#);
        let to = GroupVersion::of("a.b", "v2");
        for (after, expected) in [
            (r#"{"apiVersion":"a.b/v2","kind":"Foo","metadata":{"name":"x","uid":"u","labels":{"a":"b"}}}"#, ""),
            (
                r#"{"apiVersion":"a.b/v1","kind":"Foo","metadata":{"name":"x","uid":"u"}}"#,
                "invalid groupVersion (expected a.b/v2, received a.b/v1)",
            ),
            (r#"{"apiVersion":"a.b/v2","kind":"Bar"}"#, "invalid kind (expected Foo, received Bar)"),
            (r#"{"apiVersion":"a.b/v2","kind":"Foo","metadata":{"name":"y"}}"#, "must have the same name: x != y"),
            (r#"{"apiVersion":"a.b/v2","kind":"Foo","metadata":{"name":"x"}}"#, "must have the same UID: u != "),
            (
                r#"{"apiVersion":"a.b/v2","kind":"Foo","metadata":{"name":"x","uid":"u","labels":{"a":1}}}"#,
                "metadata.labels[a] must be a string in converted object",
            ),
        ] {
            let found = checked(&before, json::decode_value(after.as_bytes()).unwrap(), &to);
            assert_eq!(found.map_or_else(|why| why, |_| String::new()), expected, "{after}");
        }
    }

    #[test]
    fn answers_are_to_our_question() {
        let answer = |uid: &str, result: &str| {
            format!(
                r#"{{"kind":"ConversionReview","apiVersion":"apiextensions.k8s.io/v1","response":{{"uid":"{uid}","result":{result},"convertedObjects":[{{}}]}}}}"#
            )
        };
        for (answer, expected) in [
            (answer("u", r#"{"status":"Success"}"#), Ok(1)),
            (answer("v", r#"{"status":"Success"}"#), Err(r#"expected response.uid="u", got "v""#)),
            (answer("u", r#"{"status":"Failure","message":"no way"}"#), Err("no way")),
            (answer("u", "{}"), Err("response.result.status was '', not 'Success'")),
            (
                "{}".to_owned(),
                Err("expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got , Kind="),
            ),
        ] {
            let found = read(answer.as_bytes(), "v1", "u");
            assert_eq!(found.as_ref().map(Vec::len).map_err(String::as_str), expected, "{answer}");
        }
    }
}
