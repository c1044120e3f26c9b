//! ConfigMap: text and bytes under keys; once immutable, for ever.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/configmap/strategy.go`, `pkg/apis/core/validation/validation.go`
//! (`ValidateConfigMap`, `ValidateConfigMapUpdate`), `pkg/printers/internalversion/printers.go`.

use fairlead_api::field::{Error, Path};
use fairlead_api::object::Object;

use crate::check::{Cursor, names};
use crate::strategy::{Cell, Context, Errors, Strategy};

const BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct ConfigMap;

impl Strategy for ConfigMap {
    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (data, binary, mut errors) =
            (Cursor::field(object, "data"), Cursor::field(object, "binaryData"), Errors::new());
        let mut bytes = 0;
        for (key, value) in data.entries() {
            value_key(key, &value, &mut errors);
            if binary.key(key).is_present() {
                errors.push(Error::invalid(value.path(), key, "duplicate of key present in binaryData"));
            }
            bytes += value.text().len();
        }
        for (key, value) in binary.entries() {
            value_key(key, &value, &mut errors);
            bytes += decoded_len(value.text());
        }
        if bytes > BYTES_MAX {
            // Upstream names a field without a name.
            errors.push(Error::too_long(&Path::new("[]"), BYTES_MAX));
        }
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        immutable_data(object, old, &["data", "binaryData"], &mut errors);
        errors.extend(self.validate(context, object));
        errors
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let count = Cursor::field(object, "data").len() + Cursor::field(object, "binaryData").len();
        vec![object.name().into(), Cell::from(count as i64), Cell::Age(object.creation_timestamp())]
    }
}

fn value_key(key: &str, value: &Cursor<'_>, errors: &mut Errors) {
    errors.extend(names::config_key(key).into_iter().map(|said| Error::invalid(value.path(), key, said)));
}

/// Bytes behind padded base64.
pub(crate) fn decoded_len(base64: &str) -> usize {
    base64.len() / 4 * 3 - base64.bytes().rev().take_while(|byte| *byte == b'=').count()
}

/// Complains of changes to these fields, and to `immutable` itself, once that is set.
pub(super) fn immutable_data(object: &Object, old: &Object, fields: &[&str], errors: &mut Errors) {
    let is_set = Cursor::field(old, "immutable").truth();
    for name in
        ["immutable"].iter().chain(fields).filter(|name| is_set && object.fields.get(name) != old.fields.get(name))
    {
        Cursor::field(object, name).forbidden(errors, "field is immutable when `immutable` is set");
    }
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{EMPTY_FINALIZER, each_change_is_refused, each_is_refused};
    use crate::strategy::Part;

    const GOOD: &str =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: b}, data: {x: one}, immutable: true}";

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        each_is_refused(
            "",
            "configmaps",
            GOOD,
            &[
                ("metadata.name -", "metadata.name: Required value: name or generateName is required"),
                ("metadata.name = A", "metadata.name: Invalid value: \"A\": <subdomain>"),
                ("data[\"..\"] = a", "data[..]: Invalid value: \"..\": must not be '..'"),
                ("data[\"..a\"] = a", "data[..a]: Invalid value: \"..a\": must not start with '..'"),
                ("data[\"a/b\"] = a", "data[a/b]: Invalid value: \"a/b\": <config key>"),
                ("binaryData[\"a b\"] = YQ==", "binaryData[a b]: Invalid value: \"a b\": <config key>"),
                (
                    &format!("data.x = {}", "a".repeat((1 << 20) + 1)),
                    "[]: Too long: may not be more than 1048576 bytes",
                ),
                (
                    &format!("binaryData.z = {}", "AAAA".repeat(350_000)),
                    "[]: Too long: may not be more than 1048576 bytes",
                ),
                ("binaryData.x = YQ==", "data[x]: Invalid value: \"x\": duplicate of key present in binaryData"),
                ("data = {'': a}", "data[]: Invalid value: \"\": <config key>"),
                ("data[\".\"] = a", "data[.]: Invalid value: \".\": must not be '.'"),
                (
                    "data[\"a b\"] = c
                     binaryData[\"a b\"] = YQ==",
                    "data[a b]: Invalid value: \"a b\": <config key>
                     data[a b]: Invalid value: \"a b\": duplicate of key present in binaryData
                     binaryData[a b]: Invalid value: \"a b\": <config key>",
                ),
                ("binaryData[\"...\"] = YQ==", "binaryData[...]: Invalid value: \"...\": must not start with '..'"),
                (
                    "data = {u: a, v: b, w: c}
                     binaryData = {v: YQ==, w: YQ==}",
                    "data[v]: Invalid value: \"v\": duplicate of key present in binaryData
                     data[w]: Invalid value: \"w\": duplicate of key present in binaryData",
                ),
                (
                    "data[\"../x\"] = a",
                    "data[../x]: Invalid value: \"../x\": <config key>
                     data[../x]: Invalid value: \"../x\": must not start with '..'",
                ),
                ("metadata.labels = {A.b/c: d}", "metadata.labels: Invalid value: \"A.b/c\": prefix part <subdomain>"),
                EMPTY_FINALIZER,
                (
                    "metadata.ownerReferences = [{apiVersion: v1, kind: Pod, name: a, uid: \"\"}]",
                    "metadata.ownerReferences.uid: Invalid value: \"\": must not be empty",
                ),
                (
                    "metadata.labels = {a: -b, c: d.}
                     metadata.annotations = {\"\": a}",
                    "metadata.labels: Invalid value: \"-b\": <label value>
                     metadata.labels: Invalid value: \"d.\": <label value>
                     metadata.annotations: Invalid value: \"\": name part must be non-empty
                     metadata.annotations: Invalid value: \"\": <name part>",
                ),
                (
                    "metadata.name = A
                     metadata.labels = {\"-\": \"-\"}
                     metadata.annotations = {\"-\": a}
                     metadata.finalizers = [a/b/c]",
                    "metadata.name: Invalid value: \"A\": <subdomain>
                     metadata.labels: Invalid value: \"-\": <name part>
                     metadata.labels: Invalid value: \"-\": <label value>
                     metadata.annotations: Invalid value: \"-\": <name part>
                     metadata.finalizers: Invalid value: \"a/b/c\": <label key>",
                ),
            ],
        );
    }

    #[test]
    fn immutable_ones_stay_as_they_are() {
        let said = "field is immutable when `immutable` is set";
        each_change_is_refused(
            "",
            "configmaps",
            Part::Main,
            GOOD,
            &[
                ("immutable -", &format!("immutable: Forbidden: {said}")),
                ("data.x = other", &format!("data: Forbidden: {said}")),
                ("binaryData.z = YQ==", &format!("binaryData: Forbidden: {said}")),
            ],
        );
    }
}
