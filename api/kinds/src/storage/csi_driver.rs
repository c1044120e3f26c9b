//! CSIDriver: what a driver of volumes wants from Kubernetes.
//!
//! Source: k8s.io/kubernetes `pkg/apis/storage/{v1/defaults.go,validation/validation.go}`,
//! `pkg/registry/storage/csidriver/strategy.go`, `pkg/printers/internalversion/printers.go`.

use std::collections::HashSet;

use fairlead_api::field::{Error, Path};
use fairlead_api::object::{Object, Value};

use crate::check::Cursor;
use crate::edit;
use crate::generic::keep_other_part;
use crate::strategy::{Cell, Context, Errors, Generation, Strategy, Writes};

const SECONDS_MIN: i64 = 600;
const SECONDS_MAX: i64 = 1 << 32;

#[derive(Debug)]
pub(crate) struct CsiDriver;

impl Strategy for CsiDriver {
    fn writes(&self) -> Writes {
        Writes::CONDITIONAL
    }

    fn generation(&self) -> Generation {
        Generation::Own
    }

    fn default(&self, object: &mut Object) {
        let spec = object.fields.map_entry("spec");
        edit::fill(spec, "attachRequired", true);
        edit::fill(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        for name in ["podInfoOnMount", "storageCapacity", "requiresRepublish", "seLinuxMount"] {
            edit::fill(spec, name, false);
        }
        if edit::list(spec, "volumeLifecycleModes").is_empty() {
            spec.insert("volumeLifecycleModes", vec![Value::from("Persistent")]);
        }
    }

    /// Drops what belongs to a feature that is off.
    fn prepare_create(&self, _: &Context<'_>, object: &mut Object) {
        object.fields.map_entry("spec").remove("preventPodSchedulingIfMissing");
    }

    fn prepare_update(&self, context: &Context<'_>, object: &mut Object, old: &Object) {
        keep_other_part(context.part, object, old);
        if !Cursor::field(old, "spec").has("preventPodSchedulingIfMissing") {
            object.fields.map_entry("spec").remove("preventPodSchedulingIfMissing");
        }
        let is_same = edit::same(object.fields.get("spec"), old.fields.get("spec"));
        object.set_generation(old.generation().saturating_add(i64::from(!is_same)));
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (spec, mut errors) = (Cursor::field(object, "spec"), Errors::new());
        spec.get("fsGroupPolicy").one_of(&mut errors, &["File", "None", "ReadWriteOnceWithFSType"]);
        let tokens = spec.get("tokenRequests");
        token_requests(&tokens, &mut errors);
        let modes = spec.get("volumeLifecycleModes");
        for mode in modes.texts().filter(|mode| !matches!(*mode, "Persistent" | "Ephemeral")) {
            errors.push(Error::not_supported(modes.path(), mode, &["Persistent", "Ephemeral"]));
        }
        let period = spec.get("nodeAllocatableUpdatePeriodSeconds");
        if period.is_present() && period.int() < 10 {
            period.invalid(&mut errors, "must be greater than or equal to 10 seconds");
        }
        let in_secrets = spec.get("serviceAccountTokenInSecrets");
        if in_secrets.is_present() && tokens.is_empty() {
            let said = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
            in_secrets.invalid(&mut errors, said);
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let (mut errors, spec, old) =
            (self.validate(context, object), Cursor::field(object, "spec"), Cursor::field(old, "spec"));
        // Upstream's word for the first is not the field's.
        for (name, called) in [("attachRequired", "attachedRequired"), ("volumeLifecycleModes", "volumeLifecycleModes")]
        {
            if spec.get(name).value() != old.get(name).value() {
                let path = Path::new("spec").child(called);
                errors.push(Error::invalid(&path, spec.get(name).value().clone(), "field is immutable"));
            }
        }
        errors
    }

    fn warnings(&self, object: &Object, old: Option<&Object>) -> Vec<String> {
        let spec = Cursor::field(object, "spec");
        let tokens = spec.get("tokenRequests");
        let are_old = old.is_some_and(|old| Cursor::field(old, "spec").get("tokenRequests").value() == tokens.value());
        if tokens.is_empty() || are_old || spec.has("serviceAccountTokenInSecrets") {
            return Vec::new();
        }
        let said = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible \
                    logging of tokens in volume attributes";
        vec![said.to_owned()]
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let spec = Cursor::field(object, "spec");
        let truth = |name: &str| Cell::from(spec.get(name).truth());
        let (tokens, modes) = (spec.get("tokenRequests"), spec.get("volumeLifecycleModes"));
        let audiences = match tokens.is_absent() {
            true => "<unset>".to_owned(),
            false => tokens.items_by("audience").map(|(audience, _)| audience).collect::<Vec<_>>().join(","),
        };
        let modes = modes.texts().collect::<Vec<_>>().join(",");
        vec![
            object.name().into(),
            truth("attachRequired"),
            truth("podInfoOnMount"),
            truth("storageCapacity"),
            audiences.into(),
            truth("requiresRepublish"),
            if modes.is_empty() { "<none>".into() } else { modes.into() },
            Cell::Age(object.creation_timestamp()),
        ]
    }
}

fn token_requests(tokens: &Cursor<'_>, errors: &mut Errors) {
    let mut known = HashSet::new();
    for token in tokens.items() {
        let (audience, seconds) = (token.get("audience"), token.get("expirationSeconds"));
        if !known.insert(audience.text().to_owned()) {
            audience.duplicate(errors);
            continue;
        }
        match seconds.int() {
            _ if seconds.is_absent() => {}
            ..SECONDS_MIN => seconds.invalid(errors, "may not specify a duration less than 10 minutes"),
            SECONDS_MIN..=SECONDS_MAX => {}
            _ => seconds.invalid(errors, "may not specify a duration larger than 2^32 seconds"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_created_as, each_is_defaulted, each_is_refused, each_is_updated_to,
        each_is_warned_of, each_prints,
    };
    use crate::strategy::Part;

    const GROUP: &str = "storage.k8s.io";
    const GOOD: &str = "
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: a.b, generation: 3, creationTimestamp: 2023-11-14T22:00:00Z}
";

    #[test]
    fn drivers_attach_and_want_little_else_by_default() {
        let all = "{attachRequired: true, podInfoOnMount: false, storageCapacity: false, fsGroupPolicy: ReadWriteOnceWithFSType, \
                   volumeLifecycleModes: [Persistent], requiresRepublish: false, seLinuxMount: false}";
        each_is_defaulted(GROUP, "csidrivers", GOOD, &[("", &format!("spec = {all}"))]);
        let off = "spec.preventPodSchedulingIfMissing = true";
        each_is_created_as(GROUP, "csidrivers", GOOD, &[(off, "spec.preventPodSchedulingIfMissing -")]);
    }

    #[test]
    fn the_generation_rises_with_the_spec() {
        each_is_updated_to(
            GROUP,
            "csidrivers",
            Part::Main,
            GOOD,
            &[
                ("metadata.generation = 7", "metadata.generation = 3"),
                ("spec.podInfoOnMount = true", "metadata.generation = 4"),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            GROUP,
            "csidrivers",
            GOOD,
            &[
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("metadata.namespace = b", "metadata.namespace: Forbidden: not allowed on this type"),
                (
                    "spec.fsGroupPolicy = none",
                    "spec.fsGroupPolicy: Unsupported value: \"none\": supported values: \"File\", \"None\", \
                     \"ReadWriteOnceWithFSType\"",
                ),
                ("spec.volumeLifecycleModes = [Persistent, Ephemeral]", ""),
                (
                    "spec.volumeLifecycleModes = [persistent, Ephemeral, '']",
                    "spec.volumeLifecycleModes: Unsupported value: \"persistent\": supported values: \
                     \"Persistent\", \"Ephemeral\"
                     spec.volumeLifecycleModes: Unsupported value: \"\": supported values: \"Persistent\", \
                     \"Ephemeral\"",
                ),
                (
                    "spec.nodeAllocatableUpdatePeriodSeconds = 0",
                    "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 0: must be greater than or equal to 10 \
                     seconds",
                ),
                ("spec.nodeAllocatableUpdatePeriodSeconds = 10", ""),
                (
                    "spec.tokenRequests = [{audience: ''}, {audience: ''}]",
                    "spec.tokenRequests[1].audience: Duplicate value: \"\"",
                ),
                (
                    "spec.tokenRequests = [{audience: a, expirationSeconds: 600}, {audience: b, expirationSeconds: \
                     4294967296}]",
                    "",
                ),
                (
                    "spec.tokenRequests = [{audience: a, expirationSeconds: -1}]",
                    "spec.tokenRequests[0].expirationSeconds: Invalid value: -1: may not specify a duration less \
                     than 10 minutes",
                ),
                ("spec.tokenRequests = [{audience: a}]\nspec.serviceAccountTokenInSecrets = true", ""),
                (
                    "spec = {fsGroupPolicy: All, volumeLifecycleModes: [Once], nodeAllocatableUpdatePeriodSeconds: 9}",
                    "spec.fsGroupPolicy: Unsupported value: \"All\": supported values: \"File\", \"None\", \"ReadWriteOnceWithFSType\"
                     spec.volumeLifecycleModes: Unsupported value: \"Once\": supported values: \"Persistent\", \"Ephemeral\"
                     spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 9: must be greater than or equal to 10 seconds",
                ),
                (
                    "spec.serviceAccountTokenInSecrets = false",
                    "spec.serviceAccountTokenInSecrets: Invalid value: false: serviceAccountTokenInSecrets is set but no tokenRequests \
                     are specified",
                ),
                (
                    "spec.tokenRequests = [{audience: a, expirationSeconds: 599}, {audience: a}, {audience: b, expirationSeconds: 4294967297}]",
                    "spec.tokenRequests[0].expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes
                     spec.tokenRequests[1].audience: Duplicate value: \"a\"
                     spec.tokenRequests[2].expirationSeconds: Invalid value: 4294967297: may not specify a duration larger than 2^32 \
                     seconds",
                ),
                ("metadata.name = a..b", "metadata.name: Invalid value: \"a..b\": <subdomain>"),
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                (
                    "spec.fsGroupPolicy = ''",
                    "spec.fsGroupPolicy: Unsupported value: \"\": supported values: \"File\", \"None\", \
                     \"ReadWriteOnceWithFSType\"",
                ),
                (
                    "spec.volumeLifecycleModes = [Persistent, Inline, Inline]",
                    "spec.volumeLifecycleModes: Unsupported value: \"Inline\": supported values: \"Persistent\", \
                     \"Ephemeral\"
                     spec.volumeLifecycleModes: Unsupported value: \"Inline\": supported values: \"Persistent\", \
                     \"Ephemeral\"",
                ),
                (
                    "spec.tokenRequests = [{audience: a, expirationSeconds: 0}]",
                    "spec.tokenRequests[0].expirationSeconds: Invalid value: 0: may not specify a duration less \
                     than 10 minutes",
                ),
                (
                    "spec.tokenRequests = [{audience: a}, {audience: a, expirationSeconds: 1}, {audience: a}]",
                    "spec.tokenRequests[1].audience: Duplicate value: \"a\"
                     spec.tokenRequests[2].audience: Duplicate value: \"a\"",
                ),
                (
                    "spec.tokenRequests = [{audience: a, expirationSeconds: 599}, {audience: b, expirationSeconds: \
                     1}]",
                    "spec.tokenRequests[0].expirationSeconds: Invalid value: 599: may not specify a duration less \
                     than 10 minutes
                     spec.tokenRequests[1].expirationSeconds: Invalid value: 1: may not specify a duration less \
                     than 10 minutes",
                ),
                (
                    "metadata.name = A
                     spec = {fsGroupPolicy: X, tokenRequests: [{expirationSeconds: 1}], volumeLifecycleModes: [X], \
                     nodeAllocatableUpdatePeriodSeconds: 1}",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     spec.fsGroupPolicy: Unsupported value: \"X\": supported values: \"File\", \"None\", \
                     \"ReadWriteOnceWithFSType\"
                     spec.tokenRequests[0].expirationSeconds: Invalid value: 1: may not specify a duration less \
                     than 10 minutes
                     spec.volumeLifecycleModes: Unsupported value: \"X\": supported values: \"Persistent\", \
                     \"Ephemeral\"
                     spec.nodeAllocatableUpdatePeriodSeconds: Invalid value: 1: must be greater than or equal to 10 \
                     seconds",
                ),
                (
                    "metadata.labels = {a: b c}\nspec.fsGroupPolicy = file",
                    "metadata.labels: Invalid value: \"b c\": <label value>
                     spec.fsGroupPolicy: Unsupported value: \"file\": supported values: \"File\", \"None\", \
                     \"ReadWriteOnceWithFSType\"",
                ),
                ("metadata.generateName = -a", "metadata.generateName: Invalid value: \"-a\": <subdomain>"),
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Pod}]\nspec.fsGroupPolicy = X",
                    "metadata.ownerReferences.name: Invalid value: \"\": must not be empty
                     metadata.ownerReferences.uid: Invalid value: \"\": must not be empty
                     spec.fsGroupPolicy: Unsupported value: \"X\": supported values: \"File\", \"None\", \
                     \"ReadWriteOnceWithFSType\"",
                ),
            ],
        );
        each_change_is_refused(
            GROUP,
            "csidrivers",
            Part::Main,
            GOOD,
            &[
                ("spec.attachRequired = false", "spec.attachedRequired: Invalid value: false: field is immutable"),
                (
                    "spec.volumeLifecycleModes = [Ephemeral]",
                    "spec.volumeLifecycleModes: Invalid value: [\"Ephemeral\"]: field is immutable",
                ),
            ],
        );
    }

    #[test]
    fn rows_and_warnings_are_upstreams() {
        let said = "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible \
                    logging of tokens in volume attributes";
        let tokens = "spec.tokenRequests = [{audience: a}, {audience: b}]";
        each_is_warned_of(GROUP, "csidrivers", GOOD, &[("", ""), (tokens, said)]);
        each_prints(
            GROUP,
            "csidrivers",
            GOOD,
            &[
                ("", "a.b | true | false | false | <unset> | false | Persistent | 13m"),
                (tokens, "a.b | true | false | false | a,b | false | Persistent | 13m"),
            ],
        );
    }
}
