//! MutatingAdmissionWebhook and ValidatingAdmissionWebhook: others review writes, over HTTPS.
//!
//! ```text
//! configurations ─followed─▶ Hook ─▶ rules, selectors, match conditions ─▶ AdmissionReview there and back ─▶ patch, refusal, warnings
//!                                            ╰─ changed? all plugins once more, and of webhooks those that want to see it
//! ```
//! Promises: a webhook that cannot be asked refuses the write, unless its failure policy lets it go.
//! Does not: review webhooks and policies themselves, so that a broken one can be removed.
//! Source: apiserver `pkg/admission/plugin/webhook`.

mod call;
mod review;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use fairlead_api::gvk::GroupResource;
use fairlead_api::object::{Map, Object};
use fairlead_api::patch::{self, Strictness};
use fairlead_api::schema::Registry;
use fairlead_api::status::Status;
use fairlead_api::text::quote;
use fairlead_sync::Mutex;
use futures::future::join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::counts::{Asked, Asker, Count as _};
use super::expressions::{Answers, Conditions, Input, Programs, Scope, Surroundings};
use super::followed::{Followed, Known};
use super::matching::{Found, Meant};
use super::parts::{settled, text, versioned};
use super::{Plugin, Review};
use crate::authz::Authorizer;
use crate::metrics;
use crate::objects::Objects;
use crate::remote::Remote;
use crate::webhook::Identities;

const GROUP: &str = "admissionregistration.k8s.io";

/// When webhooks are asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// They may change the object.
    Mutating,
    /// They judge it.
    Validating,
}

impl Phase {
    fn plugin(self) -> &'static str {
        match self {
            Phase::Mutating => "MutatingAdmissionWebhook",
            Phase::Validating => "ValidatingAdmissionWebhook",
        }
    }

    /// In metrics.
    fn word(self) -> &'static str {
        match self {
            Phase::Mutating => "admit",
            Phase::Validating => "validating",
        }
    }

    fn resource(self) -> GroupResource {
        GroupResource::of(
            GROUP,
            match self {
                Phase::Mutating => "mutatingwebhookconfigurations",
                Phase::Validating => "validatingwebhookconfigurations",
            },
        )
    }
}

/// Asks webhooks of one kind.
#[derive(Debug)]
pub(super) struct Webhooks {
    phase: Phase,
    objects: Arc<dyn Objects>,
    authorizer: Arc<dyn Authorizer>,
    resources: Registry,
    /// Who we are to them.
    identities: Identities,
    followed: Followed<Vec<Hook>>,
    /// By the certificates that are trusted, and the one that is shown.
    remotes: Mutex<HashMap<(String, Vec<u8>), Remote>>,
    metrics: metrics::Admission,
}

/// One webhook of a configuration.
#[derive(Debug)]
struct Hook {
    configuration: String,
    /// Its configuration's name, its own, and where it stands in that.
    key: String,
    fields: Map,
    meant: Meant,
    conditions: Conditions,
}

impl Hook {
    fn read_all(configuration: &Object) -> impl Iterator<Item = Hook> {
        let mut programs = Programs::new(configuration);
        configuration.fields.maps("webhooks").enumerate().map(move |(at, fields)| Hook {
            configuration: configuration.name().to_owned(),
            key: format!("{}/{}/{at}", configuration.name(), text(fields, "name")),
            meant: Meant::webhook(fields),
            conditions: Conditions::take(
                &mut programs,
                &format!("webhooks[{at}]"),
                text(fields, "failurePolicy") == "Ignore",
            ),
            fields: fields.clone(),
        })
    }

    fn name(&self) -> &str {
        text(&self.fields, "name")
    }

    /// Whether a write goes on when it cannot be asked.
    fn is_lenient(&self) -> bool {
        text(&self.fields, "failurePolicy") == "Ignore"
    }
}

/// What came of asking.
enum Failure {
    /// Nobody answered, or nobody understands the answer; the failure policy decides. With a code for metrics.
    Away(u16, String),
    /// It is refused.
    Refused(Status),
}

impl Webhooks {
    pub(super) fn new(
        phase: Phase,
        objects: Arc<dyn Objects>,
        authorizer: Arc<dyn Authorizer>,
        resources: Registry,
        identities: Identities,
    ) -> Webhooks {
        let followed = Followed::new([phase.resource()]);
        let (remotes, metrics) = (Mutex::default(), metrics::Admission::default());
        Webhooks { phase, objects, authorizer, resources, identities, followed, remotes, metrics }
    }

    /// Has it counted what is asked.
    pub(super) fn counted(self, metrics: &metrics::Admission) -> Webhooks {
        Webhooks { metrics: metrics.clone(), ..self }
    }

    fn asker<'h>(&self, review: &Review, hook: &'h Hook) -> Asker<'h> {
        Asker { name: hook.name(), step: self.phase.word(), operation: review.operation }
    }

    /// As what a webhook means the write, if it does.
    async fn find(&self, review: &Review, hook: &Hook, answers: &Answers) -> Result<Option<Found>, Status> {
        let Some(found) = hook.meant.find(review, &self.resources) else { return Ok(None) };
        if !hook.meant.selects(&*self.objects, review).await? {
            return Ok(None);
        }
        if hook.conditions.is_empty() {
            return Ok(Some(found));
        }
        let input = Input::new(&*self.objects, review, &found).await?;
        let around =
            Surroundings { input: &input, namespace: None, parameters: None, answers: Some(answers), variables: &[] };
        let begun = Instant::now();
        let held = answers.until_decided(|| hook.conditions.hold(&Scope::new(around))).await;
        self.metrics.conditions(self.asker(review, hook), "webhook", &held, begun.elapsed());
        match held.holds {
            Ok(holds) => Ok(holds.then_some(found)),
            Err(said) => Err(Status::forbidden(&review.group_resource(), &review.name, &said)),
        }
    }

    /// Asks one webhook that is meant, and gives its answer if there is one.
    async fn ask(
        &self,
        review: &Review,
        hook: &Hook,
        found: &Found,
        notes: &mut Notes,
        at: usize,
    ) -> Result<Option<call::Answer>, Status> {
        let begun = Instant::now();
        let _timer = fairlead_apiserver_base::phases::Phase::Webhook(hook.name()).begin();
        let answered = self.call(review, hook, found).await;
        notes.took = begun.elapsed();
        crate::timeline::detailed_step("webhook", hook.name().to_owned().into(), begun, begun + notes.took);
        self.metrics.webhook(self.asker(review, hook), asked(&answered, hook), notes.took);
        match answered {
            Ok(mut answer) => {
                notes.warnings.append(&mut answer.warnings);
                let name = hook.name();
                notes
                    .annotations
                    .extend(answer.annotations.drain(..).map(|(key, value)| (format!("{name}/{key}"), value)));
                match answer.refusal.take() {
                    Some(refusal) => Err(refusal),
                    None => Ok(Some(answer)),
                }
            }
            Err(Failure::Refused(status)) => Err(status),
            Err(Failure::Away(_, why)) if hook.is_lenient() => {
                tracing::warn!(
                    webhook = hook.name(),
                    why,
                    "failed to call an admission webhook; admitting the request because its failurePolicy is Ignore"
                );
                let phase = if self.phase == Phase::Mutating { "mutation" } else { "validating" };
                let round = review.rounds.number();
                let key = format!("failed-open.{phase}.webhook.admission.k8s.io/round_{round}_index_{at}");
                notes.annotations.push((key, hook.name().to_owned()));
                Ok(None)
            }
            Err(Failure::Away(_, why)) => {
                Err(Status::internal(&format!("failed calling webhook {}: {why}", quote(hook.name()))))
            }
        }
    }

    /// Has a webhook change the object; says whether it did.
    async fn mutate(&self, review: &mut Review, hook: &Hook, found: &Found, at: usize) -> Result<bool, Status> {
        let mut notes = Notes::default();
        let answer = self.ask(review, hook, found, &mut notes, at).await;
        review.waited += notes.took;
        notes.pass(review);
        let Some(answer) = answer? else { return Ok(false) };
        let Some(body) = answer.patch else { return Ok(false) };
        let name = quote(hook.name());
        let Some(object) = &review.object else {
            let why = format!(
                "admission webhook {name} attempted to modify the object, which is not supported for this operation"
            );
            return Err(Status::internal(&why));
        };
        let version = found.kind.group_version();
        let asked = versioned(&*self.objects, &review.group_resource(), object, &version).await?;
        let patched = patch::patch(patch::Kind::Json, &asked, &body, Strictness::Ignore);
        let patched = patched.map_err(|status| Status::internal(&status.message))?.object;
        let changed = settled(&*self.objects, &self.resources, review, patched).await?;
        let is_changed = changed != *object;
        review.object = Some(changed);
        Ok(is_changed)
    }

    async fn mutate_all(&self, review: &mut Review, hooks: &[Hook]) -> Result<(), Status> {
        let (plugin, answers) = (self.phase.plugin(), Answers::new(&review.user, &self.authorizer));
        for (at, hook) in hooks.iter().enumerate() {
            let Some(found) = self.find(review, hook, &answers).await? else { continue };
            if !review.rounds.takes(plugin, &hook.key) {
                continue;
            }
            let round = review.rounds.number();
            let is_changed = self.mutate(review, hook, &found, at).await?;
            let key = format!("mutation.webhook.admission.k8s.io/round_{round}_index_{at}");
            let (configuration, name) = (quote(&hook.configuration), quote(hook.name()));
            let value = format!(r#"{{"configuration":{configuration},"webhook":{name},"mutated":{is_changed}}}"#);
            review.annotations.push((key, value));
            if is_changed {
                review.rounds.changed(plugin);
            }
            if text(&hook.fields, "reinvocationPolicy") == "IfNeeded" {
                review.rounds.remember(plugin, hook.key.clone());
            }
        }
        Ok(())
    }

    async fn judge(&self, review: &Review, hook: &Hook, answers: &Answers, at: usize) -> (Notes, Result<(), Status>) {
        let mut notes = Notes::default();
        let judged = match self.find(review, hook, answers).await {
            Ok(Some(found)) => self.ask(review, hook, &found, &mut notes, at).await.map(drop),
            found => found.map(drop),
        };
        (notes, judged)
    }

    async fn validate_all(&self, review: &mut Review, hooks: &[Hook]) -> Result<(), Status> {
        let answers = Answers::new(&review.user, &self.authorizer);
        let asked = hooks.iter().enumerate().map(|(at, hook)| self.judge(review, hook, &answers, at));
        let judged = join_all(asked.collect::<Vec<_>>()).await;
        // They are asked at the same time.
        review.waited += judged.iter().map(|(notes, _)| notes.took).max().unwrap_or_default();
        let mut all = Ok(());
        for (notes, answer) in judged {
            notes.pass(review);
            all = all.and(answer);
        }
        all
    }

    /// The webhooks of now; `None` if the write is none of their business.
    async fn hooks(&self, review: &Review) -> Result<Option<Arc<Vec<Hook>>>, Status> {
        if review.kind.group == GROUP || review.updates_node_deletion() {
            return Ok(None);
        }
        Ok(Some(self.followed.now(review).await?).filter(|hooks| !hooks.is_empty()))
    }
}

/// What came of asking, for metrics.
fn asked(answered: &Result<call::Answer, Failure>, hook: &Hook) -> Asked {
    match answered {
        Ok(call::Answer { refusal: Some(status), .. }) => Asked::Refused(status.code),
        Ok(_) => Asked::Allowed,
        Err(Failure::Away(code, _)) => Asked::Away { code: *code, goes_on: hook.is_lenient() },
        Err(Failure::Refused(_)) => Asked::Failed,
    }
}

/// What the client and the audit log are told, and how long the webhook took.
#[derive(Debug, Default)]
struct Notes {
    warnings: Vec<String>,
    annotations: Vec<(String, String)>,
    took: Duration,
}

impl Notes {
    fn pass(self, review: &mut Review) {
        review.warnings.extend(self.warnings);
        review.annotations.extend(self.annotations);
    }
}

#[async_trait]
impl Plugin for Webhooks {
    fn judges_connections(&self) -> bool {
        true
    }

    async fn follow(&self, end: &CancellationToken) {
        let make = |known: &[&Known], _: Option<&Vec<Hook>>| {
            known[0].values().flat_map(|configuration| Hook::read_all(configuration)).collect()
        };
        self.followed.follow(&*self.objects, end, make).await;
    }

    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if self.phase != Phase::Mutating {
            review.was_idle = true;
            return Ok(());
        }
        let Some(hooks) = self.hooks(review).await? else { return Ok(()) };
        review.rounds.enter(self.phase.plugin(), review.object.as_ref());
        let asked = self.mutate_all(review, &hooks).await;
        review.rounds.leave(self.phase.plugin(), review.object.as_ref());
        asked
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        if self.phase != Phase::Validating {
            review.was_idle = true;
            return Ok(());
        }
        let Some(hooks) = self.hooks(review).await? else { return Ok(()) };
        self.validate_all(review, &hooks).await
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use fairlead_api::json;
    use fairlead_api::object::Value;
    use rcgen::{CertifiedKey, generate_simple_self_signed};

    use super::super::testing::{admit_all, changed, following, json as shown, objects, review, said};
    use super::super::tolerations::DefaultTolerationSeconds;
    use super::*;
    use crate::authz::AlwaysAllow;
    use crate::remote::testing::{Server, serve};
    use crate::webhook::Identity;

    #[tokio::test]
    async fn no_webhook_is_shown_what_is_for_another() {
        let pair = || {
            let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["us".to_owned()]).unwrap();
            (cert.pem().into_bytes(), signing_key.serialize_pem().into_bytes())
        };
        let (one, other) = (pair(), pair());
        let bundle = STANDARD.encode(&one.0);
        let (objects, phase) = (objects("").await, Phase::Validating);
        let webhooks = Webhooks::new(phase, objects, Arc::new(AlwaysAllow), Registry::builtin(), Identities::default());
        for pair in [&one, &other, &one] {
            let identity = Identity { pair: Some(pair.clone()), authorization: None };
            assert!(webhooks.remote(&bundle, &identity).is_ok());
        }
        assert_eq!(webhooks.remotes.lock().len(), 2);
    }

    /// A server whose answer is the response without its uid.
    async fn server(response: &'static str) -> Server {
        serve(move |_, body| {
            let review = json::decode_value(body).unwrap();
            let uid = review.at(&["request", "uid"]).and_then(Value::as_str).unwrap();
            format!(r#"{{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{{"uid":"{uid}",{response}}}}}"#)
        })
        .await
    }

    pub(super) fn configuration(kind: &str, url: &str, authority: &str, more: &str) -> String {
        let bundle = STANDARD.encode(authority);
        format!(
            "{{apiVersion: admissionregistration.k8s.io/v1, kind: {kind}, metadata: {{name: c}}, webhooks: [{{name: w.x.io, \
             clientConfig: {{url: '{url}/x', caBundle: {bundle}}}, rules: [{{operations: [CREATE], apiGroups: [''], \
             apiVersions: [v1], resources: [pods]}}], sideEffects: None, admissionReviewVersions: [v1], {more}}}]}}"
        )
    }

    pub(super) async fn plugin(phase: Phase, configuration: &str) -> Arc<dyn Plugin> {
        let objects = objects(configuration).await;
        let plugin = Webhooks::new(phase, objects, Arc::new(AlwaysAllow), Registry::builtin(), Identities::default());
        following(Arc::new(plugin))
    }

    pub(super) const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: c}]}}";

    #[tokio::test]
    async fn objects_are_patched_and_seen_again_by_those_before() {
        // [{"op":"add","path":"/spec/tolerations","value":[]}]
        let server = server(r#""allowed":true,"warnings":["careful"],"patchType":"JSONPatch","patch":"W3sib3AiOiJhZGQiLCJwYXRoIjoiL3NwZWMvdG9sZXJhdGlvbnMiLCJ2YWx1ZSI6W119XQ==""#).await;
        let yaml = configuration("MutatingWebhookConfiguration", &server.url, &server.authority, "");
        let mut write = review(POD, None);
        let before = Arc::new(DefaultTolerationSeconds { not_ready: 1, unreachable: 1 });
        let plugins: [Arc<dyn Plugin>; 2] = [before, plugin(Phase::Mutating, &yaml).await];
        assert_eq!(admit_all(&plugins, &mut write).await, "");
        assert!(shown(changed(&write), &["spec", "tolerations"]).contains("not-ready"));
        assert_eq!(write.warnings, ["careful"]);
        let (key, value) = &write.annotations[0];
        assert_eq!(key, "mutation.webhook.admission.k8s.io/round_0_index_0");
        assert_eq!(value, r#"{"configuration":"c","webhook":"w.x.io","mutated":true}"#);
    }

    #[tokio::test]
    async fn writes_are_refused_by_who_says_no_or_nothing() {
        const KIND: &str = "ValidatingWebhookConfiguration";
        let server = server(r#""allowed":false,"status":{"code":403,"reason":"Forbidden","message":"no"}"#).await;
        let refusing = |more: &str| configuration(KIND, &server.url, &server.authority, more);
        let away = |more: &str| configuration(KIND, "https://localhost:1", &server.authority, more);
        const REFUSED: &str = r#"admission webhook "w.x.io" denied the request: no"#;
        for (yaml, expected) in [
            (refusing(""), REFUSED),
            (refusing("objectSelector: {matchLabels: {a: b}}"), ""),
            (refusing("matchConditions: [{name: m, expression: 'object.metadata.name == \"p\"'}]"), REFUSED),
            (refusing("matchConditions: [{name: m, expression: 'request.userInfo.username != \"joe\"'}]"), ""),
            (
                refusing(
                    "matchConditions: [{name: m, expression: '!authorizer.group(\"\").resource(\"pods\").check(\"bypass\").allowed()'}]",
                ),
                "",
            ),
            (
                refusing("matchConditions: [{name: m, expression: 'object.spec.x == 1'}]"),
                r#"pods "p" is forbidden: expression 'object.spec.x == 1' resulted in error: no such key: x"#,
            ),
            (refusing("failurePolicy: Ignore, matchConditions: [{name: m, expression: 'object.spec.x == 1'}]"), ""),
            (away("failurePolicy: Ignore"), ""),
            (
                away("failurePolicy: Fail"),
                r#"Internal error occurred: failed calling webhook "w.x.io": failed to call webhook: Post "https://localhost:1/x?timeout=10s": cannot connect to localhost:1"#,
            ),
        ] {
            assert_eq!(
                said(&*plugin(Phase::Validating, &yaml).await, &mut review(POD, None)).await,
                expected,
                "{yaml}"
            );
        }
    }
}
