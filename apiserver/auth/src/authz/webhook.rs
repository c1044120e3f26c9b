//! Access that somebody else decides about: a webhook that answers `SubjectAccessReview`.
//!
//! Answers are kept for a while, yes longer than no, but for questions about long names, which hardly come again. A webhook that
//! cannot be asked leaves it to others, unless a file says that this is a no; if nobody allows it, the client hears that we failed.
//! Source: apiserver `plugin/pkg/authorizer/webhook/webhook.go`.

use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupVersionKind;
use fairlead_api::object::{Object, Value};
use fairlead_api::user::User;
use fairlead_errors::chain;

use super::access_review::GROUP;
use super::conditions::request;
use super::{Attributes, Authorizer, Conditions, Decision, Held};
use crate::expiring::{Expiring, Key};
use crate::webhook::Webhook;

const ANSWERS_MAX: usize = 8_192;
/// The longest question whose answer is kept, in bytes of what the client chose.
const KEPT_BYTES_MAX: usize = 10_000;

/// Decides as a webhook says.
#[derive(Debug)]
pub struct WebhookAuthorizer {
    webhook: Webhook,
    /// How long a yes and a no are kept.
    kept: (Duration, Duration),
    answers: Expiring<Decision>,
    /// When it is asked at all.
    conditions: Conditions,
    /// Whether the answer is no when it cannot be asked.
    denies_on_error: bool,
}

impl WebhookAuthorizer {
    /// Asks this webhook; keeps a yes for `authorized` and anything else for `unauthorized`, upstream's 5 minutes and 30 seconds.
    pub fn new(webhook: Webhook, authorized: Duration, unauthorized: Duration) -> WebhookAuthorizer {
        let (kept, answers) = ((authorized, unauthorized), Expiring::new(ANSWERS_MAX));
        WebhookAuthorizer { webhook, kept, answers, conditions: Conditions::default(), denies_on_error: false }
    }

    /// The same, asked only under these conditions, and with a last word even when it cannot be asked.
    #[must_use]
    pub fn with(self, conditions: Conditions, denies_on_error: bool) -> WebhookAuthorizer {
        WebhookAuthorizer { conditions, denies_on_error, ..self }
    }

    fn failed(&self, why: String) -> Decision {
        tracing::warn!(error = why, "failed to call the authorization webhook");
        Decision::Failed { why, is_final: self.denies_on_error }
    }
}

/// What conditions see, without what is empty.
fn question(asked: &Attributes, version: &str) -> Object {
    let says = |_: &str, value: &mut Value| match value {
        Value::String(text) => !text.is_empty(),
        Value::List(elements) => !elements.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
        _ => true,
    };
    let mut spec = request(asked);
    spec.retain(says);
    for target in ["resourceAttributes", "nonResourceAttributes"] {
        if let Some(Value::Map(target)) = spec.get_mut(target) {
            target.retain(says);
        }
    }
    if version == "v1beta1"
        && let Some(groups) = spec.remove("groups")
    {
        // An older version called them so.
        spec.insert("group", groups);
    }
    let kind = GroupVersionKind {
        version: version.to_owned().into(),
        ..GroupVersionKind::of(GROUP, "", "SubjectAccessReview")
    };
    Object { kind, fields: [("spec", spec)].into_iter().collect() }
}

fn decision(answer: &Object) -> Decision {
    let status = answer.fields.map("status");
    let is = |name| status.and_then(|status| status.get(name)?.as_bool()).unwrap_or_default();
    let reason = status.and_then(|status| status.text("reason")).unwrap_or_default().to_owned();
    match (is("denied"), is("allowed")) {
        (true, _) => Decision::Deny(reason),
        (false, true) => Decision::Allow(reason),
        (false, false) => Decision::NoOpinion(reason),
    }
}

#[async_trait]
impl Authorizer for WebhookAuthorizer {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        match self.conditions.hold(attributes) {
            Ok(true) => {}
            Ok(false) => return Decision::NoOpinion(String::new()),
            Err(error) => return self.failed(error),
        }
        let question = question(attributes, self.webhook.version());
        let text = String::from_utf8_lossy(&fairlead_api::json::encode(&question, None)).into_owned();
        let key = Key::of([text.as_str()]);
        if let Some(known) = self.answers.get(&key) {
            return known;
        }
        let decision = match self.webhook.ask(&question).await {
            Ok(answer) => decision(&answer),
            Err(error) => return self.failed(chain(&error)),
        };
        if text.len() <= KEPT_BYTES_MAX {
            let lives = if matches!(decision, Decision::Allow(_)) { self.kept.0 } else { self.kept.1 };
            self.answers.put(key, decision.clone(), lives);
        }
        decision
    }

    async fn held(&self, _: &User, _: &str) -> Held {
        let why = "webhook authorizer does not support user rule resolution".to_owned();
        Held { rules: Vec::new(), is_incomplete: true, errors: vec![why] }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use fairlead_api::gvk::GroupResource;

    use super::*;
    use crate::remote::testing::serve;
    use crate::webhook::testing::webhook;

    #[tokio::test]
    async fn the_webhook_decides_and_is_asked_once() {
        let asked = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&asked);
        let server = serve(move |path, question| {
            assert_eq!(path, "/authorize");
            counted.fetch_add(1, Ordering::Relaxed);
            let question = String::from_utf8_lossy(question);
            let status = match () {
                () if question.contains(r#""verb":"get""#) => r#"{"allowed":true,"reason":"ok"}"#,
                () if question.contains(r#""verb":"delete""#) => r#"{"allowed":false,"denied":true,"reason":"never"}"#,
                () => r#"{"allowed":false}"#,
            };
            format!(r#"{{"apiVersion":"authorization.k8s.io/v1","kind":"SubjectAccessReview","status":{status}}}"#)
        })
        .await;
        let long = Duration::from_secs(600);
        let authorizer = WebhookAuthorizer::new(webhook(&server, "/authorize"), long, long);
        let user = Arc::new(User { name: "joe".into(), ..User::default() });
        for (verb, expected) in [
            ("get", Decision::Allow("ok".into())),
            ("delete", Decision::Deny("never".into())),
            ("list", Decision::NoOpinion(String::new())),
            ("get", Decision::Allow("ok".into())),
        ] {
            let question = Attributes::of_object(&user, verb, &GroupResource::of("", "pods"), "");
            assert_eq!(authorizer.authorize(&question).await, expected, "{verb}");
        }
        assert_eq!(asked.load(Ordering::Relaxed), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn a_webhook_that_is_away_leaves_it_to_others_unless_it_has_the_last_word() {
        let gone = webhook(&serve(|_, _| String::new()).await, "/");
        let authorizer = WebhookAuthorizer::new(gone, Duration::ZERO, Duration::ZERO);
        let question = Attributes::of_object(&Arc::default(), "get", &GroupResource::of("", "pods"), "");
        let is_final = async |authorizer: &WebhookAuthorizer| match authorizer.authorize(&question).await {
            Decision::Failed { is_final, .. } => is_final,
            other => panic!("{other:?}"),
        };
        assert!(!is_final(&authorizer).await);
        let strict = authorizer.with(Conditions::default(), true);
        assert!(is_final(&strict).await);
        let only_nodes = Conditions::new(
            &["request.resourceAttributes.resource == 'nodes'".to_owned()],
            &fairlead_api::field::Path::new("c"),
            &mut Vec::new(),
        );
        let strict = strict.with(only_nodes, true);
        assert_eq!(strict.authorize(&question).await, Decision::NoOpinion(String::new()), "it is not asked about pods");
    }
}
