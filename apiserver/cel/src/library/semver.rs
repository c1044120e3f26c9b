//! Semantic versions; `add` and its like are quantities', but comparisons are shared with those.
//!
//! Source: apiserver `pkg/cel/library/semverlib.go`, semver.org 2.0.0.

use std::sync::Arc;

use fairlead_kinds::check::semver::Semver;

use super::Native;
use super::special::Special;
use super::strings::text;
use crate::value::{Error, Outcome, Value};

pub(super) const TABLE: &str = "
    parse semver (string) -> Semver
    parse semver (string, bool) -> Semver
    parse isSemver (string) -> bool
    parse isSemver (string, bool) -> bool
    accessor isGreaterThan Semver.(Semver) -> bool
    accessor isLessThan Semver.(Semver) -> bool
    accessor compareTo Semver.(Semver) -> int
    accessor major Semver.() -> int
    accessor minor Semver.() -> int
    accessor patch Semver.() -> int
";

pub(super) fn native(name: &str) -> Option<Native> {
    Some(match name {
        "semver" => |args| Ok(Value::Special(Special::Semver(Arc::new(parsed(args)?)))),
        "isSemver" => |args| Ok(Value::Bool(parsed(args).is_ok())),
        "major" => |args| part(args, 0),
        "minor" => |args| part(args, 1),
        "patch" => |args| part(args, 2),
        _ => return None,
    })
}

fn parsed(args: &[Value<'_>]) -> Result<Semver, Error> {
    let text = text(args, 0)?;
    let is_tolerant = match args.get(1) {
        None => false,
        Some(arg) => arg.as_bool().ok_or_else(Error::overload)?,
    };
    let completed = if is_tolerant { completed(text) } else { Ok(text.to_owned()) };
    completed.and_then(|text| Semver::parse(&text)).map_err(Error::new)
}

/// `v1.02` as `1.2.0`.
fn completed(text: &str) -> Result<String, String> {
    let mut parts: Vec<String> = text.strip_prefix('v').unwrap_or(text).splitn(3, '.').map(str::to_owned).collect();
    for part in parts.iter_mut().filter(|part| part.len() > 1) {
        let rest = part.trim_start_matches('0');
        *part =
            if rest.starts_with(|letter: char| letter.is_ascii_digit()) { rest.to_owned() } else { format!("0{rest}") };
    }
    if parts.len() < 3 && parts.last().is_some_and(|last| last.contains(['+', '-'])) {
        return Err("short version cannot contain PreRelease/Build meta data".to_owned());
    }
    parts.resize(3, "0".to_owned());
    Ok(parts.join("."))
}

fn part<'a>(args: &[Value<'a>], at: usize) -> Outcome<'a> {
    let Value::Special(Special::Semver(version)) = &args[0] else { return Err(Error::overload()) };
    i64::try_from(version.numbers[at]).map(Value::Int).map_err(|_| Error::new("integer overflow"))
}
