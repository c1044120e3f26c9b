//! Secret: bytes under keys that few should see; its type says which keys there must be.
//!
//! Source: k8s.io/kubernetes `pkg/registry/core/secret/strategy.go`, `pkg/apis/core/v1/{defaults,conversion}.go`,
//! `pkg/apis/core/validation/validation.go` (`ValidateSecret`, `ValidateSecretUpdate`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use fairlead_api::field::{Error, Path};
use fairlead_api::json;
use fairlead_api::object::{Object, Value};

use super::config_map::{decoded_len, immutable_data};
use super::key_pair;
use crate::check::{Cursor, names};
use crate::edit;
use crate::strategy::{Cell, Context, Errors, Strategy};

const BYTES_MAX: usize = 1 << 20;
const ACCOUNT: &str = "kubernetes.io/service-account.name";

#[derive(Debug)]
pub(crate) struct Secret;

impl Strategy for Secret {
    /// `stringData` is a way to write `data`, and never stored.
    fn default(&self, object: &mut Object) {
        edit::fill(&mut object.fields, "type", "Opaque");
        if let Some(Value::Map(texts)) = object.fields.remove("stringData")
            && !texts.is_empty()
        {
            let data = object.fields.map_entry("data");
            for (key, text) in texts {
                data.insert(key, STANDARD.encode(text.as_str().unwrap_or_default()));
            }
        }
    }

    fn validate(&self, _: &Context<'_>, object: &Object) -> Errors {
        let (data, mut errors, mut bytes) = (Cursor::field(object, "data"), Errors::new(), 0);
        for (key, value) in data.entries() {
            errors.extend(names::config_key(key).into_iter().map(|said| Error::invalid(value.path(), key, said)));
            bytes += decoded_len(value.text());
        }
        if bytes > BYTES_MAX {
            errors.push(Error::too_long(data.path(), BYTES_MAX));
        }
        by_type(object, &data, &mut errors);
        errors
    }

    fn validate_update(&self, context: &Context<'_>, object: &Object, old: &Object) -> Errors {
        let mut errors = Errors::new();
        Cursor::field(object, "type").immutable(&mut errors, &Cursor::field(old, "type"));
        immutable_data(object, old, &["data"], &mut errors);
        errors.extend(self.validate(context, object));
        errors
    }

    fn warnings(&self, object: &Object, _: Option<&Object>) -> Vec<String> {
        if Cursor::field(object, "type").text() != "kubernetes.io/tls" {
            return Vec::new();
        }
        let data = Cursor::field(object, "data");
        let part = |key| STANDARD.decode(data.get(key).text()).unwrap_or_default();
        key_pair::problem(&part("tls.crt"), &part("tls.key")).into_iter().collect()
    }

    fn cells(&self, object: &Object) -> Vec<Cell> {
        let (kind, data) = (Cursor::field(object, "type"), Cursor::field(object, "data"));
        let age = Cell::Age(object.creation_timestamp());
        vec![object.name().into(), kind.text().into(), Cell::from(data.len() as i64), age]
    }
}

/// What a secret of its type must hold.
fn by_type(object: &Object, data: &Cursor<'_>, errors: &mut Errors) {
    let needed: &[&str] = match Cursor::field(object, "type").text() {
        "kubernetes.io/service-account-token" => {
            if !object.annotations().any(|(name, value)| name == ACCOUNT && !value.is_empty()) {
                let path = Path::new("metadata").child("annotations").key(ACCOUNT);
                errors.push(Error::required(&path, ""));
            }
            return;
        }
        "kubernetes.io/dockercfg" => return holds_json(&data.key(".dockercfg"), errors),
        "kubernetes.io/dockerconfigjson" => return holds_json(&data.key(".dockerconfigjson"), errors),
        // One of them will do.
        "kubernetes.io/basic-auth" if data.has("username") || data.has("password") => return,
        "kubernetes.io/basic-auth" => &["username", "password"],
        "kubernetes.io/ssh-auth" if data.key("ssh-privatekey").text().is_empty() => {
            return data.key("ssh-privatekey").required(errors, "");
        }
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        _ => return,
    };
    for key in needed.iter().filter(|key| !data.has(key)) {
        data.key(key).required(errors, "");
    }
}

fn holds_json(value: &Cursor<'_>, errors: &mut Errors) {
    if value.is_absent() {
        return value.required(errors, "");
    }
    let text = STANDARD.decode(value.text()).unwrap_or_default();
    let problem = match json::validate(&text) {
        Err(error) => error.to_string(),
        Ok(()) => match text.trim_ascii_start().first() {
            // Go takes null for an empty map.
            Some(b'{' | b'n') => return,
            Some(first) => {
                let kind = match first {
                    b'[' => "array",
                    b'"' => "string",
                    b't' | b'f' => "bool",
                    _ => "number",
                };
                format!("json: cannot unmarshal {kind} into Go value of type map[string]interface {{}}")
            }
            None => return,
        },
    };
    errors.push(Error::invalid(value.path(), "<secret contents redacted>", problem));
}

#[cfg(test)]
mod tests {
    use crate::check::testing::{
        each_change_is_refused, each_is_defaulted, each_is_refused, each_is_warned_of, each_prints,
    };
    use crate::strategy::Part;

    const GOOD: &str = "
apiVersion: v1
kind: Secret
metadata: {name: a, namespace: b, creationTimestamp: 2023-11-14T22:00:00Z}
data: {x: YQ==}
";

    #[test]
    fn text_becomes_bytes_and_counts_more() {
        each_is_defaulted(
            "",
            "secrets",
            GOOD,
            &[
                ("", "type = Opaque"),
                ("stringData = {x: b, y: ''}", "type = Opaque\ndata = {x: Yg==, y: ''}\nstringData -"),
                ("type = mine\ndata -\nstringData = {}", "stringData -"),
            ],
        );
    }

    #[test]
    fn bad_ones_are_refused_with_upstreams_words() {
        let redacted = "Invalid value: \"<secret contents redacted>\":";
        each_is_refused(
            "",
            "secrets",
            GOOD,
            &[
                (
                    "data[\"a/b\"] = YQ==",
                    "data[a/b]: Invalid value: \"a/b\": a valid config key must consist of alphanumeric characters, '-', '_' or '.' \
                     (e.g. 'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')",
                ),
                (&format!("data.x = {}", "AAAA".repeat(350_000)), "data: Too long: may not be more than 1048576 bytes"),
                (
                    "type = kubernetes.io/service-account-token",
                    "metadata.annotations[kubernetes.io/service-account.name]: Required value",
                ),
                ("type = kubernetes.io/dockercfg", "data[.dockercfg]: Required value"),
                ("type = kubernetes.io/dockerconfigjson", "data[.dockerconfigjson]: Required value"),
                (
                    "type = kubernetes.io/dockerconfigjson\nstringData = {.dockerconfigjson: x}",
                    &format!(
                        "data[.dockerconfigjson]: {redacted} invalid character 'x' looking for beginning of value"
                    ),
                ),
                (
                    "type = kubernetes.io/dockerconfigjson\nstringData = {.dockerconfigjson: '[]'}",
                    &format!(
                        "data[.dockerconfigjson]: {redacted} json: cannot unmarshal array into Go value of type \
                         map[string]interface {{}}"
                    ),
                ),
                ("type = kubernetes.io/basic-auth", "data[username]: Required value\ndata[password]: Required value"),
                ("type = kubernetes.io/basic-auth\ndata.password = ''", ""),
                ("type = kubernetes.io/ssh-auth\ndata.ssh-privatekey = ''", "data[ssh-privatekey]: Required value"),
                ("type = kubernetes.io/tls\ndata[\"tls.crt\"] = ''", "data[tls.key]: Required value"),
                ("type = kubernetes.io/tls", "data[tls.crt]: Required value\ndata[tls.key]: Required value"),
                (
                    "data[\"..x/y\"] = YQ==",
                    "data[..x/y]: Invalid value: \"..x/y\": <config key>
                     data[..x/y]: Invalid value: \"..x/y\": must not start with '..'",
                ),
                (
                    "type = kubernetes.io/service-account-token
                     metadata.annotations = {kubernetes.io/service-account.name: ''}",
                    "metadata.annotations[kubernetes.io/service-account.name]: Required value",
                ),
                (
                    "type = kubernetes.io/dockercfg
                     stringData = {.dockercfg: ''}",
                    "data[.dockercfg]: Invalid value: \"<secret contents redacted>\": unexpected end of JSON input",
                ),
                (
                    "type = kubernetes.io/dockercfg
                     stringData = {.dockercfg: '\"a\"'}",
                    "data[.dockercfg]: Invalid value: \"<secret contents redacted>\": json: cannot unmarshal string \
                     into Go value of type map[string]interface {}",
                ),
                (
                    "type = kubernetes.io/dockerconfigjson
                     stringData = {.dockerconfigjson: '{} x'}",
                    "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": invalid character 'x' \
                     after top-level value",
                ),
                (
                    "type = kubernetes.io/dockerconfigjson
                     stringData = {.dockerconfigjson: \"{'a': 1}\"}",
                    "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": invalid character \
                     '\\'' looking for beginning of object key string",
                ),
                (
                    "type = kubernetes.io/dockerconfigjson
                     stringData = {.dockerconfigjson: '{\"a\": 1,}'}",
                    "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": invalid character '}' \
                     looking for beginning of object key string",
                ),
                ("type = kubernetes.io/ssh-auth", "data[ssh-privatekey]: Required value"),
                (
                    "type = kubernetes.io/tls
                     data[\"tls.key\"] = ''",
                    "data[tls.crt]: Required value",
                ),
                (
                    "type = kubernetes.io/tls
                     data[\"a/b\"] = ''",
                    "data[a/b]: Invalid value: \"a/b\": <config key>
                     data[tls.crt]: Required value
                     data[tls.key]: Required value",
                ),
            ],
        );
    }

    #[test]
    fn the_type_stays_and_so_do_immutable_ones() {
        let said = "field is immutable when `immutable` is set";
        each_change_is_refused(
            "",
            "secrets",
            Part::Main,
            &format!("{GOOD}immutable: true"),
            &[
                ("type = mine", "type: Invalid value: \"mine\": field is immutable"),
                ("immutable -", &format!("immutable: Forbidden: {said}")),
                ("stringData.x = b", &format!("data: Forbidden: {said}")),
                ("metadata.labels = {a: b}", ""),
            ],
        );
    }

    #[test]
    fn pairs_of_keys_that_do_not_fit_are_warned_of() {
        let said = "tls: failed to find any PEM data in certificate input";
        each_is_warned_of("", "secrets", GOOD, &[("", ""), ("type = kubernetes.io/tls", said)]);
    }

    #[test]
    fn rows_are_those_of_upstreams_printer() {
        each_prints("", "secrets", GOOD, &[("", "a | Opaque | 1 | 13m"), ("data -", "a | Opaque | 0 | 13m")]);
    }
}
