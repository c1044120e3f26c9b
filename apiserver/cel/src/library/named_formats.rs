//! Formats with names, as in `format.dns1123Label().validate(name)`.
//!
//! Source: apiserver `pkg/cel/library/format.go`.

use fairlead_api::selector::label_words;
use fairlead_kinds::check::names;

use super::Native;
use super::special::Special;
use super::strings::text;
use super::url::Url;
use crate::formats;
use crate::value::{Error, Outcome, Value};

pub(super) const TABLE: &str = "
    validate validate Format.(string) -> opt(list(string))
    accessor format.named (string) -> opt(Format)
    accessor format.dns1123Label () -> Format
    accessor format.dns1123Subdomain () -> Format
    accessor format.dns1035Label () -> Format
    accessor format.qualifiedName () -> Format
    accessor format.dns1123LabelPrefix () -> Format
    accessor format.dns1123SubdomainPrefix () -> Format
    accessor format.dns1035LabelPrefix () -> Format
    accessor format.labelValue () -> Format
    accessor format.uri () -> Format
    accessor format.uuid () -> Format
    accessor format.byte () -> Format
    accessor format.date () -> Format
    accessor format.datetime () -> Format
";

/// A format with a name.
#[derive(Debug)]
pub struct NamedFormat {
    pub(super) name: &'static str,
    /// How long an expression for it would be, for the cost.
    pub(crate) pattern_len: u64,
    problems: fn(&str) -> Vec<String>,
}

const fn format(name: &'static str, pattern_len: u64, problems: fn(&str) -> Vec<String>) -> NamedFormat {
    NamedFormat { name, pattern_len, problems }
}

static FORMATS: [NamedFormat; 13] = [
    format("dns1123Label", 30, |text| names::dns_label(text, false)),
    format("dns1123Subdomain", 60, |text| names::dns_subdomain(text, false)),
    format("dns1035Label", 30, |text| names::dns_1035_label(text, false)),
    format("qualifiedName", 60, label_words::key_problems),
    format("dns1123LabelPrefix", 30, |text| names::dns_label(text, true)),
    format("dns1123SubdomainPrefix", 60, |text| names::dns_subdomain(text, true)),
    format("dns1035LabelPrefix", 30, |text| names::dns_1035_label(text, true)),
    format("labelValue", 40, label_words::value_problems),
    format("uri", 1_103, |text| Url::request(text).err().into_iter().collect()),
    format("uuid", 77, |text| unless(formats::has("uuid", text), "does not match the UUID format")),
    format("byte", 84, |text| unless(formats::has("byte", text), "invalid base64")),
    format("date", 75, |text| unless(formats::has("date", text), "invalid date")),
    format("datetime", 75, |text| unless(formats::has("datetime", text), "invalid datetime")),
];

fn unless(is_good: bool, said: &str) -> Vec<String> {
    if is_good { Vec::new() } else { vec![said.to_owned()] }
}

fn constant<'a, const AT: usize>(_: &mut [Value<'a>]) -> Outcome<'a> {
    Ok(Value::Special(Special::Format(&FORMATS[AT])))
}

/// A function for each format.
const CONSTANTS: [Native; 13] = [
    constant::<0>,
    constant::<1>,
    constant::<2>,
    constant::<3>,
    constant::<4>,
    constant::<5>,
    constant::<6>,
    constant::<7>,
    constant::<8>,
    constant::<9>,
    constant::<10>,
    constant::<11>,
    constant::<12>,
];

fn find(name: &str) -> Option<usize> {
    FORMATS.iter().position(|format| format.name == name)
}

pub(super) fn native(name: &str) -> Option<Native> {
    match name {
        "validate" => Some(|args| validate(args)),
        "format.named" => Some(|args| {
            let found = find(text(args, 0)?).map(|at| Value::Special(Special::Format(&FORMATS[at])));
            Ok(found.map_or(Value::Optional(None), Value::some))
        }),
        name => name.strip_prefix("format.").and_then(find).map(|at| CONSTANTS[at]),
    }
}

fn validate<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    let Value::Special(Special::Format(format)) = &args[0] else { return Err(Error::overload()) };
    let problems = (format.problems)(text(args, 1)?);
    Ok(match problems.is_empty() {
        true => Value::Optional(None),
        false => Value::some(Value::list(problems.into_iter().map(Value::text).collect())),
    })
}
