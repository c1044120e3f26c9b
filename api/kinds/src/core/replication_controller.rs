//! ReplicationController: the first of the controllers that keep a number of pods.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/replicationcontroller/strategy.go`, `pkg/apis/core/v1/defaults.go`,
//! `pkg/apis/core/validation/validation.go` (`ValidateReplicationController`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::{Map, Object, Value};

use super::pod::template;
use crate::check::{Cursor, counts};
use crate::edit::{fill, map};
use crate::generic::{labels_text, news};
use crate::strategy::{Cell, Context, Errors, Generation, Part, Propagation, Strategy};

#[derive(Debug)]
pub(crate) struct ReplicationController;

impl Strategy for ReplicationController {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn propagation(&self) -> Propagation {
        Propagation::Orphan
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        let labels = spec.get("template").and_then(|template| template.at(&["metadata", "labels"]));
        let labels = labels.and_then(Value::as_map).filter(|labels| !labels.is_empty()).cloned();
        if let Some(labels) = labels {
            if spec.get("selector").and_then(Value::as_map).is_none_or(Map::is_empty) {
                spec.insert("selector", labels.clone());
            }
            if object.labels().next().is_none() {
                object.metadata_mut().insert("labels", labels);
            }
        }
        let spec = object.fields.map_entry("spec");
        fill(spec, "replicas", 1);
        if let Some(pods) = map(spec, "template") {
            template::default(pods);
        }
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
        if context.part != Part::Status {
            return news(object, old, valid);
        }
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        counts::not_negative(&status, &counts::REPLICAS, &mut errors);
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
            labels_text(&spec.get("selector")).into(),
        ]
    }
}

fn valid(object: &Object, errors: &mut Errors) {
    let spec = Cursor::field(object, "spec");
    let (selector, pods) = (spec.get("selector"), spec.get("template"));
    spec.get("minReadySeconds").not_negative(errors);
    if selector.is_empty() {
        selector.required(errors, "");
    }
    spec.get("replicas").not_negative(errors);
    if pods.is_absent() {
        return pods.required(errors, "");
    }
    let labels = pods.value().at(&["metadata", "labels"]).and_then(Value::as_map);
    let has = |(key, value): (&str, Cursor<'_>)| labels.and_then(|labels| labels.get(key)) == Some(value.value());
    template::selected(&pods, selector.entries().all(has), errors);
    template::valid(&pods, errors);
    template::lasting(&pods, "ReplicationController", errors);
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::core::pod::template_test::each_bad_template_is_refused;
    use crate::strategy::Part;

    const GOOD: &str = "{apiVersion: v1, kind: ReplicationController, metadata: {name: a, namespace: b}, spec: {replicas: 2, selector:
        {x: z}, template: {metadata: {labels: {x: z}}, spec: {containers: [{name: app, image: i}]}}}, status: {replicas: 2}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_bad_template_is_refused("", "replicationcontrollers", GOOD, "spec.template");
        each_is_refused(
            "",
            "replicationcontrollers",
            GOOD,
            &[
                ("spec.template -", "spec.template: Required value"),
                ("spec.selector = {}\nspec.template.metadata -", "spec.selector: Required value"),
                ("spec.replicas = -1", "spec.replicas: Invalid value: -1: must be greater than or equal to 0"),
                (
                    "spec.minReadySeconds = -1",
                    "spec.minReadySeconds: Invalid value: -1: must be greater than or equal to 0",
                ),
                (
                    "spec.selector = {x: other}",
                    "spec.template.metadata.labels: Invalid value: {\"x\":\"z\"}: `selector` does not match template `labels`",
                ),
                (
                    "spec.template.spec.restartPolicy = Never",
                    "spec.template.spec.restartPolicy: Unsupported value: \"Never\": supported values: \"Always\"",
                ),
                (
                    "spec.template.spec.activeDeadlineSeconds = 5",
                    "spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicationController is not \
                     Supported",
                ),
            ],
        );
    }

    #[test]
    fn a_status_does_not_count_more_than_there_are() {
        const MORE: &str = "cannot be greater than status.replicas";
        each_change_is_refused(
            "",
            "replicationcontrollers",
            Part::Status,
            GOOD,
            &[
                ("status.readyReplicas = 3", &format!("status.readyReplicas: Invalid value: 3: {MORE}")),
                (
                    "status.availableReplicas = 1",
                    "status.availableReplicas: Invalid value: 1: cannot be greater than readyReplicas",
                ),
                (
                    "status.replicas = -1",
                    &format!(
                        "status.replicas: Invalid value: -1: must be greater than or equal to 0
                         status.fullyLabeledReplicas: Invalid value: 0: {MORE}
                         status.readyReplicas: Invalid value: 0: {MORE}
                         status.availableReplicas: Invalid value: 0: {MORE}"
                    ),
                ),
            ],
        );
    }

    #[test]
    fn it_selects_what_it_makes_and_is_shown_with_its_counts() {
        let pods = "template: {metadata: {labels: {x: z}}, spec: {restartPolicy: Always, dnsPolicy: ClusterFirst, schedulerName: \
                    default-scheduler, securityContext: {}, terminationGracePeriodSeconds: 30}}";
        let given = "{apiVersion: v1, kind: ReplicationController, metadata: {name: a}, spec: {template: {metadata: {labels: {x: z}}}}}";
        let full = format!(
            "{{apiVersion: v1, kind: ReplicationController, metadata: {{name: a, labels: {{x: z}}}}, spec: {{replicas: 1, selector: \
             {{x: z}}, {pods}}}}}"
        );
        each_becomes("", "replicationcontrollers", &[(given, &full)]);
        each_is_shown("", "replicationcontrollers", &[(GOOD, "a | 2 | 2 | 0 | <age> | app | i | x=z")]);
    }
}
