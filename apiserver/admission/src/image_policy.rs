//! ImagePolicyWebhook: somebody else says which images may run.
//!
//! Promises: an answer is kept as long as the settings say; who cannot be asked refuses, unless the settings let pods go.
//! Source: k8s.io/kubernetes `plugin/pkg/admission/imagepolicy`.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::json;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::Status;
use serde::Deserialize;

use super::parts::{map, spec, text};
use super::{Operation, Plugin, Review};
use crate::expiring::{Expiring, Key};
use crate::webhook::Webhook;

const REVIEW: GroupVersionKind = GroupVersionKind::of("imagepolicy.k8s.io", "v1alpha1", "ImageReview");
const PREFIX: &str = "imagepolicywebhook.image-policy.k8s.io/";
const ANSWERS_MAX: usize = 1_024;

/// What the settings say.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(super) struct Settings {
    image_policy: Policy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Policy {
    kube_config_file: String,
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    retry_backoff: i64,
    default_allow: bool,
}

/// Asks about images.
#[derive(Debug)]
pub(super) struct ImagePolicy {
    webhook: Webhook,
    /// How long a yes and a no are kept.
    kept: (Duration, Duration),
    is_lenient: bool,
    answers: Expiring<Answer>,
}

#[derive(Clone, Debug)]
struct Answer {
    is_allowed: bool,
    reason: String,
    annotations: Vec<(String, String)>,
}

/// -1 is never, 0 is usual, and all else has its bounds.
fn duration(value: i64, unit: Duration, bounds: (Duration, Duration), usual: Duration) -> Result<Duration, String> {
    let scaled = u32::try_from(value).ok().and_then(|value| unit.checked_mul(value));
    match (value, scaled) {
        (-1, _) => Ok(Duration::ZERO),
        (0, _) => Ok(usual),
        (_, Some(duration)) if (bounds.0..=bounds.1).contains(&duration) => Ok(duration),
        _ => Err(format!("valid value is between {:?} and {:?}, got {value}", bounds.0, bounds.1)),
    }
}

impl ImagePolicy {
    /// As settings say; `beside` finds the files that they name.
    ///
    /// # Errors
    /// What is wrong with them.
    pub(super) fn new(settings: Settings, beside: impl Fn(&str) -> PathBuf) -> Result<ImagePolicy, String> {
        let (policy, second) = (settings.image_policy, Duration::from_secs(1));
        let (milli, hold) = (Duration::from_millis(1), (second, second * 1_800));
        let pause = duration(policy.retry_backoff, milli, (milli, second * 300), milli * 500)?;
        let webhook = Webhook::read(&beside(&policy.kube_config_file)).map_err(|error| error.to_string())?;
        Ok(ImagePolicy {
            webhook: webhook.of_version(&REVIEW.version).pausing(pause),
            kept: (
                duration(policy.allow_ttl, second, hold, second * 300)?,
                duration(policy.deny_ttl, second, hold, second * 30)?,
            ),
            is_lenient: policy.default_allow,
            answers: Expiring::new(ANSWERS_MAX),
        })
    }

    async fn ask(&self, question: Map) -> Result<Answer, String> {
        let text = json::to_vec(&Value::Map(question.clone()));
        let key = Key::of([text]);
        if let Some(known) = self.answers.get(&key) {
            return Ok(known);
        }
        let question = Object { kind: REVIEW, fields: [("spec", question)].into_iter().collect() };
        let answer = self.webhook.ask(&question).await.map_err(|error| error.to_string())?;
        let status = map(&answer.fields, "status");
        let annotation =
            |(key, value): (&str, &Value)| (format!("{PREFIX}{key}"), value.as_str().unwrap_or_default().to_owned());
        let answer = Answer {
            is_allowed: status.get("allowed").and_then(Value::as_bool).unwrap_or_default(),
            reason: text_of(status, "reason"),
            annotations: map(status, "auditAnnotations").iter().map(annotation).collect(),
        };
        self.answers.put(key, answer.clone(), if answer.is_allowed { self.kept.0 } else { self.kept.1 });
        Ok(answer)
    }
}

fn text_of(of: &Map, name: &str) -> String {
    text(of, name).to_owned()
}

/// What is asked: images, and what the pod says to whom it concerns.
fn question(review: &Review, pod: &Object) -> Map {
    let lists: &[&str] = match review.subresource.as_ref() {
        "" => &["containers", "initContainers"],
        _ => &["ephemeralContainers"],
    };
    let image = |container: &Map| Value::Map([("image", text(container, "image"))].into_iter().collect());
    let images: Vec<Value> = lists.iter().flat_map(|list| spec(pod).maps(list)).map(image).collect();
    let annotations = pod.annotations().filter(|(key, _)| key.contains(".image-policy.k8s.io/"));
    let annotations: Map = annotations.map(|(key, value)| (key.to_owned(), value)).collect();
    let mut question: Map = [("containers", images)].into_iter().collect();
    if !annotations.is_empty() {
        question.insert("annotations", annotations);
    }
    question.insert("namespace", review.namespace.as_str());
    question
}

#[async_trait]
impl Plugin for ImagePolicy {
    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let is_meant = matches!(review.operation, Operation::Create | Operation::Update)
            && review.resource == "pods"
            && review.resource_group.is_empty()
            && matches!(&*review.subresource, "" | "ephemeralcontainers");
        let Some(pod) = review.object.as_ref().filter(|_| is_meant) else { return Ok(()) };
        match self.ask(question(review, pod)).await {
            Ok(answer) => {
                review.annotations.extend(answer.annotations);
                match (answer.is_allowed, answer.reason.as_str()) {
                    (true, _) => Ok(()),
                    (false, "") => Err(review.forbidden("one or more images rejected by webhook backend")),
                    (false, why) => {
                        Err(review.forbidden(&format!("image policy webhook backend denied one or more images: {why}")))
                    }
                }
            }
            Err(why) if self.is_lenient => {
                tracing::warn!(
                    why,
                    "failed to call the image policy webhook; admitting the pod because defaultAllow is set"
                );
                review.annotations.push((format!("{PREFIX}failed-open"), "true".to_owned()));
                Ok(())
            }
            Err(why) => Err(review.forbidden(&why)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{review, said};
    use super::*;
    use crate::remote::testing::serve;

    #[tokio::test]
    async fn images_are_asked_about_once_and_refused_in_the_backends_words() {
        let mut asked = 0;
        let server = serve(move |_, body| {
            asked += 1;
            let is_good = asked == 1 && !String::from_utf8_lossy(body).contains("bad");
            format!(
                r#"{{"apiVersion":"imagepolicy.k8s.io/v1alpha1","kind":"ImageReview","status":{{"allowed":{is_good},"reason":"no {asked}"}}}}"#
            )
        })
        .await;
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca"), &server.authority).unwrap();
        let config =
            format!("clusters: [{{name: c, cluster: {{server: '{}', certificate-authority: ca}}}}]", server.url);
        std::fs::write(folder.path().join("config"), config).unwrap();
        let settings: Settings = serde_json::from_str(r#"{"imagePolicy":{"kubeConfigFile":"config"}}"#).unwrap();
        let plugin = ImagePolicy::new(settings, |file| folder.path().join(file)).unwrap();
        let pod = |image: &str| {
            review(
                &format!(
                    "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, image: {image}}}]}}}}"
                ),
                None,
            )
        };
        for _ in 0..2 {
            assert_eq!(said(&plugin, &mut pod("good")).await, "");
        }
        assert_eq!(
            said(&plugin, &mut pod("bad")).await,
            r#"pods "p" is forbidden: image policy webhook backend denied one or more images: no 2"#
        );
    }

    #[test]
    fn times_have_bounds() {
        let second = Duration::from_secs(1);
        let read = |value| duration(value, second, (second, second * 10), second * 5);
        assert_eq!(read(-1), Ok(Duration::ZERO));
        assert_eq!(read(0), Ok(second * 5));
        assert_eq!(read(3), Ok(second * 3));
        assert_eq!(read(11), Err("valid value is between 1s and 10s, got 11".to_owned()));
    }
}
