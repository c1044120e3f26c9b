//! Says in the status of a ValidatingAdmissionPolicy what is wrong with its expressions, for the kinds that it is meant for.
//!
//! ```text
//! policy ─▶ plan: which kinds ─▶ OpenAPI of the server ─▶ schema: each kind in one piece ─▶ TypeCheck ─▶ plan: status ─▶ apply
//! ```
//! Does not: know the expression language. Who starts the manager hands in who does ([`TypeCheck`]); without, this does nothing.
//! Source: upstream `pkg/controller/validatingadmissionpolicystatus/controller.go`, apiserver
//! `pkg/admission/plugin/policy/validating/typechecking.go`.

mod plan;
mod schema;

use std::collections::HashMap;

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::object::{Map, Object, Value};
use fairlead_client::cache::Key;
use fairlead_client::controller::{Context, Error, Next, Reconciler, Writer};
use fairlead_client::rest::{Client, found};
use fairlead_client::typed::Lister;
use fairlead_typed::admissionregistration_v1::ValidatingAdmissionPolicy;

use crate::resources::POLICIES;

const NAME: &str = "validatingadmissionpolicy-status";

/// Checks the expressions of a policy against what objects and parameters are like: kinds with their schemas, without references.
/// Gives the fields whose expressions are wrong, each with what is wrong.
pub type TypeCheck = fn(policy: &Object, kinds: &[(GroupVersionKind, Map)], parameters: Option<&Map>) -> Vec<Warning>;

/// A field, as in `spec.validations[0].expression`, and what is wrong there.
pub type Warning = (String, String);

struct Checker {
    policies: Lister<ValidatingAdmissionPolicy>,
    check: TypeCheck,
}

/// Runs until the end of the term.
///
/// # Errors
/// When it has panicked.
pub(crate) async fn run(context: Context, check: Option<TypeCheck>) -> Result<(), Error> {
    let Some(check) = check else { return Ok(()) };
    let mut controller = context.controller(NAME, "validatingadmissionpolicy-status-controller")?;
    let policies = controller.watch(|delta, queue| queue.add(delta.key()));
    controller.run(5, Checker { policies, check }).await
}

/// The server's documents, each asked for once.
struct Documents<'c> {
    client: &'c Client,
    known: HashMap<GroupVersion, Option<Value>>,
}

impl Documents<'_> {
    /// A kind's schema; `None` if the server has none.
    async fn schema(&mut self, kind: &GroupVersionKind) -> Result<Option<Map>, Error> {
        let version = kind.group_version();
        if !self.known.contains_key(&version) {
            let document = found(self.client.openapi(&version).await)?;
            self.known.insert(version.clone(), document);
        }
        Ok(self.known[&version].as_ref().and_then(|document| schema::of(document, kind)))
    }
}

impl Reconciler for Checker {
    type Key = Key;

    async fn reconcile(&self, key: &Key, writer: &Writer) -> Result<Next, Error> {
        let Some(policy) = self.policies.get(key).filter(|policy| plan::is_due(policy)) else { return Ok(Next::Done) };
        let client = writer.client();
        let offers = client.discover().await?.offers;
        let mut documents = Documents { client, known: HashMap::new() };
        let mut kinds = Vec::new();
        for kind in plan::kinds(&policy, &offers) {
            if let Some(schema) = documents.schema(&kind).await? {
                kinds.push((kind, schema));
            }
        }
        let parameters = match plan::parameters(&policy) {
            Some(kind) => documents.schema(&kind).await?,
            None => None,
        };
        let status = plan::status(&policy, (self.check)(&policy, &kinds, parameters.as_ref()));
        client.api(&POLICIES).subresource("status").apply(&status, NAME, true).await?;
        Ok(Next::Done)
    }
}
