//! What a call costs at most, and how large its result is, by the sizes of its arguments.

use super::actual::selector;
use super::range::Range;
use super::{CHECK_COST, LETTER, LIST_COST, PATTERN_LETTER, times};
use crate::types::Type;

/// The longest of the expressions behind named formats.
const FORMAT_LETTERS: f64 = 128.0;

/// The longest name of a format.
const FORMAT_NAME_LETTERS: u64 = 64;

/// What is known of an argument.
#[derive(Clone, Debug)]
pub(super) struct Arg<'t> {
    pub(super) ty: &'t Type,
    pub(super) size: Option<Range>,
    /// The size of its elements, if it is a list.
    pub(super) element: Range,
    /// The number that it is, if it stands in the program.
    pub(super) number: Option<i64>,
}

impl Arg<'_> {
    fn size(&self) -> Range {
        self.size.unwrap_or(Range::UNKNOWN)
    }

    fn element_type(&self) -> Option<&Type> {
        match self.ty {
            Type::List(element) => Some(element),
            _ => None,
        }
    }

    /// The literal as a count: a negative one is zero.
    fn count(&self) -> Option<u64> {
        self.number.map(|number| u64::try_from(number).unwrap_or_default())
    }
}

/// The cost and the size of the result, if that is known.
pub(super) fn call(function: &str, id: &str, is_method: bool, args: &[Arg<'_>]) -> (u64, Option<Range>) {
    let size = |at: usize| args.get(at).map_or(Range::of(1), Arg::size);
    let cost = |range: Range| (range.max, None);
    let allocated = |factor: f64, size: Range| (times(size.max, factor).saturating_add(1 + LIST_COST), Some(size));
    match id {
        "equals" if let Some(cost) = library_equality(&args[0], &args[1]) => (cost, None),
        // Only the method is charged by size.
        "matches" if !is_method => (1, None),
        "equals" | "not_equals" | "order_text" => (times(size(0).max.min(size(1).max), LETTER), None),
        "add_text" => {
            let sum = size(0).plus(size(1));
            (times(sum.max, LETTER), Some(sum))
        }
        "add_list" => (1, Some(size(0).plus(size(1)))),
        "in_list" => cost(size(1)),
        "affix" => cost(size(1).times(LETTER)),
        "string_to_bytes" => {
            (times(size(0).max, LETTER), Some(Range { max: size(0).max.saturating_mul(4), ..size(0) }))
        }
        "bytes_to_string" => (times(size(0).max, LETTER), Some(Range { min: size(0).min / 4, ..size(0) })),
        "quote" => {
            let result =
                Range { min: size(0).min.saturating_add(2), max: size(0).max.saturating_mul(2).saturating_add(2) };
            (times(size(0).max, LETTER), Some(result))
        }
        "format" | "parse" => cost(size(0).times(LETTER)),
        "parse_twice" => cost(size(0).times(2.0 * LETTER)),
        "traverse" => (times(size(0).max, LETTER), Some(size(0))),
        "matches" | "find" => {
            let cost = size(0).plus(Range::of(1)).times(LETTER).by(size(1).times(PATTERN_LETTER));
            (cost.max, (id == "find").then_some(Range { min: 0, max: size(0).max }))
        }
        "contains" => cost(size(0).times(LETTER).by(size(1).times(LETTER))),
        "scan" => (scan(&args[0]), None),
        "rebuild" => (times(size(0).max, 2.0 * LETTER), Some(rebuilt(function, args))),
        "join" => {
            let result = joined(args);
            (times(result.max, LETTER), Some(result))
        }
        // Addresses have 4 bytes or 16.
        "contains_ip" => (times(32, LETTER), None),
        "contains_ip_text" => (times(32, LETTER).saturating_add(times(size(1).max, LETTER)), None),
        "contains_cidr" => (times(32, LETTER) + times(16, LETTER) + 1, None),
        "contains_cidr_text" => {
            let fixed = times(32, LETTER) + times(16, LETTER) + 1;
            (fixed.saturating_add(times(size(1).max, LETTER)), None)
        }
        "check" => (CHECK_COST, None),
        "selector" => (selector(size(1).max), None),
        "validate" => cost(size(1).times(LETTER).times(FORMAT_LETTERS * PATTERN_LETTER)),
        "list_made" => allocated(1.0, made(function, args)),
        "list_flat" => {
            let depth = args.get(1).map_or(1, |depth| depth.count().unwrap_or(u64::MAX));
            (size(0).max.saturating_mul(depth).saturating_add(1 + LIST_COST), Some(size(0)))
        }
        "list_sorted" | "list_distinct" => compared(&args[0], id == "list_sorted"),
        "list_sorted_by" => compared(&args[1], true),
        "sets" => (size(0).by(size(1)).max.saturating_add(1), None),
        "sets_twice" => (size(0).by(size(1)).max.saturating_mul(2).saturating_add(1), None),
        _ => (1, None),
    }
}

/// The cost of `==` for two values of one library type. `!=` has no such rule.
fn library_equality(a: &Arg<'_>, b: &Arg<'_>) -> Option<u64> {
    let (Type::Special(name, None), true) = (a.ty, a.ty == b.ty) else { return None };
    Some(match *name {
        "kubernetes.URL" => b.size.map_or(1, |size| times(size.max, LETTER)),
        "kubernetes.NamedFormat" => times(FORMAT_NAME_LETTERS, LETTER),
        _ => 1,
    })
}

fn is_text(ty: &Type) -> bool {
    matches!(ty, Type::String | Type::Bytes)
}

/// One look at each element, with all its letters.
fn scan(arg: &Arg<'_>) -> u64 {
    match arg.element_type() {
        None => times(arg.size().max, LETTER),
        Some(ty) if is_text(ty) => arg.size().max.saturating_mul(times(arg.element.max, LETTER).saturating_add(1)),
        Some(_) => arg.size().max,
    }
}

fn compared(arg: &Arg<'_>, sorts: bool) -> (u64, Option<Range>) {
    let is_text = sorts && arg.element_type().is_none_or(|ty| is_text(ty) || ty.is_open());
    let squared = arg.size().by(arg.size());
    let factor = if is_text { 2.0 + LETTER } else { 2.0 };
    (times(squared.max, factor).saturating_add(1 + LIST_COST), Some(squared))
}

fn made(function: &str, args: &[Arg<'_>]) -> Range {
    let number = |at: usize| args.get(at).and_then(Arg::count);
    match function {
        "lists.range" => Range::of(number(0).unwrap_or(u64::MAX)),
        "slice" => {
            let end = number(2).unwrap_or(args[0].size().max);
            Range::of(end.wrapping_sub(number(1).unwrap_or_default()))
        }
        _ => args[0].size(),
    }
}

fn joined(args: &[Arg<'_>]) -> Range {
    let of = args[0].size();
    let letters = args[0].element_type().map_or(Range::of(0), |_| of.by(args[0].element));
    let between = Range { min: of.min.saturating_sub(1), max: of.max.saturating_sub(1) };
    args.get(1).map_or(letters, |separator| letters.plus(separator.size().by(between)))
}

/// How long a text becomes whose parts are replaced; how many parts it is split into.
fn rebuilt(function: &str, args: &[Arg<'_>]) -> Range {
    let text = args[0].size();
    if function == "split" {
        return Range { min: 0, max: args.get(2).and_then(|most| most.number).map_or(text.max, i64::cast_unsigned) };
    }
    let (old, new) = (args[1].size(), args[2].size());
    // How often the new comes in, and how much of the old text stays.
    let (most, kept_most) = match old.min {
        0 => (text.max.saturating_add(1), text.max),
        _ if new.max <= old.min => (0, text.max),
        shortest => (text.max.div_ceil(shortest), 0),
    };
    let (fewest, kept_least) = match old.max {
        0 => (text.min.saturating_add(1), text.min),
        _ if old.max <= new.min => (0, text.min),
        longest => (text.min.div_ceil(longest), 0),
    };
    Range { min: fewest, max: most }.by(new).plus(Range { min: kept_least, max: kept_most })
}
