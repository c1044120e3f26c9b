//! Policies and bindings as they are asked: read and compiled when they change, and not when somebody writes.
//!
//! Source: apiserver `pkg/admission/plugin/policy/generic/policy_source.go`.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use fairlead_api::gvk::{GroupVersion, GroupVersionKind};
use fairlead_api::object::{Map, Object};
use fairlead_api::selector::Labels;

use super::super::expressions::{Code, Conditions, Programs};
use super::super::followed::Known;
use super::super::matching::Meant;
use super::super::parts::{map, spec, text};

/// What a kind of policies says, compiled.
pub(crate) trait Rules: fmt::Debug + Send + Sync + Sized + 'static {
    /// Policies and bindings.
    const RESOURCES: [&'static str; 2];

    /// Of a policy's spec.
    fn read(spec: &Map, programs: &mut Programs) -> Self;
}

/// A policy.
#[derive(Debug)]
pub(crate) struct Policy<R> {
    pub(super) name: String,
    version: String,
    /// Whether it lets go what it cannot judge.
    pub(super) is_lenient: bool,
    pub(super) meant: Meant,
    pub(super) parameters: Option<GroupVersionKind>,
    pub(super) conditions: Conditions,
    pub(super) variables: Vec<(String, Result<Code, String>)>,
    pub(super) rules: R,
}

/// Which objects parameterise a policy.
#[derive(Debug)]
pub(super) struct Reference {
    pub(super) namespace: String,
    pub(super) which: Which,
    /// Whether it refuses when there are none.
    pub(super) denies: bool,
}

#[derive(Debug)]
pub(super) enum Which {
    Named(String),
    Selected(Result<Labels, String>),
}

/// A binding.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) name: String,
    pub(super) meant: Option<Meant>,
    pub(super) reference: Option<Reference>,
    /// What a violation leads to.
    pub(super) actions: Vec<String>,
}

/// A policy with all that bind it.
#[derive(Debug)]
pub(crate) struct Hook<R> {
    pub(super) policy: Arc<Policy<R>>,
    pub(super) bindings: Vec<Binding>,
}

impl<R: Rules> Policy<R> {
    fn read(object: &Object) -> Policy<R> {
        let (spec, mut programs) = (spec(object), Programs::new(object));
        let is_lenient = text(spec, "failurePolicy") == "Ignore";
        let variable = |(at, variable)| {
            let code = programs.take(&format!("spec.variables[{at}].expression"));
            (text(variable, "name").to_owned(), code.unwrap_or_else(|| Err("expression is missing".to_owned())))
        };
        let variables = spec.maps("variables").enumerate().map(variable).collect();
        let parameters = spec.map("paramKind").map(|kind| {
            let version = GroupVersion::parse(text(kind, "apiVersion")).unwrap_or(GroupVersion::of("", ""));
            version.kind(text(kind, "kind").to_owned())
        });
        Policy {
            name: object.name().to_owned(),
            version: object.resource_version().to_owned(),
            is_lenient,
            meant: Meant::resources(map(spec, "matchConstraints")),
            parameters,
            conditions: Conditions::take(&mut programs, "spec", is_lenient),
            variables,
            rules: R::read(spec, &mut programs),
        }
    }
}

impl Reference {
    fn read(reference: &Map) -> Reference {
        let which = match text(reference, "name") {
            "" => Which::Selected(Labels::from_object(reference.get("selector"))),
            name => Which::Named(name.to_owned()),
        };
        Reference {
            namespace: text(reference, "namespace").to_owned(),
            which,
            denies: text(reference, "parameterNotFoundAction") == "Deny",
        }
    }
}

impl Binding {
    fn read(object: &Object) -> Binding {
        let spec = spec(object);
        Binding {
            name: object.name().to_owned(),
            meant: spec.map("matchResources").map(Meant::resources),
            reference: spec.map("paramRef").map(Reference::read),
            actions: spec.texts("validationActions").map(str::to_owned).collect(),
        }
    }
}

/// All policies that are bound, by name; those that were there before are not read again.
pub(super) fn make<R: Rules>(
    policies: &Known,
    bindings: &Known,
    before: Option<&BTreeMap<String, Hook<R>>>,
) -> BTreeMap<String, Hook<R>> {
    let mut hooks = BTreeMap::<String, Hook<R>>::new();
    for binding in bindings.values() {
        let name = text(spec(binding), "policyName");
        let Some(object) = policies.get(name) else { continue };
        let hook = hooks.entry(name.to_owned()).or_insert_with(|| {
            let old = before.and_then(|before| before.get(name)).map(|hook| &hook.policy);
            let old = old.filter(|policy| policy.version == object.resource_version());
            Hook { policy: old.cloned().unwrap_or_else(|| Arc::new(Policy::read(object))), bindings: Vec::new() }
        });
        hook.bindings.push(Binding::read(binding));
    }
    hooks
}
