//! The plugin that asks validating policies, and what becomes of what they say.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating/dispatcher.go`.

use std::collections::BTreeMap;

use async_trait::async_trait;
use fairlead_api::object::{Object, Value};
use fairlead_api::status::{Cause, Reason, Status};
use fairlead_api::{json, text};
use tokio_util::sync::CancellationToken;

use super::super::counts::{Asker, Count as _};
use super::super::expressions::{Answers, Input, Surroundings};
use super::super::matching::Found;
use super::super::{Plugin, Review};
use super::Policies;
use super::hooks::Binding;
use super::invocations::Invocation;
use super::validations::{Judgement, Validations, Violation};

/// The longest value of an audit annotation.
const ANNOTATION_BYTES_MAX: usize = 10 << 10;
const FAILURE: &str = "validation.policy.admission.k8s.io/validation_failure";

/// Asks validating policies.
#[derive(Debug)]
pub(crate) struct Validating(pub(crate) Policies<Validations>);

/// What all policies together have to say.
#[derive(Debug, Default)]
struct Verdict {
    /// The first refusal, and why.
    refusal: Option<(String, Reason)>,
    warnings: Vec<String>,
    failures: Vec<String>,
    /// By policy and key.
    annotations: BTreeMap<String, Vec<String>>,
}

impl Verdict {
    fn refuse(&mut self, policy: &str, binding: Option<&Binding>, message: &str, reason: Reason) {
        self.refusal.get_or_insert_with(|| {
            let by = binding.map(|binding| format!(" with binding '{}'", binding.name)).unwrap_or_default();
            (format!("ValidatingAdmissionPolicy '{policy}'{by} denied request: {message}"), reason)
        });
    }

    fn violated(&mut self, policy: &str, binding: &Binding, violation: &Violation) {
        if violation.is_pardoned {
            tracing::debug!(policy, "failed to evaluate a policy expression; admitting the request");
            return;
        }
        for action in &binding.actions {
            match action.as_str() {
                "Deny" => self.refuse(policy, Some(binding), &violation.message, violation.reason),
                "Warn" => self.warnings.push(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{}': {}",
                    binding.name, violation.message
                )),
                "Audit" => self.failures.push(failure(policy, binding, violation)),
                _ => {}
            }
        }
    }

    fn judged(&mut self, policy: &str, binding: &Binding, judgement: Judgement) {
        judgement.violations.iter().for_each(|violation| self.violated(policy, binding, violation));
        for (key, mut value) in judgement.annotations {
            value.truncate(value.floor_char_boundary(ANNOTATION_BYTES_MAX));
            let values = self.annotations.entry(format!("{policy}/{key}")).or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
        for message in judgement.errors {
            self.refuse(policy, Some(binding), &message, Reason::Invalid);
        }
    }

    /// Tells the client and the audit log, and refuses if anybody does.
    fn pass(self, review: &mut Review) -> Result<(), Status> {
        review.warnings.extend(self.warnings);
        review.annotations.extend(self.failures.into_iter().map(|value| (FAILURE.to_owned(), value)));
        review.annotations.extend(self.annotations.into_iter().map(|(key, values)| (key, values.join(", "))));
        let Some((message, reason)) = self.refusal else { return Ok(()) };
        let mut status = review.forbidden(&message);
        (status.reason, status.code) = (Some(reason), reason.code());
        let cause = Cause { message, ..Cause::default() };
        status.details.get_or_insert_default().causes.push(cause);
        Err(status)
    }
}

/// A violation as the audit log has it, in Go's order of fields.
fn failure(policy: &str, binding: &Binding, violation: &Violation) -> String {
    let quoted = |text: &str| json::to_string(&Value::from(text));
    let actions: Vec<String> = binding.actions.iter().map(|action| text::quote(action)).collect();
    format!(
        r#"[{{"message":{},"policy":{},"binding":{},"expressionIndex":{},"validationActions":[{}]}}]"#,
        quoted(&violation.message),
        quoted(policy),
        quoted(&binding.name),
        violation.at,
        actions.join(",")
    )
}

impl Validating {
    fn count(&self, review: &Review, policy: &str, binding: &Binding, judgement: &Judgement) {
        let metrics = &self.0.metrics;
        if let Some((held, took)) = &judgement.held {
            let by = Asker { name: policy, step: "validate", operation: review.operation };
            metrics.conditions(by, "policy", held, *took);
        }
        for violation in &judgement.violations {
            let count = |action| metrics.validation((policy, &binding.name), violation.error, action, violation.took);
            if violation.is_pardoned {
                count("allow");
                continue;
            }
            for action in &binding.actions {
                count(match action.as_str() {
                    "Deny" => "deny",
                    "Warn" => "warn",
                    _ => "audit",
                });
            }
        }
    }

    async fn judge(&self, review: &Review, invocations: &[Invocation<'_, Validations>]) -> Result<Verdict, Status> {
        let answers = Answers::new(&review.user, &self.0.authorizer);
        let (mut verdict, mut input, mut namespace) = (Verdict::default(), None::<(&Found, Input<'_>)>, None);
        for Invocation { policy, binding, found, parameters } in invocations {
            let (binding, parameters) = match (binding, parameters) {
                (Some(binding), Ok(parameters)) => (binding, parameters),
                (_, Err(_)) if policy.is_lenient => continue,
                (binding, Err(why)) => {
                    verdict.refuse(&policy.name, *binding, why, Reason::Invalid);
                    continue;
                }
                (None, Ok(_)) => continue,
            };
            // Most policies want the same version.
            if input.as_ref().is_none_or(|(of, _)| *of != found) {
                input = Some((found, Input::new(&*self.0.objects, review, found).await?));
            }
            let Some((_, input)) = &input else { continue };
            if namespace.is_none() {
                namespace = Some(self.0.namespace(review).await?);
            }
            let namespace: Option<&Object> = namespace.as_ref().and_then(|namespace| namespace.as_deref());
            for object in parameters {
                let around = Surroundings {
                    input,
                    namespace,
                    parameters: object.as_ref(),
                    answers: Some(&answers),
                    variables: &policy.variables,
                };
                let judgement = answers.until_decided(|| policy.judge(around)).await;
                self.count(review, &policy.name, binding, &judgement);
                verdict.judged(&policy.name, binding, judgement);
            }
        }
        Ok(verdict)
    }
}

#[async_trait]
impl Plugin for Validating {
    fn judges_connections(&self) -> bool {
        true
    }

    async fn follow(&self, end: &CancellationToken) {
        self.0.follow(end).await;
    }

    async fn validate(&self, review: &mut Review) -> Result<(), Status> {
        let Some(hooks) = self.0.hooks(review).await? else { return Ok(()) };
        let invocations = self.0.invocations(&hooks, review).await;
        if invocations.is_empty() {
            return Ok(());
        }
        self.judge(review, &invocations).await?.pass(review)
    }
}
