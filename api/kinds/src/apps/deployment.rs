//! Deployment: pods of one template, and how a new template takes the place of the old one.
//!
//! Source: k8s.io/kubernetes `pkg/registry/apps/deployment/strategy.go`, `pkg/apis/apps/v1/defaults.go`,
//! `pkg/apis/apps/validation/validation.go` (`ValidateDeployment`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};
use fairlead_api::selector::Labels;

use super::replica_set::{replicated, same_selector};
use crate::check::{Cursor, counts, internal, percent};
use crate::core::pod::template;
use crate::edit::{fill, same};
use crate::generic::news;
use crate::strategy::{Cell, Context, Errors, Generation, Part, Strategy};

#[derive(Debug)]
pub(crate) struct Deployment;

impl Strategy for Deployment {
    /// Annotations count too: replica sets get them.
    fn generation(&self) -> Generation {
        Generation::Own
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        fill(spec, "replicas", 1);
        let strategy = spec.map_entry("strategy");
        fill(strategy, "type", "RollingUpdate");
        if strategy.text("type") == Some("RollingUpdate") {
            let rolling = strategy.map_entry("rollingUpdate");
            fill(rolling, "maxUnavailable", "25%");
            fill(rolling, "maxSurge", "25%");
        }
        fill(spec, "revisionHistoryLimit", 10);
        fill(spec, "progressDeadlineSeconds", 600);
        template::default(spec.map_entry("template"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.set_generation(1);
        template::prepare_create(object);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        template::prepare_update(context.part, object, old);
        if context.part == Part::Status {
            match old.metadata().and_then(|metadata| metadata.get("labels")) {
                Some(labels) => drop(object.metadata_mut().insert("labels", labels.clone())),
                None => drop(object.metadata_mut().remove("labels")),
            }
            return;
        }
        let annotations = |object: &Object| object.metadata().and_then(|metadata| metadata.get("annotations")).cloned();
        if object.fields.get("spec") != old.fields.get("spec")
            || !same(annotations(object).as_ref(), annotations(old).as_ref())
        {
            object.set_generation(old.generation() + 1);
        }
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
        const COUNTS: [&str; 8] = [
            "observedGeneration",
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
            "terminatingReplicas",
            "collisionCount",
        ];
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        counts::not_negative(&status, &COUNTS, &mut errors);
        counts::consistent(&status, &COUNTS[2..5], "readyReplicas", &mut errors);
        counts::collisions(&status, &Cursor::field(old, "status"), &mut errors);
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        template::warnings_of(object, old, true)
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        match part {
            Part::Main => &[&["status"]],
            _ => &[&["spec"], &["metadata", "labels"]],
        }
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let selector = spec.get("selector");
        let selector = Labels::from_object(selector.is_present().then(|| selector.value()));
        let [names, images] = template::cells(&spec.get("template"));
        vec![
            object.name().into(),
            format!("{}/{}", status.get("readyReplicas").int(), spec.get("replicas").int()).into(),
            status.get("updatedReplicas").int().into(),
            status.get("availableReplicas").int().into(),
            Cell::Age(object.creation_timestamp()),
            names,
            images,
            selector.map_or_else(|_| "<invalid>".to_owned(), |labels| labels.to_string()).into(),
        ]
    }
}

fn valid(object: &Object, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    spec.get("replicas").not_negative(errors);
    replicated(&spec, errors);
    strategy(&spec.get("strategy"), errors);
    counts::not_negative(&spec, &["minReadySeconds", "revisionHistoryLimit"], errors);
    let deadline = spec.get("progressDeadlineSeconds");
    deadline.not_negative(errors);
    if deadline.is_present() && deadline.int() <= spec.get("minReadySeconds").int() {
        deadline.invalid(errors, "must be greater than minReadySeconds");
    }
}

fn strategy(strategy: &Cursor<'_>, errors: &mut Errors) {
    let rolling = strategy.get("rollingUpdate");
    match strategy.get("type").text() {
        "Recreate" if rolling.is_absent() => {}
        "Recreate" => rolling.forbidden(errors, "may not be specified when strategy `type` is 'Recreate'"),
        "RollingUpdate" => {
            let (down, up) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
            percent::valid(&down, errors);
            percent::valid(&up, errors);
            if percent::is_zero(&down) && percent::is_zero(&up) {
                down.invalid_whole(errors, "may not be 0 when `maxSurge` is 0");
            }
            percent::at_most_all(&down, errors);
        }
        _ => {
            let shown: Value = internal::shown("io.k8s.api.apps.v1.DeploymentStrategy", strategy);
            errors.push(Error::not_supported(strategy.path(), shown, &["Recreate", "RollingUpdate"]));
        }
    }
}
