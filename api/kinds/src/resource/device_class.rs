//! DeviceClass: devices that go by one name.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`, `pkg/registry/resource/deviceclass/strategy.go`,
//! `pkg/printers/internalversion/printers.go`.

use fairlead_api::object::Object;

use super::words;
use crate::check::{Cursor, resources};
use crate::strategy::{Cell, Context, Errors, Generation, Strategy};

const CONFIGS_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct DeviceClass;

impl Strategy for DeviceClass {
    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        words::selectors(&spec.get("selectors"), &mut errors);
        words::each(&spec.get("config"), CONFIGS_MAX, &mut words::configuration, &mut errors);
        let name = spec.get("extendedResourceName");
        if name.is_present() && !resources::is_extended(name.text()) {
            name.invalid(&mut errors, "must be a valid extended resource name");
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        vec![object.name().into(), Cell::Age(object.creation_timestamp())]
    }
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::each_is_refused;

    const GOOD: &str = "{apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: a},
        spec: {selectors: [{cel: {expression: 'true'}}], config: [{opaque: {driver: a.io, parameters: {a: 1}}}]}}";

    #[test]
    fn bad_classes_are_refused_with_upstreams_words() {
        let many = format!("spec.selectors = [{}]", "{}, ".repeat(33));
        let many_configs = format!("spec.config = [{}]", "{}, ".repeat(33));
        let long = format!("spec.selectors[0].cel.expression = '{}'", "a".repeat(10_241));
        each_is_refused(
            "resource.k8s.io",
            "deviceclasses",
            GOOD,
            &[
                ("spec.selectors[0].cel -", "spec.selectors[0].cel: Required value"),
                (&many, "spec.selectors: Too many: 33: must have at most 32 items"),
                (&long, "spec.selectors[0].cel.expression: Too long: may not be more than 10240 bytes"),
                ("spec.config[0].opaque -", "spec.config[0].opaque: Required value"),
                ("spec.config[0].opaque.parameters -", "spec.config[0].opaque.parameters: Required value"),
                (
                    "spec.config[0].opaque.parameters = a",
                    "spec.config[0].opaque.parameters: Invalid value: \"<value omitted>\": must be a valid JSON object",
                ),
                (&many_configs, "spec.config: Too many: 33: must have at most 32 items"),
                (
                    "spec.extendedResourceName = kubernetes.io/a",
                    "spec.extendedResourceName: Invalid value: \"kubernetes.io/a\": must be a valid extended resource name",
                ),
                (
                    "spec.extendedResourceName = requests.a.io/b",
                    "spec.extendedResourceName: Invalid value: \"requests.a.io/b\": must be a valid extended resource name",
                ),
                (
                    "spec.extendedResourceName = cpu",
                    "spec.extendedResourceName: Invalid value: \"cpu\": must be a valid extended resource name",
                ),
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                (
                    "spec.config[0].opaque.driver = A_b",
                    "spec.config[0].opaque.driver: Invalid value: \"A_b\": <subdomain>",
                ),
                (
                    &format!("spec.config[0].opaque.driver = {}", "d".repeat(64)),
                    "spec.config[0].opaque.driver: Too long: may not be more than 63 bytes",
                ),
                (
                    "spec.config[0].opaque.parameters = [1]",
                    "spec.config[0].opaque.parameters: Invalid value: \"<value omitted>\": must be a valid JSON \
                     object",
                ),
                ("spec.config[0].opaque.parameters = null", "spec.config[0].opaque.parameters: Required value"),
                (
                    &format!("spec.config[0].opaque.parameters = {{a: {}}}", "p".repeat(10240)),
                    "spec.config[0].opaque.parameters: Too long: may not be more than 10240 bytes",
                ),
                (
                    "metadata.name = a_b\nspec.selectors[0].cel -\nspec.config[0].opaque = {}",
                    "metadata.name: Invalid value: \"a_b\": <subdomain>
                     spec.selectors[0].cel: Required value
                     spec.config[0].opaque.driver: Required value
                     spec.config[0].opaque.parameters: Required value",
                ),
                ("metadata.generateName = A_", "metadata.generateName: Invalid value: \"A_\": <subdomain>"),
                (
                    "spec.selectors[0].cel -\nspec.config[0].opaque -\nmetadata.labels = {a: b c}",
                    "metadata.labels: Invalid value: \"b c\": <label value>
                     spec.selectors[0].cel: Required value
                     spec.config[0].opaque: Required value",
                ),
                (
                    "spec.config[0].opaque = {driver: a/b, parameters: 'a'}",
                    "spec.config[0].opaque.driver: Invalid value: \"a/b\": <subdomain>
                     spec.config[0].opaque.parameters: Invalid value: \"<value omitted>\": must be a valid JSON \
                     object",
                ),
                (
                    "spec.config = [{opaque: {driver: a.io, parameters: {}}}, {opaque: {}}]",
                    "spec.config[1].opaque.driver: Required value
                     spec.config[1].opaque.parameters: Required value",
                ),
            ],
        );
    }

    #[test]
    fn rows_tell_their_age() {
        each_is_shown("resource.k8s.io", "deviceclasses", &[(GOOD, "a | <age>")]);
    }
}
