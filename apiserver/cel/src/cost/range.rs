//! Bounds of sizes, which never overflow.

use super::times;

/// At least and at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) min: u64,
    pub(super) max: u64,
}

impl Range {
    pub(super) const UNKNOWN: Range = Range { min: 0, max: u64::MAX };

    pub(super) fn of(size: u64) -> Range {
        Range { min: size, max: size }
    }

    fn both(self, other: Range, with: fn(u64, u64) -> u64) -> Range {
        Range { min: with(self.min, other.min), max: with(self.max, other.max) }
    }

    pub(super) fn plus(self, other: Range) -> Range {
        self.both(other, u64::saturating_add)
    }

    pub(super) fn by(self, other: Range) -> Range {
        self.both(other, u64::saturating_mul)
    }

    pub(super) fn times(self, factor: f64) -> Range {
        Range { min: times(self.min, factor), max: times(self.max, factor) }
    }

    /// Whichever of the two it is.
    pub(super) fn or(self, other: Range) -> Range {
        Range { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}
