//! Sizes, conversions and the first questions about texts.
//!
//! Source: cel-go `common/stdlib/standard.go`, `common/types`.

use fairlead_api::time::{Duration, Instant, Precision};

use super::{Native, regex};
use crate::formats;
use crate::types::Type;
use crate::value::{Error, Outcome, Value};

pub(super) const TABLE: &str = "
    size size (bytes) -> int
    size size bytes.() -> int
    size size (list(A)) -> int
    size size list(A).() -> int
    size size (map(A, B)) -> int
    size size map(A, B).() -> int
    size size (string) -> int
    size size string.() -> int
    type type (A) -> type(A)
    convert bool ($) -> bool : bool string
    convert bytes (bytes) -> bytes
    string_to_bytes bytes (string) -> bytes
    convert double ($) -> double : double int string uint
    convert duration ($) -> duration : duration string
    convert dyn (A) -> dyn
    convert int ($) -> int : int double duration string timestamp uint
    convert string ($) -> string : string bool double duration int timestamp uint IP CIDR
    bytes_to_string string (bytes) -> string
    convert timestamp ($) -> timestamp : timestamp int string
    convert uint ($) -> uint : uint double int string
    contains contains string.(string) -> bool
    affix endsWith string.(string) -> bool
    affix startsWith string.(string) -> bool
    matches matches (string, string) -> bool
    matches matches string.(string) -> bool
";

pub(super) fn native(name: &str) -> Option<Native> {
    Some(match name {
        "size" => |args| match &args[0] {
            Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => {
                i64::try_from(args[0].size()).map(Value::Int).map_err(|_| Error::new("integer overflow"))
            }
            _ => Err(Error::overload()),
        },
        "type" => |args| Ok(Value::Type(args[0].ty())),
        "bool" => |args| bool(&args[0]),
        "bytes" => |args| match &args[0] {
            Value::String(text) => Ok(Value::Bytes(text.as_bytes().into())),
            Value::Bytes(_) => Ok(std::mem::take(&mut args[0])),
            _ => Err(Error::overload()),
        },
        "double" => |args| double(&args[0]),
        "duration" => |args| duration(&args[0]),
        "dyn" => |args| Ok(std::mem::take(&mut args[0])),
        "int" => |args| int(&args[0]),
        "string" => |args| string(&args[0]),
        "timestamp" => |args| timestamp(&args[0]),
        "uint" => |args| uint(&args[0]),
        "contains" => |args| texts(args, |text, part| text.contains(part)),
        "endsWith" => |args| texts(args, |text, end| text.ends_with(end)),
        "startsWith" => |args| texts(args, |text, start| text.starts_with(start)),
        "matches" => |args| regex::matches(args),
        _ => return None,
    })
}

fn texts<'a>(args: &[Value<'a>], is: fn(&str, &str) -> bool) -> Outcome<'a> {
    match (args[0].as_str(), args[1].as_str()) {
        (Some(text), Some(other)) => Ok(Value::Bool(is(text, other))),
        _ => Err(Error::overload()),
    }
}

/// Go's complaint about a text that is no number.
fn syntax(function: &str, text: &str) -> Error {
    Error::new(format!("strconv.{function}: parsing {}: invalid syntax", fairlead_api::text::quote(text)))
}

fn bool<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Bool(truth) => Ok(Value::Bool(*truth)),
        Value::String(text) => match &**text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(Value::Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(Value::Bool(false)),
            text => Err(syntax("ParseBool", text)),
        },
        _ => Err(Error::overload()),
    }
}

#[expect(clippy::cast_precision_loss, reason = "that is what the conversion means")]
fn double<'a>(value: &Value<'a>) -> Outcome<'a> {
    Ok(Value::Double(match value {
        Value::Double(number) => *number,
        Value::Int(number) => *number as f64,
        Value::Uint(number) => *number as f64,
        Value::String(text) => text.parse().map_err(|_| syntax("ParseFloat", text))?,
        _ => return Err(Error::overload()),
    }))
}

#[expect(clippy::cast_possible_truncation, reason = "the bounds are checked")]
fn int<'a>(value: &Value<'a>) -> Outcome<'a> {
    let overflow = || Error::new("integer overflow");
    Ok(Value::Int(match value {
        Value::Int(number) | Value::Duration(number) => *number,
        Value::Uint(number) => i64::try_from(*number).map_err(|_| overflow())?,
        Value::Double(number) if number.abs() < 9_223_372_036_854_775_807.0 => *number as i64,
        Value::Double(_) => return Err(overflow()),
        Value::Timestamp(moment) => moment.seconds,
        Value::String(text) => text.parse().map_err(|_| syntax("ParseInt", text))?,
        _ => return Err(Error::overload()),
    }))
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the bounds are checked")]
fn uint<'a>(value: &Value<'a>) -> Outcome<'a> {
    let overflow = || Error::new("unsigned integer overflow");
    Ok(Value::Uint(match value {
        Value::Uint(number) => *number,
        Value::Int(number) => u64::try_from(*number).map_err(|_| overflow())?,
        Value::Double(number) if (0.0..18_446_744_073_709_551_615.0).contains(number) => *number as u64,
        Value::Double(_) => return Err(overflow()),
        Value::String(text) => text.parse().map_err(|_| syntax("ParseUint", text))?,
        _ => return Err(Error::overload()),
    }))
}

fn duration<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Duration(nanos) => Ok(Value::Duration(*nanos)),
        Value::String(text) => {
            let parsed = Duration::parse(text).map_err(|error| Error::new(error.to_string()))?;
            Ok(Value::Duration(parsed.0))
        }
        _ => Err(Error::overload()),
    }
}

fn timestamp<'a>(value: &Value<'a>) -> Outcome<'a> {
    match value {
        Value::Timestamp(moment) => Ok(Value::Timestamp(*moment)),
        Value::Int(seconds) => Ok(Value::Timestamp(Instant { seconds: *seconds, nanos: 0 })),
        Value::String(text) => {
            let parsed = formats::moment(text);
            parsed.map(Value::Timestamp).map_err(|error| Error::new(error.to_string()))
        }
        _ => Err(Error::overload()),
    }
}

fn string<'a>(value: &Value<'a>) -> Outcome<'a> {
    const NANOS: i64 = 1_000_000_000;
    Ok(Value::text(match value {
        Value::String(text) => return Ok(Value::String(text.clone())),
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(_) => return Err(Error::new("invalid UTF-8 in bytes, cannot convert to string")),
        },
        // In seconds, as protobuf has it.
        Value::Duration(nanos) => {
            let (whole, rest) = (nanos.abs() / NANOS, format!("{:09}", nanos.abs() % NANOS));
            let (sign, rest) = (if *nanos < 0 { "-" } else { "" }, rest.trim_end_matches('0'));
            if rest.is_empty() { format!("{sign}{whole}s") } else { format!("{sign}{whole}.{rest}s") }
        }
        Value::Timestamp(moment) => {
            let (text, rest) = (moment.format(Precision::Seconds), format!("{:09}", moment.nanos));
            match rest.trim_end_matches('0') {
                "" => text,
                rest => format!("{}.{rest}Z", text.trim_end_matches('Z')),
            }
        }
        Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Special(_) => value.shown(),
        _ => return Err(Error::overload()),
    }))
}

/// Names that stand for types.
pub(crate) fn type_named(name: &str) -> Option<Type> {
    Some(match name {
        "bool" => Type::Bool,
        "bytes" => Type::Bytes,
        "double" => Type::Double,
        "google.protobuf.Duration" | "duration" => Type::Duration,
        "google.protobuf.Timestamp" | "timestamp" => Type::Timestamp,
        "int" => Type::Int,
        "list" => Type::list(Type::Dyn),
        "map" => Type::map(Type::Dyn, Type::Dyn),
        "null_type" => Type::Null,
        "string" => Type::String,
        "type" => Type::Type(None),
        "uint" => Type::Uint,
        "optional_type" => Type::optional(Type::Dyn),
        name => Type::Special(super::special::TYPES.iter().find(|(_, each)| *each == name)?.1, None),
    })
}
