//! Names, limited lists and small structs that the kinds of resource.k8s.io share.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go`, k8s.io/api `resource/v1`.

use fairlead_api::field::Error;
use fairlead_api::json;
use fairlead_api::object::Value;

use crate::check::{Cursor, domains, names, selector};
use crate::core::volume_source;
use crate::strategy::Errors;

const ID_BYTES_MAX: usize = 32;
const POOL_BYTES_MAX: usize = 253;
const PARAMETERS_BYTES_MAX: usize = 10 << 10;
pub(super) const EXPRESSION_BYTES_MAX: usize = 10 << 10;
pub(super) const SELECTORS_MAX: usize = 32;
const BINDING_CONDITIONS_MAX: usize = 4;

const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

/// A driver's name is a domain, as that of a driver of volumes.
pub(super) use volume_source::csi_driver as driver;

/// A rule about one element.
pub(super) type Rule<'r> = &'r mut dyn FnMut(&Cursor<'_>, &mut Errors);

/// Judges each element, unless there are too many. Gives whether it did.
pub(super) fn each(list: &Cursor<'_>, count_max: usize, rule: Rule<'_>, errors: &mut Errors) -> bool {
    if list.len() > count_max {
        errors.push(Error::too_many(list.path(), list.len(), count_max));
        return false;
    }
    list.items().for_each(|item| rule(&item, errors));
    true
}

/// The same of elements that are known by a field, or by themselves when that is empty, and may not come again.
pub(super) fn set(list: &Cursor<'_>, count_max: usize, key: &str, rule: Rule<'_>, errors: &mut Errors) {
    if !each(list, count_max, rule, errors) {
        return;
    }
    let mut seen = Vec::new();
    for item in list.items() {
        let name = if key.is_empty() { item.text().to_owned() } else { item.get(key).text().to_owned() };
        match seen.contains(&name) {
            true => errors.push(Error::duplicate(item.path(), name)),
            false => seen.push(name),
        }
    }
}

pub(super) fn label(name: &Cursor<'_>, errors: &mut Errors) {
    name.invalid_each(errors, names::dns_label(name.text(), false));
}

pub(super) fn required_label(name: &Cursor<'_>, errors: &mut Errors) {
    match name.text() {
        "" => name.required(errors, ""),
        _ => label(name, errors),
    }
}

/// A pool's name is made of domains between slashes.
pub(super) fn pool(name: &Cursor<'_>, errors: &mut Errors) {
    if name.text().is_empty() {
        return name.required(errors, "");
    }
    if name.text().len() > POOL_BYTES_MAX {
        errors.push(Error::too_long(name.path(), POOL_BYTES_MAX));
    }
    for part in name.text().split('/') {
        let problems = names::dns_subdomain(part, false);
        errors.extend(problems.into_iter().map(|said| Error::invalid(name.path(), part, said)));
    }
}

/// A name of an attribute or a capacity, which may stand behind a driver's; `at` is where complaints go. Upstream has no rule yet
/// for names with more slashes.
pub(super) fn qualified(name: &str, at: &Cursor<'_>, errors: &mut Errors) {
    let identifier = |text: &str, errors: &mut Errors| {
        if text.len() > ID_BYTES_MAX {
            errors.push(Error::too_long(at.path(), ID_BYTES_MAX));
        }
        errors.extend(domains::identifier_problems(text).into_iter().map(|said| Error::invalid(at.path(), text, said)));
    };
    match name.split_once('/') {
        None => identifier(name, errors),
        Some((_, rest)) if rest.contains('/') => {}
        Some((domain, id)) => {
            match domain {
                "" => errors.push(Error::invalid(at.path(), "", "the domain must not be empty")),
                _ => driver(&at.with(Some(&Value::from(domain))), errors),
            }
            match id {
                "" => errors.push(Error::invalid(at.path(), "", "the name must not be empty")),
                _ => identifier(id, errors),
            }
        }
    }
}

/// The same of a name that must say whose it is.
pub(super) fn fully_qualified(name: &Cursor<'_>, errors: &mut Errors) {
    qualified(name.text(), name, errors);
    if !name.text().contains('/') {
        name.invalid(errors, "a fully qualified name must be a domain and a name separated by a slash");
    }
}

/// An identifier as random ones are made.
pub(super) fn uuid(uid: &Cursor<'_>, errors: &mut Errors) {
    let text = uid.text();
    // Go also takes it in braces, as a URN, and without dashes, and then says that it is not normalized.
    let bare = text.strip_prefix("urn:uuid:").or_else(|| text.strip_prefix('{')?.strip_suffix('}')).unwrap_or(text);
    let digits = bare.replace('-', "");
    let is_one = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let has_dashes = bare.len() == 36 && [8, 13, 18, 23].iter().all(|at| bare.as_bytes()[*at] == b'-');
    if !is_one || !(has_dashes || bare.len() == 32 && bare == text) {
        let said = match bare.len() {
            36 => "invalid UUID format".to_owned(),
            _ => format!("invalid UUID length: {}", text.len()),
        };
        uid.invalid(errors, format!("error validating uid: {said}"));
    } else if !has_dashes || bare != text || text != text.to_lowercase() {
        let said = "uid must be in RFC 4122 normalized form, `xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx` with lowercase hexadecimal \
            characters";
        uid.invalid(errors, said);
    }
}

/// Expressions that choose devices. What they say is compiled elsewhere.
pub(super) fn selectors(selectors: &Cursor<'_>, errors: &mut Errors) {
    let mut rule = |selector: &Cursor<'_>, errors: &mut Errors| {
        let cel = selector.get("cel");
        let expression = cel.get("expression");
        if cel.is_absent() {
            cel.required(errors, "");
        } else if expression.text().len() > EXPRESSION_BYTES_MAX {
            errors.push(Error::too_long(expression.path(), EXPRESSION_BYTES_MAX));
        }
    };
    each(selectors, SELECTORS_MAX, &mut rule, errors);
}

/// What only a driver understands.
pub(super) fn configuration(config: &Cursor<'_>, errors: &mut Errors) {
    let opaque = config.get("opaque");
    if opaque.is_absent() {
        return opaque.required(errors, "");
    }
    driver(&opaque.get("driver"), errors);
    json_object(&opaque.get("parameters"), PARAMETERS_BYTES_MAX, errors);
}

/// An object that is kept as it came.
pub(super) fn json_object(raw: &Cursor<'_>, bytes_max: usize, errors: &mut Errors) {
    let encoded = match raw.value() {
        Value::Null => return raw.required(errors, ""),
        Value::Raw(text) => text.as_bytes().to_vec(),
        value => json::to_vec(value),
    };
    if encoded.len() > bytes_max {
        errors.push(Error::too_long(raw.path(), bytes_max));
    } else if !encoded.trim_ascii_start().starts_with(b"{") {
        errors.push(Error::invalid(raw.path(), "<value omitted>", "must be a valid JSON object"));
    }
}

/// What keeps devices from those who do not tolerate it.
pub(super) fn taint(taint: &Cursor<'_>, errors: &mut Errors) {
    let value = taint.get("value");
    selector::label_name(&taint.get("key"), errors);
    value.invalid_each(errors, names::label_value(value.text()));
    taint.get("effect").required_one_of(errors, &EFFECTS);
}

pub(super) fn toleration(toleration: &Cursor<'_>, errors: &mut Errors) {
    let [key, operator, value, effect] = ["key", "operator", "value", "effect"].map(|name| toleration.get(name));
    if !key.text().is_empty() {
        selector::label_name(&key, errors);
    }
    match operator.text() {
        "Exists" if !value.text().is_empty() => value.invalid(errors, "must be empty for operator `Exists`"),
        "Equal" => value.invalid_each(errors, names::label_value(value.text())),
        _ => operator.required_one_of(errors, &["Equal", "Exists"]),
    }
    if !effect.text().is_empty() {
        effect.one_of(errors, &EFFECTS);
    }
}

/// Conditions for which pods wait before they are bound, and those that end the wait.
pub(super) fn binding(of: &Cursor<'_>, errors: &mut Errors) {
    let (good, bad) = (of.get("bindingConditions"), of.get("bindingFailureConditions"));
    for conditions in [&good, &bad] {
        each(conditions, BINDING_CONDITIONS_MAX, &mut selector::label_name, errors);
    }
    for conditions in [&good, &bad] {
        let mut seen = Vec::new();
        for condition in conditions.items() {
            match seen.iter().any(|each| each == condition.text()) {
                true => condition.duplicate(errors),
                false => seen.push(condition.text().to_owned()),
            }
            if std::ptr::eq(conditions, &bad) && good.texts().any(|each| each == condition.text()) {
                condition.invalid(errors, "bindingFailureConditions must not overlap with bindingConditions");
            }
        }
    }
    if good.is_empty() && !bad.is_empty() {
        good.invalid_whole(errors, "bindingConditions are required to use bindingFailureConditions");
    }
    if bad.is_empty() && !good.is_empty() {
        bad.invalid_whole(errors, "bindingFailureConditions are required to use bindingConditions");
    }
}
