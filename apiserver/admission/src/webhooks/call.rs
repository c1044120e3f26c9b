//! Asking one webhook: where it is, whom we trust to be it, and what its answer means.
//!
//! Source: apiserver `pkg/util/webhook/client.go`, `pkg/admission/plugin/webhook/{request,errors}`.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use http::{HeaderValue, Method, Request, Uri, header};

use super::super::Review;
use super::super::matching::Found;
use super::super::parts::{map, text};
use super::review::{Version, question};
use super::{Failure, Hook, Phase, Webhooks};
use crate::remote::Remote;
use crate::service;
use crate::webhook::Identity;
use crate::world::{self, Real};

const SECONDS_USUAL: i64 = 10;
/// Connections by authority that are kept.
const REMOTES_MAX: usize = 64;
/// What a webhook is counted as that gives no answer.
const UNAVAILABLE: u16 = 503;

/// What a webhook says.
pub(super) struct Answer {
    pub(super) refusal: Option<Status>,
    /// A JSON patch of the object as it was sent.
    pub(super) patch: Option<Vec<u8>>,
    pub(super) warnings: Vec<String>,
    pub(super) annotations: Vec<(String, String)>,
}

/// Where to go: a URL, and the address if it is not the URL's own.
struct Place {
    url: Uri,
    address: Option<(String, u16)>,
}

fn unanswered(why: impl std::fmt::Display) -> Failure {
    Failure::Away(UNAVAILABLE, format!("failed to call webhook: {why}"))
}

fn failed_post(url: &str, why: impl std::fmt::Display) -> Failure {
    unanswered(format!("Post {}: {why}", quote(url)))
}

fn invalid(why: impl std::fmt::Display) -> Failure {
    Failure::Away(UNAVAILABLE, format!("received invalid webhook response: {why}"))
}

impl Webhooks {
    async fn place(&self, client: &Map) -> Result<Place, Failure> {
        let found = service::of_webhook(&*self.objects, client).await;
        let (url, address) = found.map_err(|(url, why)| failed_post(&url, why))?;
        let url = url.parse::<Uri>().map_err(|error| unanswered(format!("{}: {error}", quote(&url))))?;
        Ok(Place { url, address })
    }

    /// Somebody whom this bundle of certificates vouches for, and to whom we are this one.
    pub(super) fn remote(&self, bundle: &str, identity: &Identity) -> Result<Remote, Failure> {
        let mut remotes = self.remotes.lock();
        // Only a certificate makes connections differ.
        let shown = identity.pair.as_ref().map(|(certificate, _)| certificate.clone()).unwrap_or_default();
        let key = (bundle.to_owned(), shown);
        if let Some(remote) = remotes.get(&key) {
            return Ok(remote.clone());
        }
        let pem = STANDARD.decode(bundle).map_err(unanswered)?;
        let pair = identity.pair.as_ref().map(|(certificate, key)| (&**certificate, &**key));
        let remote = Remote::new((!pem.is_empty()).then_some(&*pem), pair).map_err(unanswered)?;
        if remotes.len() == REMOTES_MAX {
            remotes.clear();
        }
        remotes.insert(key, remote.clone());
        Ok(remote)
    }

    /// Asks a webhook about a write, as what it means it.
    pub(super) async fn call(&self, review: &Review, hook: &Hook, found: &Found) -> Result<Answer, Failure> {
        if review.dry_run && !matches!(text(&hook.fields, "sideEffects"), "None" | "NoneOnDryRun") {
            let why = format!("admission webhook {} does not support dry run", quote(hook.name()));
            return Err(Failure::Refused(Status::bad_request(why)));
        }
        let version = Version::of(&hook.fields).ok_or_else(|| {
            let why = "webhook does not accept known AdmissionReview versions (v1, v1beta1)";
            Failure::Away(UNAVAILABLE, format!("could not create admission objects: {why}"))
        })?;
        let uid = world::uid(&Real);
        let client = map(&hook.fields, "clientConfig");
        let place = self.place(client).await?;
        let host = place.url.host().unwrap_or_default();
        let identity = self.identities.of(host, place.url.port_u16().unwrap_or(443));
        let remote = self.remote(text(client, "caBundle"), identity)?;
        let seconds = hook.fields.get("timeoutSeconds").and_then(Value::as_int).unwrap_or(SECONDS_USUAL);
        let question = question(&*self.objects, review, &uid, found, version).await.map_err(Failure::Refused)?;
        let mut request = Request::new(question.into());
        (*request.method_mut(), *request.uri_mut()) = (Method::POST, limited(place.url, seconds).map_err(unanswered)?);
        request.headers_mut().extend(identity.authorization.clone().map(|value| (header::AUTHORIZATION, value)));
        for name in [header::CONTENT_TYPE, header::ACCEPT] {
            request.headers_mut().insert(name, HeaderValue::from_static("application/json"));
        }
        let url = request.uri().clone();
        let asked = remote.call_webhook(request, place.address.as_ref().map(|(host, port)| (host.as_str(), *port)));
        let answered = tokio::time::timeout(Duration::from_secs(seconds.unsigned_abs()), asked).await;
        let answer = answered.map_err(|_| failed_post(&url.to_string(), "context deadline exceeded"))?;
        let answer = answer.map_err(|error| failed_post(&url.to_string(), error))?;
        if !answer.status().is_success() {
            let code = answer.status().as_u16();
            let why = format!("failed to call webhook: the webhook responded with status {code}");
            return Err(Failure::Away(code, why));
        }
        let read = json::decode_value(answer.body()).map_err(invalid)?;
        self.read(&read, hook, version, &uid)
    }

    /// What an answer means. Of the older version upstream has never checked more than that there is one.
    fn read(&self, answer: &Value, hook: &Hook, version: Version, uid: &str) -> Result<Answer, Failure> {
        let response =
            answer.at(&["response"]).and_then(Value::as_map).ok_or_else(|| invalid("webhook response was absent"))?;
        if version == Version::V1 {
            self.check(answer, response, uid).map_err(invalid)?;
        }
        let is_allowed = response.get("allowed").and_then(Value::as_bool) == Some(true);
        let patch = if self.phase == Phase::Mutating { text(response, "patch") } else { "" };
        let patch = fairlead_api::base64::decode(patch).map_err(invalid)?;
        Ok(Answer {
            refusal: (!is_allowed).then(|| refusal(hook.name(), map(response, "status"))),
            patch: Some(patch).filter(|patch| !patch.is_empty()),
            warnings: response.texts("warnings").map(str::to_owned).collect(),
            annotations: map(response, "auditAnnotations")
                .iter()
                .map(|(key, value)| (key.to_owned(), value.as_str().unwrap_or_default().to_owned()))
                .collect(),
        })
    }

    /// Whether a response is one to our question, and says what webhooks of this kind may say.
    fn check(&self, answer: &Value, response: &Map, uid: &str) -> Result<(), String> {
        let word = |path: &[&str]| answer.at(path).and_then(Value::as_str).unwrap_or_default();
        let (found, kind) = (text(response, "uid"), format!("{}, Kind={}", word(&["apiVersion"]), word(&["kind"])));
        if found != uid {
            return Err(format!("expected response.uid={}, got {}", quote(uid), quote(found)));
        }
        if kind != "admission.k8s.io/v1, Kind=AdmissionReview" {
            return Err(format!("expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got {kind}"));
        }
        let (patch, kind) = (text(response, "patch"), text(response, "patchType"));
        match (self.phase, patch.is_empty(), kind) {
            (Phase::Validating, false, _) => Err("validating webhook may not return response.patch".to_owned()),
            (Phase::Validating, _, kind) if !kind.is_empty() => {
                Err("validating webhook may not return response.patchType".to_owned())
            }
            (Phase::Mutating, false, "") => {
                Err("webhook returned response.patch but not response.patchType".to_owned())
            }
            (Phase::Mutating, true, kind) if !kind.is_empty() => {
                Err("webhook returned response.patchType but not response.patch".to_owned())
            }
            (_, false, kind) if kind != "JSONPatch" => Err(format!("unsupported patch type {}", quote(kind))),
            _ => Ok(()),
        }
    }
}

/// A webhook's URL, which tells it how long we wait; it has no query of its own.
fn limited(url: Uri, seconds: i64) -> Result<Uri, http::Error> {
    let path = format!("{}?timeout={seconds}s", url.path());
    http::uri::Builder::from(url).path_and_query(path).build()
}

/// What the client gets when a webhook says no: all that it says, under its name.
fn refusal(name: &str, said: &Map) -> Status {
    let head = format!("admission webhook {} denied the request", quote(name));
    let message = match (text(said, "message"), text(said, "reason")) {
        ("", "") => format!("{head} without explanation"),
        ("", word) => format!("{head}: {word}"),
        (message, _) => format!("{head}: {message}"),
    };
    let code = said.get("code").and_then(Value::as_int).unwrap_or_default();
    let mut fields = said.clone();
    fields.insert("status", "Failure");
    fields.insert("message", message);
    fields.insert("code", code.max(400));
    let refusal = Object { kind: GroupVersionKind::of("", "v1", "Status"), fields };
    Status::of_object(&refusal).expect("it is a Status")
}

#[cfg(test)]
mod tests {
    use super::super::super::testing::{changed, json as shown, review, said};
    use super::super::tests::{POD, configuration, plugin};
    use super::*;
    use crate::remote::mock::{Ca, Mock};
    use crate::remote::testing::serve;

    #[tokio::test]
    async fn webhooks_are_asked_in_the_first_version_that_both_speak_and_are_told_how_long_we_wait() {
        let patch = STANDARD.encode(r#"[{"op":"add","path":"/metadata/labels","value":{"a":"b"}}]"#);
        // As webhooks of the older version answer: without kind, uid and the patch's type.
        let server = serve(move |path, body| {
            let question = json::decode_value(body).unwrap();
            let version = question.at(&["apiVersion"]).and_then(Value::as_str).unwrap();
            format!(r#"{{"response":{{"allowed":true,"warnings":["{version} {path}"],"patch":"{patch}"}}}}"#)
        })
        .await;
        for (kind, phase, labels) in [
            ("ValidatingWebhookConfiguration", Phase::Validating, ""),
            ("MutatingWebhookConfiguration", Phase::Mutating, r#"{"a":"b"}"#),
        ] {
            let newer = configuration(kind, &server.url, &server.authority, "timeoutSeconds: 7");
            let older = newer.replace("ReviewVersions: [v1]", "ReviewVersions: [v2, v1beta1, v1]");
            let mut write = review(POD, None);
            assert_eq!(said(&*plugin(phase, &older).await, &mut write).await, "", "{kind}");
            assert_eq!(write.warnings, ["admission.k8s.io/v1beta1 /x?timeout=7s"], "{kind}");
            assert_eq!(shown(changed(&write), &["metadata", "labels"]), labels, "{kind}");
            let refused = said(&*plugin(phase, &newer).await, &mut review(POD, None)).await;
            assert!(refused.contains("invalid webhook response: expected response.uid="), "{kind}: {refused}");
        }
    }

    #[tokio::test]
    async fn a_timeout_names_the_url() {
        let ca = Ca::new();
        let silent = Mock::https(&ca, |_| std::future::pending()).await;
        let yaml = configuration("ValidatingWebhookConfiguration", &silent.url, &ca.pem(), "timeoutSeconds: 1");
        let error = said(&*plugin(Phase::Validating, &yaml).await, &mut review(POD, None)).await;
        let expected = format!(r#"Post "{}/x?timeout=1s": context deadline exceeded"#, silent.url);
        assert!(error.ends_with(&expected), "{error}");
    }

    #[test]
    fn a_refusal_keeps_all_that_the_webhook_says() {
        const DENIED: &str = r#"admission webhook \"w\" denied the request"#;
        const DETAILS: &str = r#""details":{"kind":"k","causes":[{"message":"m","field":"f"}],"retryAfterSeconds":3}"#;
        for (given, expected) in [
            ("{}".to_owned(), format!(r#""message":"{DENIED} without explanation","code":400"#)),
            (
                r#"{"status":"Success","code":200,"reason":"Frozen"}"#.to_owned(),
                format!(r#""message":"{DENIED}: Frozen","reason":"Frozen","code":400"#),
            ),
            (
                format!(r#"{{"code":422,"reason":"Invalid","message":"no",{DETAILS}}}"#),
                format!(r#""message":"{DENIED}: no","reason":"Invalid","code":422,{DETAILS}"#),
            ),
        ] {
            let read = |text: &str| json::decode_value(text.as_bytes()).unwrap().as_map().cloned().unwrap();
            let refused = refusal("w", &read(&given)).to_object();
            assert_eq!(refused.fields, read(&format!(r#"{{"status":"Failure",{expected}}}"#)), "{given}");
        }
    }
}
