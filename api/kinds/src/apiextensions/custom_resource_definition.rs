//! CustomResourceDefinition: a kind that clients define. It is judged as it is stored, in v1beta1, so complaints about what
//! all versions have in common name the spec, as upstream's do.
//!
//! Does not: compile rules in CEL, or judge defaults; see [`super::definition_schemas`].
//! Source: apiextensions-apiserver `pkg/registry/customresourcedefinition/strategy.go`,
//! `pkg/apis/apiextensions/{v1/defaults.go,validation/validation.go}`, `pkg/apihelpers/helpers.go`.

use fairlead_api::object::{Object, Value};
use fairlead_api::text::quote;

use super::demands::Demands;
use super::{spec, walk};
use crate::check::{Cursor, conditions, webhook};
use crate::edit;
use crate::generic;
use crate::strategy::{Context, Errors, Finalizers, Generation, Part, Strategy, Writes};

const WEBHOOK_PORT: i64 = 443;
const APPROVED: &str = "api-approved.kubernetes.io";

/// Formats of text that are judged in objects; dashes do not count.
const FORMATS: [&str; 26] = [
    "bsonobjectid",
    "uri",
    "email",
    "hostname",
    "ipv4",
    "ipv6",
    "cidr",
    "mac",
    "uuid",
    "uuid3",
    "uuid4",
    "uuid5",
    "isbn",
    "isbn10",
    "isbn13",
    "creditcard",
    "ssn",
    "hexcolor",
    "rgbcolor",
    "byte",
    "password",
    "date",
    "duration",
    "datetime",
    "k8sshortname",
    "k8slongname",
];

#[derive(Debug)]
pub(crate) struct CustomResourceDefinition;

impl Strategy for CustomResourceDefinition {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn finalizers(&self) -> Finalizers {
        Finalizers::Any
    }

    fn generation(&self) -> Generation {
        Generation::Spec
    }

    fn default(&self, object: &mut Object) {
        if let Some(spec) = edit::map(&mut object.fields, "spec") {
            if let Some(names) = edit::map(spec, "names")
                && let Some(kind) = names.text("kind").map(str::to_owned)
            {
                edit::fill(names, "singular", kind.to_lowercase());
                edit::fill(names, "listKind", format!("{kind}List"));
            }
            edit::fill(spec, "conversion", edit::structure([("strategy", "None".into())]));
            let client =
                edit::map(spec, "conversion").and_then(|conversion| edit::map(conversion, "webhookClientConfig"));
            if let Some(service) = client.and_then(|client| edit::map(client, "service")) {
                edit::fill(service, "port", WEBHOOK_PORT);
            }
        }
        if stored_versions(object).is_empty() {
            remember_stored(object);
        }
    }

    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.fields.remove("status");
        remember_stored(object);
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        generic::keep_other_part(context.part, object, old);
        if context.part == Part::Main {
            remember_stored(object);
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let mut errors = Errors::new();
        named(object, &mut errors);
        judge(object, None, Demands::NEW, &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        if context.part == Part::Status {
            spec::names_of(&Cursor::field(object, "status").get("acceptedNames"), &mut errors);
            return errors;
        }
        judge(object, Some(old), Demands::ALL, &mut errors);
        if !errors.is_empty() {
            // Which rules the old one broke too matters only now.
            errors = Errors::new();
            judge(object, Some(old), Demands::after(old), &mut errors);
        }
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let known = old.map(unknown_formats).unwrap_or_default();
        let formats = unknown_formats(object).into_iter().filter(|format| !known.contains(format));
        formats.map(|format| format!("unrecognized format {}", quote(&format))).collect()
    }
}

fn stored_versions(object: &Object) -> &[Value] {
    let status = object.fields.get("status");
    status.and_then(|status| status.at(&["storedVersions"])?.as_list()).unwrap_or_default()
}

/// Objects may have been stored in each version that ever was the one to store.
fn remember_stored(object: &mut Object) {
    let versions = object.fields.get("spec").and_then(|spec| spec.at(&["versions"])?.as_list()).unwrap_or_default();
    let stored = versions.iter().find(|version| version.at(&["storage"]) == Some(&Value::Bool(true)));
    let Some(name) = stored.and_then(|version| version.at(&["name"])).cloned() else { return };
    let mut all = stored_versions(object).to_vec();
    if !all.contains(&name) {
        all.push(name);
        object.fields.map_entry("status").insert("storedVersions", all);
    }
}

/// The name says plural and group once more.
fn named(object: &Object, errors: &mut Errors) {
    let (metadata, spec) = (Cursor::field(object, "metadata"), Cursor::field(object, "spec"));
    let (group, names) = (spec.get("group"), spec.get("names"));
    let required = format!("{}.{}", names.get("plural").text(), group.text());
    for name in ["generateName", "name"] {
        let name = metadata.get(name);
        if !name.text().is_empty() && name.text() != required {
            name.invalid(errors, "must be spec.names.plural+\".\"+spec.group");
        }
    }
}

fn judge(object: &Object, old: Option<&Object>, demands: Demands, errors: &mut Errors) {
    let (spec, status) = (Cursor::field(object, "spec"), Cursor::field(object, "status"));
    spec::judge(&spec, demands, errors);
    if let Some(old) = old {
        unchanged(&spec, old, errors);
    }
    spec::names_of(&status.get("acceptedNames"), errors);
    stored(&spec, &status.get("storedVersions"), errors);
    approved(object, old, errors);
    let preserve = spec.get("preserveUnknownFields");
    let preserved = old.is_some_and(|old| Cursor::field(old, "spec").get("preserveUnknownFields").truth());
    if preserve.truth() && !preserved {
        let said =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        preserve.invalid(errors, said);
    }
}

/// What names the objects that there may be.
fn unchanged(spec: &Cursor<'_>, old: &Object, errors: &mut Errors) {
    let (was, status) = (Cursor::field(old, "spec"), Cursor::field(old, "status"));
    let (names, old_names) = (spec.get("names"), was.get("names"));
    if conditions::is_true(&status.get("conditions"), "Established") {
        spec.get("scope").immutable(errors, &was.get("scope"));
        names.get("kind").immutable(errors, &old_names.get("kind"));
    }
    spec.get("group").immutable(errors, &was.get("group"));
    names.get("plural").immutable(errors, &old_names.get("plural"));
}

fn stored(spec: &Cursor<'_>, stored: &Cursor<'_>, errors: &mut Errors) {
    if stored.is_empty() {
        return stored.invalid_whole(errors, "must have at least one stored version");
    }
    let versions = spec.get("versions");
    for (name, version) in versions.items_by("name") {
        if version.get("storage").truth() && !stored.texts().any(|each| each == name) {
            stored.invalid(errors, format!("must have the storage version {name}"));
        }
    }
    for each in stored.items() {
        let name = each.text();
        if !versions.items_by("name").any(|(known, _)| known == name) {
            let said = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a \
                 storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
            );
            each.invalid(errors, said);
        }
    }
}

/// Whether the owners of Kubernetes' own groups agree.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Approval {
    Missing,
    Bypassed,
    Given,
    Malformed,
}

fn approval(object: &Object) -> Approval {
    match object.annotations().find(|(name, _)| *name == APPROVED).map(|(_, value)| value).unwrap_or_default() {
        "" => Approval::Missing,
        text if text.starts_with("unapproved") => Approval::Bypassed,
        text if webhook::is_url(text) => Approval::Given,
        _ => Approval::Malformed,
    }
}

fn approved(object: &Object, old: Option<&Object>, errors: &mut Errors) {
    let (spec, metadata) = (Cursor::field(object, "spec"), Cursor::field(object, "metadata"));
    let group = spec.get("group");
    let is_ours =
        |domain: &str| group.text().strip_suffix(domain).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    let found = approval(object);
    if !(is_ours("k8s.io") || is_ours("kubernetes.io")) || old.is_some_and(|old| approval(old) == found) {
        return;
    }
    let (see, annotations) = ("see https://github.com/kubernetes/enhancements/pull/1111", metadata.get("annotations"));
    let (annotation, must) =
        (annotations.key(APPROVED), format!("protected groups must have approval annotation {}", quote(APPROVED)));
    match found {
        Approval::Missing => annotation.required(errors, format!("{must}, {see}")),
        Approval::Malformed => {
            annotation
                .invalid(errors, format!("{must} with either a URL or a reason starting with \"unapproved\", {see}"));
        }
        Approval::Bypassed | Approval::Given => {}
    }
}

/// Formats in the schemas that nobody will judge, each as often as it comes.
fn unknown_formats(object: &Object) -> Vec<String> {
    let mut unknown = Vec::new();
    for schema in object.fields.get("spec").into_iter().flat_map(walk::of_spec) {
        walk::any(schema, &mut |each| {
            unknown.extend(unknown_format(each).map(str::to_owned));
            false
        });
    }
    unknown
}

fn unknown_format(schema: &Value) -> Option<&str> {
    let text = |name| schema.at(&[name]).and_then(Value::as_str).unwrap_or_default();
    let format = text("format");
    let is_known = match text("type") {
        "" | "string" => FORMATS.contains(&format.replace('-', "").as_str()),
        "integer" => matches!(format, "int32" | "int64"),
        "number" => matches!(format, "float" | "double"),
        _ => false,
    };
    Some(format).filter(|format| !format.is_empty() && !is_known)
}

#[cfg(test)]
pub(super) mod tests {
    use fairlead_api::user::User;

    use crate::check::tables::{created, decoded, each_becomes, each_is_shown, updated, yaml};
    use crate::check::testing::{each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    pub(in crate::apiextensions) const GROUP: &str = "apiextensions.k8s.io";
    pub(in crate::apiextensions) const RESOURCE: &str = "customresourcedefinitions";
    /// One that is good.
    pub(in crate::apiextensions) const GOOD: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: foos.a.io},
        spec: {group: a.io, scope: Namespaced, names: {plural: foos, kind: Foo}, versions: [{name: v1, served: true, storage: true,
          schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {
            size: {type: integer, format: int32}, tags: {type: array, items: {type: string}}}}}}}}]}}";

    const LABEL: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
        character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is \
        '[a-z]([-a-z0-9]*[a-z0-9])?')";

    fn stored(rest: &str) -> String {
        format!("{{apiVersion: apiextensions.k8s.io/v1beta1, kind: CustomResourceDefinition, {rest}}}")
    }

    #[test]
    fn names_follow_the_kind() {
        each_becomes(
            GROUP,
            RESOURCE,
            &[
                (
                    &stored("spec: {names: {kind: Foo}, versions: [{name: v2}, {name: v1, storage: true}]}"),
                    &stored(
                        "spec: {names: {kind: Foo, singular: foo, listKind: FooList}, conversion: {strategy: None},
                           versions: [{name: v2}, {name: v1, storage: true}]}, status: {storedVersions: [v1]}",
                    ),
                ),
                (
                    &stored(
                        "spec: {names: {singular: f}, conversion: {strategy: Webhook, webhookClientConfig: {service: {name: a}}}}",
                    ),
                    &stored(
                        "spec: {names: {singular: f},
                           conversion: {strategy: Webhook, webhookClientConfig: {service: {name: a, port: 443}}}}",
                    ),
                ),
            ],
        );
    }

    #[test]
    fn versions_that_ever_were_stored_are_remembered() {
        let one = stored("spec: {versions: [{name: v1, storage: true}]}, status: {storedVersions: [v0]}");
        assert!(yaml(&created(GROUP, RESOURCE, &User::default(), &one)).contains("storedVersions:\n  - v1\n"));
        let other = stored("spec: {versions: [{name: v2, storage: true}]}");
        let after = updated(GROUP, RESOURCE, Part::Main, &one, &other);
        assert!(yaml(&after).contains("storedVersions:\n  - v0\n  - v2\n"), "{}", yaml(&after));
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let label =
            |path: &str, text: &str, before: &str| format!("spec.{path}: Invalid value: \"{text}\": {before}{LABEL}");
        let mixed = "may have mixed case, but should otherwise match: ";
        let two =
            "spec.versions[1] = {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}";
        let version = |schema: &str| {
            format!(
                r#"{{"Name":"v1","Served":true,"Storage":true,"Deprecated":false,"DeprecationWarning":null,"Schema":{schema},"Subresources":null,"AdditionalPrinterColumns":null,"SelectableFields":null}}"#
            )
        };
        let same = format!("{two}\nspec.versions[0].schema = {{openAPIV3Schema: {{type: object}}}}");
        let both = format!("[{},{}]", version("null"), version("null"));
        each_is_refused(
            GROUP,
            RESOURCE,
            GOOD,
            &[
                (
                    "metadata.name = foos.b.io",
                    "metadata.name: Invalid value: \"foos.b.io\": must be spec.names.plural+\".\"+spec.group",
                ),
                (
                    "spec.group = io\nmetadata.name = foos.io",
                    "spec.group: Invalid value: \"io\": should be a domain with at least one dot",
                ),
                ("spec.scope -", "spec.scope: Required value"),
                (
                    "spec.scope = Global",
                    "spec.scope: Unsupported value: \"Global\": supported values: \"Cluster\", \"Namespaced\"",
                ),
                ("spec.versions[0].schema -", "spec.versions[0].schema.openAPIV3Schema: Required value"),
                (
                    "spec.versions[0].name = V1",
                    &format!("{}\n{}", label("versions[0].name", "V1", ""), label("version", "V1", "")),
                ),
                ("spec.names.kind = F_o", &format!(
                        "{}\n{}\n{}",
                        label("names.singular", "f_o", ""),
                        label("names.kind", "F_o", mixed),
                        label("names.listKind", "F_oList", mixed)
                    )),
                ("spec.names.listKind = Foo", "spec.names.listKind: Invalid value: \"Foo\": kind and listKind may not be the same"),
                ("spec.names.shortNames = [F]", &label("names.shortNames[0]", "F", "")),
                ("spec.names.categories = ['1']", &label("names.categories[0]", "1", "")),
                (
                    "spec.names.kind -",
                    "spec.names.singular: Required value\nspec.names.kind: Required value\nspec.names.listKind: Required value",
                ),
                (
                    &same,
                    &format!(
                        "spec.versions: Invalid value: {both}: must contain unique version names
                         spec.versions: Invalid value: {both}: must have exactly one version marked as storage version"
                    ),
                ),
                (
                    "spec.versions[0].deprecationWarning = old",
                    "spec.versions[0].deprecationWarning: Invalid value: \"old\": can only be set for deprecated versions",
                ),
                (
                    "spec.preserveUnknownFields = true",
                    "spec.preserveUnknownFields: Invalid value: true: cannot set to true, set x-kubernetes-preserve-unknown-fields to \
                     true in spec.versions[*].schema instead",
                ),
                (
                    "spec.conversion = {strategy: None, webhook: {conversionReviewVersions: [v1]}}",
                    "spec.conversion.conversionReviewVersions: Forbidden: should not be set when strategy is not set to Webhook",
                ),
                (
                    "spec.conversion = {strategy: Webhook}",
                    "spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook
                     spec.conversion.conversionReviewVersions: Required value",
                ),
                (
                    "spec.conversion = {strategy: Webhook, webhook: {clientConfig: {}, conversionReviewVersions: [v2, v2]}}",
                    "spec.conversion.webhookClientConfig: Required value: exactly one of url or service is required
                     spec.conversion.conversionReviewVersions[1]: Invalid value: \"v2\": duplicate version
                     spec.conversion.conversionReviewVersions: Invalid value: [\"v2\",\"v2\"]: must include at least one of v1, v1beta1",
                ),
                (
                    "spec.group = a.k8s.io\nmetadata.name = foos.a.k8s.io",
                    "metadata.annotations[api-approved.kubernetes.io]: Required value: protected groups must have approval annotation \
                     \"api-approved.kubernetes.io\", see https://github.com/kubernetes/enhancements/pull/1111",
                ),
                (
                    "spec.group = a.k8s.io\nmetadata = {name: foos.a.k8s.io, annotations: {api-approved.kubernetes.io: yes please}}",
                    "metadata.annotations[api-approved.kubernetes.io]: Invalid value: \"yes please\": protected groups must have \
                     approval annotation \"api-approved.kubernetes.io\" with either a URL or a reason starting with \"unapproved\", see \
                     https://github.com/kubernetes/enhancements/pull/1111",
                ),
            ],
        );
    }

    #[test]
    fn what_names_the_objects_stays() {
        let established =
            GOOD.replacen("spec:", "status: {conditions: [{type: Established, status: 'True'}]}, spec:", 1);
        each_change_is_refused(
            GROUP,
            RESOURCE,
            Part::Main,
            &established,
            &[
                ("spec.scope = Cluster", "spec.scope: Invalid value: \"Cluster\": field is immutable"),
                ("spec.group = b.io", "spec.group: Invalid value: \"b.io\": field is immutable"),
                (
                    "spec.versions[0].name = v2",
                    "status.storedVersions[0]: Invalid value: \"v1\": missing from spec.versions; v1 was previously a storage version, \
                     and must remain in spec.versions until a storage migration ensures no data remains persisted in v1 and removes v1 \
                     from status.storedVersions",
                ),
                (
                    "spec.conversion = {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: 'https://a', \
                     caBundle: YQ==}}}",
                    "spec.conversion.webhookClientConfig.caBundle: Invalid value: \"YQ==\": unable to load root certificates: unable to \
                     parse bytes as PEM block",
                ),
            ],
        );
        each_change_is_refused(GROUP, RESOURCE, Part::Main, GOOD, &[("spec.scope = Cluster", "")]);
    }

    #[test]
    fn unknown_formats_are_warned_of_once() {
        let with = |format: &str| {
            decoded(&stored(&format!("spec: {{validation: {{openAPIV3Schema: {{type: string, format: {format}}}}}}}")))
        };
        let strategy = crate::strategy(&fairlead_api::gvk::GroupResource::of(GROUP, RESOURCE));
        assert_eq!(strategy.warnings(&with("colour"), None), ["unrecognized format \"colour\""]);
        assert_eq!(strategy.warnings(&with("colour"), Some(&with("colour"))), [""; 0]);
        assert_eq!(strategy.warnings(&with("date-time"), None), [""; 0]);
    }

    #[test]
    fn rows_tell_when_it_was_made() {
        each_is_shown(GROUP, RESOURCE, &[(GOOD, "foos.a.io | 2020-01-01T00:00:00Z")]);
    }
}
