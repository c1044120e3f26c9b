//! What a validating policy says of one write: a decision for each validation, and annotations for the audit log.
//!
//! Source: apiserver `pkg/admission/plugin/policy/validating/validator.go`.

use std::time::Duration;

use fairlead_api::object::Map;
use fairlead_api::status::Reason;
use fairlead_cel::{AccessCheck, COST_MAX, Value};
use tokio::time::Instant;

use super::super::counts::error_type;
use super::super::expressions::{Code, Held, OUT_OF_BUDGET, Programs, Scope, Stop, Surroundings};
use super::super::parts::text;
use super::hooks::{Policy, Rules};

/// The longest message that an expression may make.
const MESSAGE_BYTES_MAX: usize = 5 << 10;

/// One validation.
#[derive(Debug)]
struct Validation {
    code: Result<Code, String>,
    text: String,
    message: String,
    /// What says what is wrong, if the policy has that said.
    teller: Option<Result<Code, String>>,
    reason: Reason,
}

/// What a validating policy says.
#[derive(Debug)]
pub(crate) struct Validations {
    validations: Vec<Validation>,
    /// By key.
    annotations: Vec<(String, Result<Code, String>)>,
}

fn missing() -> Result<Code, String> {
    Err("expression is missing".to_owned())
}

impl Rules for Validations {
    const RESOURCES: [&'static str; 2] = ["validatingadmissionpolicies", "validatingadmissionpolicybindings"];

    fn read(spec: &Map, programs: &mut Programs) -> Validations {
        let validations = spec.maps("validations").enumerate().map(|(at, validation)| {
            let path = format!("spec.validations[{at}]");
            Validation {
                code: programs.take(&format!("{path}.expression")).unwrap_or_else(missing),
                text: text(validation, "expression").trim().to_owned(),
                message: text(validation, "message").trim().to_owned(),
                teller: programs.take(&format!("{path}.messageExpression")),
                reason: match text(validation, "reason") {
                    "" => Reason::Invalid,
                    word => Reason::of_word(word),
                },
            }
        });
        let validations = validations.collect();
        let annotations = spec.maps("auditAnnotations").enumerate().map(|(at, annotation)| {
            let code = programs.take(&format!("spec.auditAnnotations[{at}].valueExpression"));
            (text(annotation, "key").to_owned(), code.unwrap_or_else(missing))
        });
        Validations { validations, annotations: annotations.collect() }
    }
}

/// Something that the write does not satisfy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Violation {
    /// Which validation.
    pub(super) at: usize,
    pub(super) message: String,
    pub(super) reason: Reason,
    /// What kind of failure it is, for metrics: `no_error` where it simply does not hold.
    pub(super) error: &'static str,
    pub(super) took: Duration,
    /// Whether it failed, and the policy lets that go.
    pub(super) is_pardoned: bool,
}

impl Violation {
    /// Something that could not be worked out.
    fn failed(at: usize, message: String, took: Duration) -> Violation {
        Violation { at, error: error_type(&message), message, reason: Reason::Invalid, took, is_pardoned: false }
    }
}

/// All that is said of a write.
#[derive(Debug, Default)]
pub(super) struct Judgement {
    pub(super) violations: Vec<Violation>,
    /// By key.
    pub(super) annotations: Vec<(String, String)>,
    /// Annotations that could not be made, which refuses the write whatever the binding says.
    pub(super) errors: Vec<String>,
    /// What the match conditions came to, if there are any, and what they took.
    pub(super) held: Option<(Held, Duration)>,
}

impl Judgement {
    /// The policy could not be asked.
    fn failed(policy: &Policy<Validations>, message: String) -> Judgement {
        let violation = Violation { is_pardoned: policy.is_lenient, ..Violation::failed(0, message, Duration::ZERO) };
        let violations = vec![violation];
        Judgement { violations, ..Judgement::default() }
    }
}

/// What an expression came to, or why it came to nothing, and what it took.
type Answer<'i> = (Result<Value<'i>, String>, Duration);

impl Policy<Validations> {
    /// Judges one write.
    ///
    /// # Errors
    /// A question about access that has to be answered first.
    pub(super) fn judge(&self, around: Surroundings<'_>) -> Result<Judgement, Box<AccessCheck>> {
        if self.conditions.is_empty() {
            return self.judge_meant(around);
        }
        let begun = Instant::now();
        let held = self.conditions.hold(&Scope::new(Surroundings { namespace: None, ..around }))?;
        let took = begun.elapsed();
        let judgement = match &held.holds {
            Ok(true) => self.judge_meant(around)?,
            Ok(false) => Judgement::default(),
            Err(said) => Judgement::failed(self, said.clone()),
        };
        Ok(Judgement { held: Some((held, took)), ..judgement })
    }

    /// Judges a write that the conditions leave to it.
    fn judge_meant(&self, around: Surroundings<'_>) -> Result<Judgement, Box<AccessCheck>> {
        let Validations { validations, annotations } = &self.rules;
        let (scope, mut budget, mut answers) = (Scope::new(around), COST_MAX, Vec::with_capacity(validations.len()));
        for validation in validations {
            let begun = Instant::now();
            match scope.run(&validation.code, &mut budget) {
                Ok(answer) => answers.push((answer, begun.elapsed())),
                Err(Stop::Undecided(check)) => return Err(check),
                Err(Stop::Budget) => return Ok(Judgement::failed(self, OUT_OF_BUDGET.to_owned())),
            }
        }
        let is_violated = |(answer, _): &Answer<'_>| !matches!(answer, Ok(Value::Bool(true)));
        let mut judgement = Judgement::default();
        if answers.iter().any(is_violated) {
            judgement.violations = self.violations(&answers, Surroundings { answers: None, ..around }, budget)?;
        }
        if annotations.is_empty() {
            return Ok(judgement);
        }
        self.annotate(judgement, Surroundings { answers: None, ..around })
    }

    /// What is wrong, in the policy's words. They are made only when something is.
    fn violations(
        &self,
        answers: &[Answer<'_>],
        around: Surroundings<'_>,
        mut budget: u64,
    ) -> Result<Vec<Violation>, Box<AccessCheck>> {
        let (scope, mut messages) = (Scope::new(around), Vec::new());
        for validation in &self.rules.validations {
            let Some(teller) = &validation.teller else {
                messages.push(None);
                continue;
            };
            match scope.run(teller, &mut budget) {
                Ok(message) => messages.push(message.ok().and_then(|message| told(&message))),
                Err(Stop::Undecided(check)) => return Err(check),
                Err(Stop::Budget) => {
                    let message = format!("failed messageExpression: {OUT_OF_BUDGET}");
                    return Ok(Judgement::failed(self, message).violations);
                }
            }
        }
        let all = self.rules.validations.iter().zip(answers).zip(messages).enumerate();
        let violation =
            |(at, ((validation, (answer, took)), message)): (usize, ((&Validation, &Answer<'_>), Option<String>))| {
                Some(match answer {
                    Ok(Value::Bool(true)) => return None,
                    Err(said) => {
                        Violation { is_pardoned: self.is_lenient, ..Violation::failed(at, said.clone(), *took) }
                    }
                    Ok(_) => Violation {
                        at,
                        message: message.unwrap_or_else(|| validation.said()),
                        reason: validation.reason,
                        error: "no_error",
                        took: *took,
                        is_pardoned: false,
                    },
                })
            };
        Ok(all.filter_map(violation).collect())
    }

    fn annotate(&self, mut judgement: Judgement, around: Surroundings<'_>) -> Result<Judgement, Box<AccessCheck>> {
        let (scope, mut budget) = (Scope::new(around), COST_MAX);
        for (key, code) in &self.rules.annotations {
            match scope.run(code, &mut budget) {
                Ok(Ok(Value::String(value))) if !value.trim().is_empty() => {
                    judgement.annotations.push((key.clone(), value.trim().to_owned()));
                }
                Ok(Err(said)) if !self.is_lenient => judgement.errors.push(said),
                Ok(_) => {}
                Err(Stop::Undecided(check)) => return Err(check),
                Err(Stop::Budget) => return Ok(Judgement::failed(self, OUT_OF_BUDGET.to_owned())),
            }
        }
        Ok(judgement)
    }
}

/// A message that an expression made, if it can be shown.
fn told(message: &Value<'_>) -> Option<String> {
    let message = message.as_str()?.trim();
    let is_good = !message.is_empty() && message.len() <= MESSAGE_BYTES_MAX && !message.contains('\n');
    is_good.then(|| message.to_owned())
}

impl Validation {
    fn said(&self) -> String {
        match self.message.is_empty() {
            true => format!("failed expression: {}", self.text),
            false => self.message.clone(),
        }
    }
}
