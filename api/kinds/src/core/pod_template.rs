//! PodTemplate: a template by itself.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/podtemplate/strategy.go`, `pkg/apis/core/validation/validation.go`
//! (`ValidatePodTemplate`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;

use super::pod::template;
use crate::check::Cursor;
use crate::edit::map;
use crate::generic::{labels_text, news};
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

#[derive(Debug)]
pub(crate) struct PodTemplate;

fn valid(object: &Object, errors: &mut Errors) {
    template::valid(&Cursor::field(object, "template"), errors);
}

impl Strategy for PodTemplate {
    fn generation(&self) -> Generation {
        Generation::Content
    }

    fn default(&self, object: &mut Object) {
        template::default(object.fields.map_entry("template"));
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        template::disabled(map(&mut object.fields, "template"), None);
    }

    fn prepare_update(&self, _: &Context<'_>, object: &mut Object, old: &Object) {
        template::disabled(map(&mut object.fields, "template"), old.fields.get("template"));
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        Errors::of(|errors| valid(object, errors))
    }

    fn validate_update(&self, _: &Context<'_>, object: &Object, old: &Object) -> Errors {
        news(object, old, valid)
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let mut warnings = Vec::new();
        if old.is_none_or(|old| old.generation() != object.generation()) {
            template::warnings(&Cursor::field(object, "template"), &mut warnings);
        }
        warnings
    }

    fn reset_fields(&self, _: crate::Part) -> &'static [&'static [&'static str]] {
        &[]
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let pods = Cursor::field(object, "template");
        let [names, images] = template::cells(&pods);
        vec![object.name().into(), names, images, labels_text(&pods.get("metadata").get("labels")).into()]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::{each_becomes, each_is_shown};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::core::pod::template_test::each_bad_template_is_refused;
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: v1, kind: PodTemplate, metadata: {name: a, namespace: b}, template: {metadata: {labels: {x: z}},
        spec: {containers: [{name: app, image: i}]}}}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_bad_template_is_refused("", "podtemplates", GOOD, "template");
        each_is_refused(
            "",
            "podtemplates",
            GOOD,
            &[
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                ("template.spec.restartPolicy = Never", ""),
                (
                    "template.metadata.annotations = {controller.kubernetes.io/pod-deletion-cost: '+1'}",
                    "template.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"+1\": must be a 32bit integer",
                ),
                (
                    "template.metadata.annotations = {kubernetes.io/config.mirror: a}",
                    "template.annotations[kubernetes.io/config.mirror]: Invalid value: \"a\": must set spec.nodeName if mirror pod \
                     annotation is set",
                ),
                (
                    "template.spec.hostname = a.b",
                    "template.spec.hostname: Invalid value: \"a.b\": must not contain dots",
                ),
                (
                    "template.spec.activeDeadlineSeconds = 0",
                    "template.spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive",
                ),
                ("template -", "template.spec.containers: Required value"),
                ("template.metadata.labels = {a: '-'}", "template.labels: Invalid value: \"-\": <label value>"),
                (
                    "template.spec.volumes = [{name: v, emptyDir: {}}, {name: v, emptyDir: {}}]",
                    "template.spec.volumes[1].name: Duplicate value: \"v\"",
                ),
                (
                    "template.spec.topologySpreadConstraints = [{maxSkew: 0, topologyKey: '', whenUnsatisfiable: X}]",
                    "template.spec.topologySpreadConstraints[0].maxSkew: Invalid value: 0: must be greater than zero
                     template.spec.topologySpreadConstraints[0].topologyKey: Required value: can not be empty
                     template.spec.topologySpreadConstraints[0].whenUnsatisfiable: Unsupported value: \"X\": \
                     supported values: \"DoNotSchedule\", \"ScheduleAnyway\"",
                ),
                (
                    "template.spec.os = {name: windows}
                     template.spec.hostPID = true",
                    "template.spec.hostPID: Forbidden: cannot be set for a windows pod",
                ),
            ],
        );
    }

    #[test]
    fn changes_are_judged_like_new_ones() {
        each_change_is_refused(
            "",
            "podtemplates",
            Part::Main,
            GOOD,
            &[
                ("template.spec.containers = []", "template.spec.containers: Required value"),
                ("template.metadata.labels = {a: '-'}", "template.labels: Invalid value: \"-\": <label value>"),
            ],
        );
    }

    #[test]
    fn its_pods_are_defaulted_and_shown() {
        let empty = "{apiVersion: v1, kind: PodTemplate, metadata: {name: a}}";
        let full = "{apiVersion: v1, kind: PodTemplate, metadata: {name: a}, template: {spec: {restartPolicy: Always, dnsPolicy: \
                    ClusterFirst, schedulerName: default-scheduler, securityContext: {}, terminationGracePeriodSeconds: 30}}}";
        each_becomes("", "podtemplates", &[(empty, full)]);
        each_is_shown("", "podtemplates", &[(GOOD, "a | app | i | x=z"), (empty, "a |  |  | <none>")]);
    }
}
