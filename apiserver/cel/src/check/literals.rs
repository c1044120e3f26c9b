//! What stands in a program is judged before it runs: moments, lengths of time, regular expressions, and that lists and maps
//! hold one type of thing.
//!
//! Source: cel-go `cel/validator.go`.

use fairlead_api::time::{Duration, Instant, Precision};
use fairlead_kinds::check::pattern::Matcher;

use crate::ast::{Expr, Literal, Node};
use crate::issue::Issues;
use crate::library::regex;
use crate::types::Type;

pub(super) fn judge(expr: &Expr, types: &[Type], issues: &mut Issues) {
    walk(expr, false, types, issues);
}

/// Within a call of `format`, lists and maps may mix types.
fn walk(expr: &Expr, mut may_mix: bool, types: &[Type], issues: &mut Issues) {
    match &expr.node {
        Node::Call { function, target, args } => {
            argument(function, target.is_some(), args, issues);
            may_mix |= function == "format";
            return target.as_deref().into_iter().chain(args).for_each(|each| walk(each, may_mix, types, issues));
        }
        Node::List(elements) if !may_mix => {
            same(elements.iter().map(|(each, is_optional)| (each, *is_optional)), types, issues);
        }
        Node::Map(entries) if !may_mix => {
            same(entries.iter().map(|(key, ..)| (key, false)), types, issues);
            same(entries.iter().map(|(_, value, is_optional)| (value, *is_optional)), types, issues);
        }
        _ => {}
    }
    expr.node.parts().into_iter().for_each(|each| walk(each, may_mix, types, issues));
}

fn argument(function: &str, has_target: bool, args: &[Expr], issues: &mut Issues) {
    let at = regex::argument(function, has_target).unwrap_or_default();
    let Some(Expr { at, node: Node::Literal(Literal::String(text)), .. }) = args.get(at) else { return };
    let is_good = match function {
        "matches" => Matcher::new(text).is_ok(),
        "duration" => Duration::parse(text).is_ok(),
        "timestamp" => Instant::parse(text, Precision::Seconds).is_ok(),
        _ => true,
    };
    if !is_good {
        issues.report(*at, format!("invalid {function} argument"));
    }
}

/// Complains of the first that is of another type than the one before it.
fn same<'e>(all: impl Iterator<Item = (&'e Expr, bool)>, types: &[Type], issues: &mut Issues) {
    let mut first: Option<&Type> = None;
    for (expr, is_optional) in all {
        let ty = &types[expr.id];
        let ty = ty.unwrapped().filter(|_| is_optional).unwrap_or(ty);
        match first {
            None => first = Some(ty),
            Some(first) if first != ty => {
                return issues.report(expr.at, format!("expected type '{first}' but found '{ty}'"));
            }
            Some(_) => {}
        }
    }
}
