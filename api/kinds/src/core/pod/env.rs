//! A container's environment: variables and where their values come from.
//!
//! Source: k8s.io/kubernetes `pkg/apis/core/validation/validation.go` (`ValidateEnv`, `ValidateEnvFrom`), apimachinery
//! `pkg/util/validation/validation.go` (`IsRelaxedEnvVarName`).

use fairlead_api::field::Error;

use super::references;
use crate::check::{Cursor, names};
use crate::core::volume_source::no_backsteps;
use crate::strategy::Errors;

fn name_problems(name: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if name.is_empty() {
        problems.push("environment variable name must be non-empty".to_owned());
    }
    if !name.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=') {
        let said = "a valid environment variable name must consist only of printable ASCII characters other than '='";
        problems.push(said.to_owned());
    }
    problems
}

/// Complains about a container's variables.
pub(super) fn variables(variables: &Cursor<'_>, errors: &mut Errors) {
    for (name, variable) in variables.items_by("name") {
        match name {
            "" => variable.get("name").required(errors, ""),
            _ => variable.get("name").invalid_each(errors, name_problems(name)),
        }
        if variable.has("valueFrom") {
            value_from(&variable.get("valueFrom"), variable.has("value"), errors);
        }
    }
}

fn say(place: &Cursor<'_>, said: &str, errors: &mut Errors) {
    errors.push(Error::invalid(place.path(), "", said));
}

const SEVERAL: &str = "may not have more than one field specified at a time";

fn value_from(origin: &Cursor<'_>, has_value: bool, errors: &mut Errors) {
    type Rule = fn(&Cursor<'_>, &mut Errors);
    const RULES: [(&str, Rule); 5] = [
        ("fieldRef", |at, errors| references::field(at, &references::IN_VARIABLES, errors)),
        ("resourceFieldRef", |at, errors| references::resource(at, false, errors)),
        ("configMapKeyRef", key_of),
        ("secretKeyRef", key_of),
        ("fileKeyRef", file_key),
    ];
    let mut count = 0;
    for (name, rule) in RULES.iter().filter(|(name, _)| origin.has(name)) {
        count += 1;
        rule(&origin.get(name), errors);
    }
    match count {
        0 => {
            let all = "`fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`";
            say(origin, &format!("must specify one of: {all}"), errors);
        }
        _ if has_value => say(origin, "may not be specified when `value` is not empty", errors),
        1 => {}
        _ => say(origin, SEVERAL, errors),
    }
}

fn key_of(reference: &Cursor<'_>, errors: &mut Errors) {
    let (name, key) = (reference.get("name"), reference.get("key"));
    name.invalid_each(errors, names::dns_subdomain(name.text(), false));
    match key.text() {
        "" => key.required(errors, ""),
        text => key.invalid_each(errors, names::config_key(text)),
    }
}

fn file_key(reference: &Cursor<'_>, errors: &mut Errors) {
    let (key, volume, path) = (reference.get("key"), reference.get("volumeName"), reference.get("path"));
    match key.text() {
        "" => key.required(errors, ""),
        text => key.invalid_each(errors, name_problems(text)),
    }
    match volume.text() {
        "" => volume.required(errors, ""),
        text => volume.invalid_each(errors, names::dns_label(text, false)),
    }
    match path.text() {
        "" => path.required(errors, ""),
        _ => no_backsteps(&path, errors),
    }
}

/// Complains about whole config maps and secrets that become variables.
pub(super) fn sources(sources: &Cursor<'_>, errors: &mut Errors) {
    for source in sources.items() {
        let prefix = source.get("prefix");
        if !prefix.text().is_empty() {
            prefix.invalid_each(errors, name_problems(prefix.text()));
        }
        let mut count = 0;
        for reference in
            ["configMapRef", "secretRef"].map(|name| source.get(name)).iter().filter(|each| each.is_present())
        {
            count += 1;
            let name = reference.get("name");
            match name.text() {
                "" => name.required(errors, ""),
                text => name.invalid_each(errors, names::dns_subdomain(text, true)),
            }
        }
        // Upstream names the list and not the element.
        match count {
            0 => say(sources, "must specify one of: `configMapRef` or `secretRef`", errors),
            1 => {}
            _ => say(sources, SEVERAL, errors),
        }
    }
}
