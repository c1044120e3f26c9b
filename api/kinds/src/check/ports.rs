//! Ports by number and name, and their protocols.
//!
//! Source: apimachinery `pkg/util/validation/validation.go`, k8s.io/kubernetes `pkg/apis/core/validation`
//! (`ValidatePortNumOrName`).

use fairlead_api::object::Value;

use super::Cursor;
use crate::strategy::Errors;

/// What a port speaks, in the order in which complaints list them.
pub const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];

const NAME_BYTES_MAX: usize = 15;

/// Complains unless it is a port's number.
pub fn number(port: &Cursor<'_>, errors: &mut Errors) {
    if !(1..=65_535).contains(&port.int()) {
        let shown = Value::Int(port.int());
        errors.push(fairlead_api::field::Error::invalid(port.path(), shown, "must be between 1 and 65535, inclusive"));
    }
}

/// What is wrong with a port's name, as IANA registers them.
pub fn name_problems(name: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if name.len() > NAME_BYTES_MAX {
        problems.push(format!("must be no more than {NAME_BYTES_MAX} characters"));
    }
    let is_letter = |byte: u8| byte.is_ascii_lowercase();
    let is_plain = |byte: u8| is_letter(byte) || byte.is_ascii_digit() || byte == b'-';
    for (is_wrong, said) in [
        (
            name.is_empty() || !name.bytes().all(is_plain),
            "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)",
        ),
        (!name.bytes().any(is_letter), "must contain at least one letter (a-z)"),
        (name.contains("--"), "must not contain consecutive hyphens"),
        (name.starts_with('-') || name.ends_with('-'), "must not begin or end with a hyphen"),
    ] {
        if is_wrong {
            problems.push(said.to_owned());
        }
    }
    problems
}

/// Complains unless it is a port's number or name, as in `targetPort`.
pub fn number_or_name(port: &Cursor<'_>, errors: &mut Errors) {
    match port.value() {
        Value::String(name) => port.invalid_each(errors, name_problems(name)),
        _ => number(port, errors),
    }
}

/// Complains unless it is there and one of [`PROTOCOLS`].
pub fn protocol(protocol: &Cursor<'_>, errors: &mut Errors) {
    protocol.required_one_of(errors, &PROTOCOLS);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_numbers_or_names_with_a_letter() {
        let name = "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)";
        for (port, said) in [
            (Value::from("http"), vec![]),
            (Value::Int(80), vec![]),
            (Value::Int(0), vec!["must be between 1 and 65535, inclusive"]),
            (Value::Int(65_536), vec!["must be between 1 and 65535, inclusive"]),
            (Value::from("80"), vec!["must contain at least one letter (a-z)"]),
            (Value::from("a--b"), vec!["must not contain consecutive hyphens"]),
            (Value::from("-a"), vec!["must not begin or end with a hyphen"]),
            (Value::from("A"), vec![name, "must contain at least one letter (a-z)"]),
            (Value::from("a234567890123456"), vec!["must be no more than 15 characters"]),
        ] {
            let mut errors = Errors::new();
            number_or_name(&Cursor::new("port", port.clone()), &mut errors);
            assert_eq!(errors.iter().map(|error| &error.detail).collect::<Vec<_>>(), said, "{port:?}");
        }
    }
}
