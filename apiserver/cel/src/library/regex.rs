//! Regular expressions, in Go's dialect. Those that stand in a program are read with it.
//!
//! Source: apiserver `pkg/cel/library/regex.go`, cel-go `common/types/string.go`.

use fairlead_kinds::check::pattern::Matcher;

use super::Native;
use super::special::Special;
use super::strings::{number, text};
use crate::value::{Error, Outcome, Value};

pub(super) const TABLE: &str = "
    find find string.(string) -> string
    find findAll string.(string) -> list(string)
    find findAll string.(string, int) -> list(string)
";

pub(super) fn native(name: &str) -> Option<Native> {
    Some(match name {
        "find" => |args| call("find", &compiled(&args[1])?, args),
        "findAll" => |args| call("findAll", &compiled(&args[1])?, args),
        _ => return None,
    })
}

pub(super) fn matches<'a>(args: &[Value<'a>]) -> Outcome<'a> {
    call("matches", &compiled(&args[1])?, args)
}

/// Evaluates `matches`, `find` or `findAll`; `matcher` is the second argument, compiled.
pub(crate) fn call<'a>(function: &str, matcher: &Matcher, args: &[Value<'a>]) -> Outcome<'a> {
    let text = text(args, 0)?;
    Ok(match function {
        "matches" => Value::Bool(matcher.is_match(text)),
        "find" => Value::text(matcher.find_all(text, 1).pop().unwrap_or_default()),
        _ => {
            let most = number(args, 2)?.map_or(usize::MAX, |most| usize::try_from(most).unwrap_or(usize::MAX));
            Value::list(matcher.find_all(text, most).into_iter().map(Value::text).collect())
        }
    })
}

fn compiled(value: &Value<'_>) -> Result<Matcher, Error> {
    match value {
        Value::Special(Special::Pattern(pattern, _)) => Ok(::regex::Regex::clone(pattern).into()),
        Value::String(text) => Matcher::computed(text).map_err(Error::new),
        _ => Err(Error::overload()),
    }
}

/// Which argument of a function is a regular expression.
pub(crate) fn argument(function: &str, has_target: bool) -> Option<usize> {
    matches!(function, "matches" | "find" | "findAll").then_some(if has_target { 0 } else { 1 })
}
