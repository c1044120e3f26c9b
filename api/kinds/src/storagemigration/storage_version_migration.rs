//! StorageVersionMigration: one resource whose objects are to be written again. It ends once, well or badly.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storagemigration/validation/validation.go`,
//! `pkg/registry/storagemigration/storagemigration/strategy.go`, `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::object::Object;
use fairlead_api::text::quote;

use crate::check::{Cursor, conditions, internal};
use crate::strategy::{Cell, Context, Errors, Part, Strategy, Writes};

const ENDS: [&str; 3] = ["Running", "Failed", "Succeeded"];

#[derive(Debug)]
pub(crate) struct StorageVersionMigration;

impl Strategy for StorageVersionMigration {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        let of = spec.get("resource");
        let resource = of.get("resource");
        if resource.text().is_empty() {
            resource.required(&mut errors, "resource is required");
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        if context.part == Part::Status {
            return status(&Cursor::field(object, "status"), &Cursor::field(old, "status"));
        }
        let (mut errors, spec, old) =
            (self.validate(context, object), Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        for name in ["group", "resource"] {
            let (of, was) = (spec.get("resource"), old.get("resource"));
            if of.get(name).text() != was.get(name).text() {
                // Upstream leaves out where they stand.
                errors.push(Error::invalid(&Path::new(name), of.get(name).text(), "field is immutable"));
            }
        }
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (of, conditions) = (spec.get("resource"), status.get("conditions"));
        let (group, resource) = (of.get("group"), of.get("resource"));
        let dot = if group.text().is_empty() { "" } else { "." };
        let mut state = "Unknown".to_owned();
        for condition in conditions.items().filter(|each| each.get("status").text() == "True") {
            let kind = condition.get("type");
            if ENDS.contains(&kind.text()) {
                state = kind.text().to_owned();
            }
        }
        vec![object.name().into(), format!("{}{dot}{}", resource.text(), group.text()).into(), state.into()]
    }
}

fn status(status: &Cursor<'_>, old: &Cursor<'_>) -> Errors {
    let (version, stored, all, mut errors) =
        (status.get("resourceVersion"), old.get("resourceVersion"), status.get("conditions"), Errors::new());
    match version.text().parse::<i64>() {
        _ if version.text().is_empty() => {}
        Ok(number) if number < 0 => {
            errors.push(Error::invalid(version.path(), number, "must be greater than or equal to 0"));
        }
        Ok(_) => {}
        Err(_) => {
            let shown = quote(version.text());
            let said =
                format!("failed to parse resource version {shown}: strconv.ParseInt: parsing {shown}: invalid syntax");
            version.invalid(&mut errors, said);
        }
    }
    conditions::all(&all, &mut errors);
    if !stored.text().is_empty() && stored.text() != version.text() {
        version.invalid(&mut errors, "field is immutable");
    }
    let is = |kind: &str| conditions::is_true(&all, kind);
    let was = |kind: &str| conditions::is_true(&old.get("conditions"), kind);
    for (is_wrong, said) in [
        (is("Succeeded") && is("Failed"), "Both success and failed conditions cannot be true at the same time"),
        (is("Succeeded") && is("Running"), "Running condition cannot be true when success condition is true"),
        (is("Failed") && is("Running"), "Running condition cannot be true when failed condition is true"),
        (was("Succeeded") && !is("Succeeded"), "Success condition cannot be set to false once it is true"),
        (was("Failed") && !is("Failed"), "Failed condition cannot be set to false once it is true"),
    ] {
        if is_wrong {
            let shown = internal::shown("io.k8s.apimachinery.pkg.apis.meta.v1.Condition", &all);
            errors.push(Error::invalid(all.path(), shown, said));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use crate::check::tables::each_is_shown;
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GROUP: &str = "storagemigration.k8s.io";
    const GOOD: &str =
        "{apiVersion: storagemigration.k8s.io/v1beta1, kind: StorageVersionMigration, metadata: {name: a},
        spec: {resource: {group: apps, resource: deployments}}, status: {resourceVersion: '5'}}";

    #[test]
    fn they_are_about_one_resource() {
        each_is_refused(
            GROUP,
            "storageversionmigrations",
            GOOD,
            &[("spec.resource.resource -", "spec.resource.resource: Required value: resource is required")],
        );
        each_change_is_refused(
            GROUP,
            "storageversionmigrations",
            Part::Main,
            GOOD,
            &[(
                "spec.resource = {resource: pods}",
                "group: Invalid value: \"\": field is immutable\nresource: Invalid value: \"pods\": field is immutable",
            )],
        );
    }

    #[test]
    fn they_end_once() {
        let condition = |kind: &str, truth: &str| {
            format!("{{type: {kind}, status: '{truth}', reason: R, lastTransitionTime: '2020-01-01T00:00:00Z'}}")
        };
        let both =
            format!("status.conditions = [{}, {}]", condition("Succeeded", "True"), condition("Running", "True"));
        let ended = GOOD.replace("'5'", &format!("'5', conditions: [{}]", condition("Failed", "True")));
        each_change_is_refused(
            GROUP,
            "storageversionmigrations",
            Part::Status,
            GOOD,
            &[
                ("status.resourceVersion = '6'", "status.resourceVersion: Invalid value: \"6\": field is immutable"),
                (
                    "status.resourceVersion = a",
                    "status.resourceVersion: Invalid value: \"a\": failed to parse resource version \"a\": strconv.ParseInt: parsing \
                     \"a\": invalid syntax
                     status.resourceVersion: Invalid value: \"a\": field is immutable",
                ),
                (
                    &both,
                    r#"status.conditions: Invalid value: [{"type":"Succeeded","status":"True","lastTransitionTime":"2020-01-01T00:00:00Z","reason":"R","message":""},{"type":"Running","status":"True","lastTransitionTime":"2020-01-01T00:00:00Z","reason":"R","message":""}]: Running condition cannot be true when success condition is true"#,
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "storageversionmigrations",
            Part::Status,
            &ended,
            &[(
                "status.conditions = []",
                "status.conditions: Invalid value: []: Failed condition cannot be set to false once it is true",
            )],
        );
    }

    #[test]
    fn rows_tell_the_resource_and_how_it_went() {
        each_is_shown(GROUP, "storageversionmigrations", &[(GOOD, "a | deployments.apps | Unknown")]);
    }
}
