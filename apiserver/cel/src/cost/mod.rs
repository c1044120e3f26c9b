//! What expressions cost: at most, before they run, and really.
//!
//! Sizes and factors are upstream's, and so is what each function costs: whether a definition is taken depends on them.
//! Source: cel-go `checker/cost.go`, `interpreter/runtimecost.go`, `common/cost.go`, apiserver `pkg/cel/library/cost.go`.

pub(crate) mod actual;
pub(crate) mod estimate;
mod functions;
mod path;
mod range;

pub(crate) const LIST_COST: u64 = 10;
pub(crate) const MAP_COST: u64 = 30;
pub(crate) const STRUCT_COST: u64 = 40;
/// For each letter that is walked over.
const LETTER: f64 = 0.1;
/// For each letter of a regular expression.
const PATTERN_LETTER: f64 = 0.25;
/// Of a question about access.
const CHECK_COST: u64 = 350_000;

/// `count` times a fraction, rounded up.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "upstream counts so, and what is beyond the bounds is cut to them"
)]
fn times(count: u64, factor: f64) -> u64 {
    (count as f64 * factor).ceil() as u64
}
