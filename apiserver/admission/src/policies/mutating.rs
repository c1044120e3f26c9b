//! The plugin that asks mutating policies, one after the other, each with what those before it have made.
//!
//! Source: apiserver `pkg/admission/plugin/policy/mutating/{dispatcher,compilation}.go`.

use async_trait::async_trait;
use fairlead_api::object::{Map, Object, Value};
use fairlead_api::status::{Cause, Reason, Status};
use fairlead_api::text::quote;
use fairlead_cel::{AccessCheck, COST_MAX};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::counts::{Asker, Count as _, error_type};
use super::super::expressions::{Answers, Code, Input, OUT_OF_BUDGET, Programs, Scope, Stop, Surroundings};
use super::super::parts::{settled, text};
use super::super::{Operation, Plugin, Review};
use super::hooks::{Policy, Rules};
use super::invocations::Invocation;
use super::patch::Error;
use super::{Policies, patch};

const NAME: &str = "MutatingAdmissionPolicy";

/// What a mutating policy does.
#[derive(Debug)]
pub(crate) struct Mutations {
    mutations: Vec<Result<Code, String>>,
    /// Whether it wants to see what others change after it.
    is_repeated: bool,
}

impl Rules for Mutations {
    const RESOURCES: [&'static str; 2] = ["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"];

    fn read(spec: &Map, programs: &mut Programs) -> Mutations {
        let mutations = spec.maps("mutations").enumerate().map(|(at, mutation)| {
            let kind = if text(mutation, "patchType") == "JSONPatch" { "jsonPatch" } else { "applyConfiguration" };
            let code = programs.take(&format!("spec.mutations[{at}].{kind}.expression"));
            code.unwrap_or_else(|| Err("expression is missing".to_owned()))
        });
        let mutations = mutations.collect();
        Mutations { mutations, is_repeated: text(spec, "reinvocationPolicy") == "IfNeeded" }
    }
}

/// Asks mutating policies.
#[derive(Debug)]
pub(crate) struct Mutating(pub(crate) Policies<Mutations>);

/// What a mutation wants.
enum Change {
    Configuration(Map),
    Operations(Vec<Value>),
}

/// What an expression came to, as others can use it.
fn change(value: &fairlead_cel::Value<'_>) -> Result<Change, String> {
    if let fairlead_cel::Value::List(_) = value {
        return value.operations().map(Change::Operations).map_err(|error| error.to_string());
    }
    let problems = value.misplaced();
    if !problems.is_empty() {
        return Err(format!("type mismatch: {}", problems.join("\n")));
    }
    match value.to_api().map_err(|error| error.to_string())? {
        Value::Map(configuration) => Ok(Change::Configuration(configuration)),
        _ => Err("unsupported return type from ApplyConfiguration expression".to_owned()),
    }
}

fn evaluated(
    code: &Result<Code, String>,
    around: Surroundings<'_>,
) -> Result<Result<Change, String>, Box<AccessCheck>> {
    let scope = Scope::new(around);
    Ok(match scope.run(code, &mut { COST_MAX }) {
        Ok(value) => value.and_then(|value| change(&value)),
        Err(Stop::Undecided(check)) => return Err(check),
        Err(Stop::Budget) => Err(OUT_OF_BUDGET.to_owned()),
    })
}

/// A policy that could not do its work.
struct Failure {
    message: String,
    reason: Option<Reason>,
}

/// Everything that failed as one refusal.
fn refusal(review: &Review, failures: Vec<Failure>) -> Result<(), Status> {
    let Some(first) = failures.first() else { return Ok(()) };
    // The code stays that of a refusal, whatever the reason.
    let mut status = Status { message: first.message.clone(), ..review.forbidden("") };
    status.reason = first.reason.or(status.reason);
    let causes = failures.into_iter().map(|failure| Cause { message: failure.message, ..Cause::default() });
    status.details.get_or_insert_default().causes.extend(causes);
    Err(status)
}

/// A mutation and what surrounds it.
struct Turn<'t> {
    policy: &'t Policy<Mutations>,
    namespace: Option<&'t Object>,
    parameters: Option<&'t Object>,
    answers: &'t Answers,
}

impl Turn<'_> {
    fn around<'a>(&'a self, input: &'a Input<'a>) -> Surroundings<'a> {
        let Turn { policy, namespace, parameters, answers } = *self;
        Surroundings { input, namespace, parameters, answers: Some(answers), variables: &policy.variables }
    }
}

impl Mutating {
    /// Runs one mutation over the object as it is now.
    async fn mutate(
        &self,
        review: &mut Review,
        invocation: &Invocation<'_, Mutations>,
        code: &Result<Code, String>,
        turn: &Turn<'_>,
    ) -> Result<(), Error> {
        let (objects, kind) = (&*self.0.objects, &invocation.found.kind);
        let input = Input::new(objects, review, &invocation.found).await?;
        let Some(object) = input.object() else { return Ok(()) };
        let change = turn.answers.until_decided(|| evaluated(code, turn.around(&input))).await?;
        let changed = match change {
            Change::Operations(operations) => patch::operate(object, operations)?,
            Change::Configuration(configuration) => {
                let types = objects.types(&review.group_resource(), &object.kind).ok_or_else(|| {
                    let why = format!(
                        "Resource kind {kind} not found. There can be a delay between when CustomResourceDefinitions are created \
                         and when they are available."
                    );
                    Error::Status(Box::new(Status::service_unavailable(why)))
                })?;
                Some(patch::apply(&types, object, &configuration)?)
            }
        };
        if let Some(changed) = changed {
            review.object = Some(settled(objects, &self.0.resources, review, changed).await?);
        }
        Ok(())
    }

    /// Runs a policy's mutations with one of its parameters; gives what failed.
    async fn ask(
        &self,
        review: &mut Review,
        invocation: &Invocation<'_, Mutations>,
        turn: &Turn<'_>,
        key: String,
    ) -> Result<Vec<String>, Status> {
        let (policy, mut failures) = (invocation.policy, Vec::new());
        if !policy.conditions.is_empty() {
            let input = Input::new(&*self.0.objects, review, &invocation.found).await?;
            let around = Surroundings { namespace: None, ..turn.around(&input) };
            let begun = Instant::now();
            let held = turn.answers.until_decided(|| policy.conditions.hold(&Scope::new(around))).await;
            let by = Asker { name: &policy.name, step: "validate", operation: review.operation };
            self.0.metrics.conditions(by, "policy", &held, begun.elapsed());
            match held.holds {
                Ok(true) => {}
                Ok(false) => return Ok(failures),
                Err(said) => return Ok(vec![said]),
            }
        }
        if !review.rounds.takes(NAME, &key) {
            return Ok(failures);
        }
        let (before, binding) = (review.object.clone(), invocation.binding.map_or("", |binding| &binding.name));
        for code in &policy.rules.mutations {
            let begun = Instant::now();
            let mutated = self.mutate(review, invocation, code, turn).await;
            let error = match &mutated {
                Ok(()) => "no_error",
                Err(Error::Said(said)) => error_type(said),
                Err(Error::Status(_)) => "invalid_error",
            };
            self.0.metrics.mutation((&policy.name, binding), error, begun.elapsed());
            match mutated {
                Ok(()) => {}
                Err(Error::Said(said)) => failures.push(said),
                Err(Error::Status(status)) => return Err(*status),
            }
        }
        if review.object != before {
            review.rounds.changed(NAME);
        }
        if policy.rules.is_repeated {
            review.rounds.remember(NAME, key);
        }
        Ok(failures)
    }

    async fn ask_all(&self, review: &mut Review, invocations: &[Invocation<'_, Mutations>]) -> Result<(), Status> {
        let (answers, mut failures) = (Answers::new(&review.user, &self.0.authorizer), Vec::new());
        let namespace = self.0.namespace(review).await?;
        for invocation in invocations {
            let Invocation { policy, binding, parameters, .. } = invocation;
            let by = |message: &str| match binding {
                Some(binding) => {
                    format!("policy '{}' with binding '{}' denied request: {message}", policy.name, binding.name)
                }
                None => format!("policy {} denied request: {message}", quote(&policy.name)),
            };
            let parameters = match parameters {
                Ok(parameters) => parameters,
                Err(why) => {
                    if !policy.is_lenient {
                        failures.push(Failure { message: by(why), reason: None });
                    }
                    continue;
                }
            };
            for object in parameters {
                let place = object.as_ref().map(|object| (object.namespace(), object.name()));
                let key = format!("{}/{}/{place:?}", policy.name, binding.map_or("", |binding| &binding.name));
                let turn =
                    Turn { policy, namespace: namespace.as_deref(), parameters: object.as_ref(), answers: &answers };
                let failed = self.ask(review, invocation, &turn, key).await?;
                let failed = failed.iter().filter(|_| !policy.is_lenient);
                failures.extend(failed.map(|said| Failure { message: by(said), reason: Some(Reason::Invalid) }));
            }
        }
        refusal(review, failures)
    }
}

#[async_trait]
impl Plugin for Mutating {
    fn judges_connections(&self) -> bool {
        true
    }

    async fn follow(&self, end: &CancellationToken) {
        self.0.follow(end).await;
    }

    async fn admit(&self, review: &mut Review) -> Result<(), Status> {
        if review.operation == Operation::Delete {
            return Ok(());
        }
        let Some(hooks) = self.0.hooks(review).await? else { return Ok(()) };
        let invocations = self.0.invocations(&hooks, review).await;
        if invocations.is_empty() {
            return Ok(());
        }
        review.rounds.enter(NAME, review.object.as_ref());
        let asked = self.ask_all(review, &invocations).await;
        review.rounds.leave(NAME, review.object.as_ref());
        asked
    }
}
