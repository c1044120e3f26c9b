//! APIService: a version of a group that this server has itself, or that a service of the cluster answers for.
//!
//! Source: kube-aggregator `pkg/apis/apiregistration/{v1/defaults.go,helpers.go,validation/validation.go}`,
//! `pkg/registry/apiservice/{strategy.go,etcd/etcd.go}`.

use fairlead_api::field::Error;
use fairlead_api::object::{Object, Value};
use fairlead_api::text::quote;
use fairlead_api::time::Precision;

use crate::check::{Cursor, names};
use crate::core::config_map::decoded_len;
use crate::edit;
use crate::generic::{keep_other_part_whole, reset_fields_whole};
use crate::strategy::{Cell, Context, Errors, Finalizers, Part, Strategy, Writes};

const PORT: i64 = 443;
const GROUP_PRIORITY_MAX: i64 = 20_000;
const VERSION_PRIORITY_MAX: i64 = 1_000;

#[derive(Debug)]
pub(crate) struct ApiService;

impl Strategy for ApiService {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn name_problems(&self, name: &str, is_prefix: bool) -> Vec<String> {
        names::path_segment(name, is_prefix)
    }

    fn default(&self, object: &mut Object) {
        let spec = edit::map(&mut object.fields, "spec");
        if let Some(service) = spec.and_then(|spec| edit::map(spec, "service")) {
            edit::fill(service, "port", PORT);
        }
    }

    fn prepare_create(&self, context: &Context<'_>, object: &mut Object) {
        object.fields.remove("status");
        if !Cursor::field(object, "spec").has("service") {
            let available = edit::structure([
                ("type", "Available".into()),
                ("status", "True".into()),
                ("lastTransitionTime", context.now.format(Precision::Seconds).into()),
                ("reason", "Local".into()),
                ("message", "Local APIServices are always available".into()),
            ]);
            object.fields.insert("status", edit::structure([("conditions", Value::List(vec![available]))]));
        }
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part_whole(context.part, object, old);
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        named(object, &spec, &mut errors);
        for (name, max) in [("groupPriorityMinimum", GROUP_PRIORITY_MAX), ("versionPriority", VERSION_PRIORITY_MAX)] {
            let priority = spec.get(name);
            if !(1..=max).contains(&priority.int()) {
                priority.invalid_number(&mut errors, format!("must be positive and less than {max}"));
            }
        }
        let [service, bundle, insecure] = ["service", "caBundle", "insecureSkipTLSVerify"].map(|name| spec.get(name));
        let has_bundle = !bundle.text().is_empty();
        if service.is_absent() {
            if has_bundle {
                let shown = format!("{} bytes", decoded_len(bundle.text()));
                errors.push(Error::invalid(bundle.path(), shown, "local APIServices may not have a caBundle"));
            }
            if insecure.truth() {
                insecure.invalid(&mut errors, "local APIServices may not have insecureSkipTLSVerify");
            }
            return errors;
        }
        for name in ["namespace", "name"] {
            let field = service.get(name);
            if field.text().is_empty() {
                field.required(&mut errors, "");
            }
        }
        let port = service.get("port");
        if !(1..=65_535).contains(&port.int()) {
            port.invalid_number(&mut errors, "port is not valid: must be between 1 and 65535, inclusive");
        }
        if insecure.truth() && has_bundle {
            insecure.invalid(&mut errors, "may not be true if caBundle is present");
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, _: &Object) -> Errors {
        if context.part != Part::Status {
            return self.validate(context, object);
        }
        let (status, mut errors) = (Cursor::field(object, "status"), Errors::new());
        for condition in status.get("conditions").items() {
            condition.get("status").one_of(&mut errors, &["True", "False", "Unknown"]);
        }
        errors
    }

    fn reset_fields(&self, part: Part) -> &'static [&'static [&'static str]] {
        reset_fields_whole(part)
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
        let (service, conditions) = (spec.get("service"), status.get("conditions"));
        let available = conditions.items().find(|each| each.get("type").text() == "Available").map(|condition| {
            let (status, reason) =
                (condition.get("status").text().to_owned(), condition.get("reason").text().to_owned());
            if status == "True" || reason.is_empty() { status } else { format!("{status} ({reason})") }
        });
        let shown = match service.is_present() {
            true => format!("{}/{}", service.get("namespace").text(), service.get("name").text()),
            false => "Local".to_owned(),
        };
        vec![
            object.name().into(),
            shown.into(),
            available.unwrap_or_else(|| "Unknown".to_owned()).into(),
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

/// The name says version and group once more.
fn named(object: &Object, spec: &Cursor<'_>, errors: &mut Errors) {
    let (group, version, metadata) = (spec.get("group"), spec.get("version"), Cursor::field(object, "metadata"));
    let required = format!("{}.{}", version.text(), group.text());
    for name in ["generateName", "name"].map(|name| metadata.get(name)) {
        if !name.text().is_empty() && name.text() != required && names::path_segment(name.text(), false).is_empty() {
            name.invalid(errors, format!("must be `spec.version+\".\"+spec.group`: {}", quote(&required)));
        }
    }
    match group.text() {
        "" if version.text() != "v1" => {
            group.required(errors, "only v1 may have an empty group and it better be legacy kube");
        }
        "" => {}
        text => group.invalid_each(errors, names::dns_subdomain(text, false)),
    }
    version.invalid_each(errors, names::dns_1035_label(version.text(), false));
}

#[cfg(test)]
mod tests {
    use fairlead_api::user::User;

    use crate::check::tables::{created, each_becomes, each_is_shown, yaml};
    use crate::check::testing::{each_change_is_refused, each_is_refused, each_is_updated_to};
    use crate::strategy::Part;

    const GROUP: &str = "apiregistration.k8s.io";
    const GOOD: &str = "{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.a.io},
        spec: {group: a.io, version: v1, groupPriorityMinimum: 100, versionPriority: 10, service: {namespace: ns, name: s}}}";

    #[test]
    fn services_are_asked_at_443_unless_they_say_otherwise() {
        let with = |service: &str| {
            format!("{{apiVersion: apiregistration.k8s.io/v1, kind: APIService, spec: {{service: {service}}}}}")
        };
        each_becomes(
            GROUP,
            "apiservices",
            &[(&with("{name: s}"), &with("{name: s, port: 443}")), (&with("{port: 1}"), &with("{port: 1}"))],
        );
    }

    #[test]
    fn local_ones_are_available_at_once() {
        let local = GOOD.replace(", service: {namespace: ns, name: s}", "");
        let (local, remote) = (
            created(GROUP, "apiservices", &User::default(), &local),
            created(GROUP, "apiservices", &User::default(), GOOD),
        );
        assert!(
            yaml(&local)
                .contains("message: Local APIServices are always available\n    reason: Local\n    status: \"True\"")
        );
        assert!(remote.fields.get("status").is_none());
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            GROUP,
            "apiservices",
            GOOD,
            &[
                (
                    "metadata.name = v2.a.io",
                    "metadata.name: Invalid value: \"v2.a.io\": must be `spec.version+\".\"+spec.group`: \"v1.a.io\"",
                ),
                ("metadata.name = v1/a", "metadata.name: Invalid value: \"v1/a\": may not contain '/'"),
                (
                    "metadata.name = v2.\nspec.group -\nspec.version = v2",
                    "spec.group: Required value: only v1 may have an empty group and it better be legacy kube",
                ),
                (
                    "metadata.name = V1.a.io\nspec.version = V1",
                    "spec.version: Invalid value: \"V1\": a DNS-1035 label must consist of lower case alphanumeric characters or '-', \
                     start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex \
                     used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')",
                ),
                (
                    "spec.groupPriorityMinimum = 20001",
                    "spec.groupPriorityMinimum: Invalid value: 20001: must be positive and less than 20000",
                ),
                (
                    "spec.versionPriority -",
                    "spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
                ),
                ("spec.service.name -", "spec.service.name: Required value"),
                ("spec.service.namespace -", "spec.service.namespace: Required value"),
                (
                    "spec.service.port = 0",
                    "spec.service.port: Invalid value: 0: port is not valid: must be between 1 and 65535, inclusive",
                ),
                (
                    "spec.caBundle = YQ==\nspec.insecureSkipTLSVerify = true",
                    "spec.insecureSkipTLSVerify: Invalid value: true: may not be true if caBundle is present",
                ),
                (
                    "spec.service -\nspec.caBundle = YQ==",
                    "spec.caBundle: Invalid value: \"1 bytes\": local APIServices may not have a caBundle",
                ),
                (
                    "spec.service -\nspec.insecureSkipTLSVerify = true",
                    "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
                ),
                ("metadata.name = ..", "metadata.name: Invalid value: \"..\": may not be '..'"),
                ("metadata.name = .a.io\nspec.version -", "spec.version: Invalid value: \"\": <1035 label>"),
                ("metadata.name = v1.A\nspec.group = A", "spec.group: Invalid value: \"A\": <subdomain>"),
                ("metadata.name = 1.a.io\nspec.version = '1'", "spec.version: Invalid value: \"1\": <1035 label>"),
                (
                    "metadata.name = v1.b.a.io\nspec.version = v1.b",
                    "spec.version: Invalid value: \"v1.b\": <1035 label>",
                ),
                (
                    "spec.groupPriorityMinimum -\nspec.versionPriority = 1001",
                    "spec.groupPriorityMinimum: Invalid value: 0: must be positive and less than 20000
                     spec.versionPriority: Invalid value: 1001: must be positive and less than 1000",
                ),
                (
                    "spec.service = {}",
                    "spec.service.namespace: Required value
                     spec.service.name: Required value",
                ),
                (
                    "spec.service.port = 65536",
                    "spec.service.port: Invalid value: 65536: port is not valid: must be between 1 and 65535, \
                     inclusive",
                ),
                (
                    "spec.service -\nspec.caBundle = YWJj\nspec.insecureSkipTLSVerify = true",
                    "spec.caBundle: Invalid value: \"3 bytes\": local APIServices may not have a caBundle
                     spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have \
                     insecureSkipTLSVerify",
                ),
                (
                    "spec -",
                    "metadata.name: Invalid value: \"v1.a.io\": must be `spec.version+\".\"+spec.group`: \".\"
                     spec.group: Required value: only v1 may have an empty group and it better be legacy kube
                     spec.version: Invalid value: \"\": <1035 label>
                     spec.groupPriorityMinimum: Invalid value: 0: must be positive and less than 20000
                     spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
                ),
                (
                    "metadata.finalizers = [a b]\nspec.service.name -",
                    "metadata.finalizers: Invalid value: \"a b\": <name part>
                     spec.service.name: Required value",
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "apiservices",
            Part::Status,
            GOOD,
            &[(
                "status.conditions = [{type: Available, status: Maybe}]",
                "status.conditions[0].status: Unsupported value: \"Maybe\": supported values: \"True\", \"False\", \"Unknown\"",
            )],
        );
    }

    #[test]
    fn rows_tell_who_answers_and_whether() {
        let with =
            |condition: &str| GOOD.replacen("spec:", &format!("status: {{conditions: [{condition}]}}, spec:"), 1);
        each_is_shown(
            GROUP,
            "apiservices",
            &[
                (GOOD, "v1.a.io | ns/s | Unknown | <age>"),
                (&with("{type: Available, status: 'True', reason: Passed}"), "v1.a.io | ns/s | True | <age>"),
                (&with("{type: Available, status: 'False', reason: Gone}"), "v1.a.io | ns/s | False (Gone) | <age>"),
                (
                    "{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.}}",
                    "v1. | Local | Unknown | <age>",
                ),
            ],
        );
    }

    #[test]
    fn a_write_of_status_leaves_metadata() {
        each_is_updated_to(
            GROUP,
            "apiservices",
            Part::Status,
            GOOD,
            &[("metadata.labels = {x: yy}", "metadata.labels -")],
        );
    }
}
