//! How much of a device's capacity one claim may take, for devices that several claims share.
//!
//! Source: k8s.io/kubernetes `pkg/apis/resource/validation/validation.go` (`validateRequestPolicy`).

use std::cmp::Ordering;

use fairlead_api::field::{Error, Path};
use fairlead_api::quantity::{Format, Quantity};

use crate::check::{Cursor, resources};
use crate::strategy::Errors;

const OPTIONS_MAX: usize = 10;

fn amount(of: &Cursor<'_>) -> Option<Quantity> {
    resources::quantity(of.value()).filter(|_| of.is_present())
}

fn invalid(path: &Path, shown: &Quantity, said: impl Into<String>) -> Error {
    Error::invalid(path, shown.to_string(), said)
}

/// Complains of a capacity whose policy does not fit it.
pub(super) fn judge(capacity: &Cursor<'_>, is_shared: bool, errors: &mut Errors) {
    let policy = capacity.get("requestPolicy");
    let [options, range, default] = ["validValues", "validRange", "default"].map(|name| policy.get(name));
    if policy.is_absent() {
        return;
    }
    if !is_shared {
        return policy.forbidden(errors, "allowMultipleAllocations must be true");
    }
    let whole = amount(&capacity.get("value")).unwrap_or_else(|| Quantity::from_i64(0, Format::DecimalSi));
    match (!options.is_empty(), range.is_present(), amount(&default)) {
        (true, true, _) => {
            let said = "exactly one policy can be specified, cannot specify \"validValues\" and \"validRange\" at the same time";
            policy.forbidden(errors, said);
        }
        (false, false, _) => {}
        (true, _, None) => default.required(errors, "required when validValues is defined"),
        (_, true, None) => default.required(errors, "required when validRange is defined"),
        (true, _, Some(default)) => one_of(&options, &default, &whole, errors),
        (_, true, Some(default)) => between(&range, &default, &whole, errors),
    }
}

fn one_of(options: &Cursor<'_>, default: &Quantity, whole: &Quantity, errors: &mut Errors) {
    let amounts: Vec<Quantity> = options.items().filter_map(|option| amount(&option)).collect();
    for (at, pair) in amounts.windows(2).enumerate().filter(|(_, pair)| pair[0] > pair[1]) {
        errors.push(invalid(&options.path().index(at + 1), &pair[1], "values must be sorted in ascending order"));
    }
    if amounts.len() > OPTIONS_MAX {
        errors.push(Error::too_many(options.path(), amounts.len(), OPTIONS_MAX));
    } else {
        for (at, option) in amounts.iter().enumerate().filter(|(_, option)| *option > whole) {
            let said = format!("option is larger than capacity value: {whole}");
            errors.push(invalid(&options.path().index(at), option, said));
        }
        for (at, option) in amounts.iter().enumerate() {
            if amounts[..at].iter().any(|before| before.value() == option.value()) {
                errors.push(Error::duplicate(&options.path().index(at), option.value().to_string()));
            }
        }
    }
    if !amounts.contains(default) {
        errors.push(invalid(options.path(), default, "default value is not valid according to the requestPolicy"));
    }
}

fn between(range: &Cursor<'_>, default: &Quantity, whole: &Quantity, errors: &mut Errors) {
    let [least, most, step] = ["min", "max", "step"].map(|name| range.get(name));
    let Some(min) = amount(&least) else { return least.required(errors, "required when validRange is defined") };
    let at_default = range.path().child("default");
    let mut compare = |path: &Path, shown: &Quantity, one: &Quantity, is: Ordering, other: &Quantity, said: &str| {
        if one.cmp(other) == is {
            errors.push(invalid(path, shown, format!("{said}: {other}")));
        }
    };
    compare(least.path(), &min, &min, Ordering::Greater, whole, "min is larger than capacity value");
    compare(&at_default, default, default, Ordering::Less, &min, "default is less than min");
    let max = amount(&most);
    if let Some(max) = &max {
        compare(most.path(), &min, &min, Ordering::Greater, max, "min is larger than max");
        compare(most.path(), max, max, Ordering::Greater, whole, "max is larger than capacity value");
        compare(&at_default, default, default, Ordering::Greater, max, "default is more than max");
    }
    let Some(size) = amount(&step) else { return };
    if size.sign() <= 0 {
        return errors.push(invalid(step.path(), &size, "must be greater than zero"));
    }
    let first = min.plus(&size);
    if first > *whole {
        errors.push(invalid(step.path(), &size, format!("one step {first} is larger than capacity value: {whole}")));
    }
    for value in [Some(default), max.as_ref()].into_iter().flatten() {
        let distance = i128::from(value.value()) - i128::from(min.value());
        if distance % i128::from(size.value()) != 0 {
            let said = format!("value is not a multiple of a given step ({size}) from ({min})");
            errors.push(invalid(step.path(), value, said));
        }
    }
}
