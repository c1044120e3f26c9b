//! ReplicaSet: a number of pods of one template, mostly for a deployment.
//!
//! Source: k8s.io/kubernetes `pkg/registry/apps/replicaset/strategy.go`, `pkg/apis/apps/v1/defaults.go`,
//! `pkg/apis/apps/validation/validation.go` (`ValidateReplicaSet`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};

use crate::check::{Cursor, counts, selector};
use crate::core::pod::template;
use crate::edit::fill;
use crate::generic::news;
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

#[derive(Debug)]
pub(crate) struct ReplicaSet;

impl Strategy for ReplicaSet {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        fill(spec, "replicas", 1);
        template::default(spec.map_entry("template"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        template::prepare_create(object);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        template::prepare_update(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| valid(object, errors))
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Main {
            let mut errors = news(object, old, valid);
            same_selector(object, old, &mut errors);
            return errors;
        }
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        counts::not_negative(&status, &counts::REPLICAS, &mut errors);
        counts::not_negative(&status, &["terminatingReplicas"], &mut errors);
        counts::consistent(&status, &counts::REPLICAS[1..4], "readyReplicas", &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        template::warnings_of(object, old, true)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let [names, images] = template::cells(&spec.get("template"));
        vec![
            object.name().into(),
            spec.get("replicas").int().into(),
            status.get("replicas").int().into(),
            status.get("readyReplicas").int().into(),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
            selector::cell(&spec.get("selector")).into(),
        ]
    }
}

fn valid(object: &Object, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    counts::not_negative(&spec, &["replicas", "minReadySeconds"], errors);
    replicated(&spec, errors);
}

/// Complains when an older controller selected otherwise.
pub(super) fn same_selector(object: &Object, old: &Object, errors: &mut Errors) {
    let (spec, before) = (Cursor::field(object, "spec"), Cursor::field(old, "spec"));
    let selector = spec.get("selector");
    if selector.value() != before.get("selector").value() {
        errors.push(Error::invalid(selector.path(), selector::shown(&selector), "field is immutable"));
    }
}

/// Complains about a selector that is missing, malformed or selects everything; `said` of the last.
pub(super) fn selects_some(selector: &Cursor<'_>, said: &str, errors: &mut Errors) {
    if selector.is_absent() {
        return selector.required(errors, "");
    }
    selector::valid(selector, false, errors);
    if selector::is_empty(selector) {
        errors.push(Error::invalid(selector.path(), selector::shown(selector), said));
    }
}

/// Whether a selector selects what a template makes; one that selects everything or is not there is judged elsewhere.
pub(super) fn matches(selector: &Cursor<'_>, pods: &Cursor<'_>) -> Option<bool> {
    let labels = pods.value().at(&["metadata", "labels"]).and_then(Value::as_map);
    selector::matches(selector, labels)
}

/// Complains about the selector and template of a replica set, and of a deployment, which makes replica sets.
pub(super) fn replicated(spec: &Cursor<'_>, errors: &mut Errors) {
    let (selector, pods) = (spec.get("selector"), spec.get("template"));
    selects_some(&selector, "empty selector is invalid for deployment", errors);
    let Some(is_selected) = matches(&selector, &pods) else {
        return errors.push(Error::invalid(selector.path(), selector::shown(&selector), "invalid label selector"));
    };
    template::selected(&pods, is_selected, errors);
    template::valid(&pods, errors);
    template::lasting(&pods, "ReplicaSet", errors);
}
