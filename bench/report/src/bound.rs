//! Bounds on a figure, and whether they are met.

use std::fmt;

use serde::Serialize;

/// A bound.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The ratio is at least this.
    AtLeast(f64),
    /// The ratio is at most this.
    AtMost(f64),
    /// Our figure, whatever the baseline's is, is at least this.
    OursAtLeast(f64),
    /// Our figure, whatever the baseline's is, is at most this.
    OursAtMost(f64),
}

impl Bound {
    /// Whether it can be judged without another target.
    pub fn is_ours_alone(self) -> bool {
        matches!(self, Bound::OursAtLeast(_) | Bound::OursAtMost(_))
    }

    /// Whether `value` is within the bound. That is our figure if [`Bound::is_ours_alone`], and otherwise the ratio.
    pub fn verdict(self, value: Option<f64>) -> Verdict {
        match (self, value) {
            (_, None) => Verdict::Unknown,
            (Bound::AtLeast(bound) | Bound::OursAtLeast(bound), Some(value)) if value >= bound => Verdict::Met,
            (Bound::AtMost(bound) | Bound::OursAtMost(bound), Some(value)) if value <= bound => Verdict::Met,
            _ => Verdict::Missed,
        }
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Bound::AtLeast(bound) => write!(f, "≥ {bound} ×"),
            Bound::AtMost(bound) => write!(f, "≤ {bound} ×"),
            Bound::OursAtLeast(bound) => write!(f, "≥ {bound}"),
            Bound::OursAtMost(bound) => write!(f, "≤ {bound}"),
        }
    }
}

/// Whether an aim is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It is.
    Met,
    /// It is not.
    Missed,
    /// Nothing can be said: something was not measured, or a sample proves nothing.
    Unknown,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Met => "met",
            Verdict::Missed => "MISSED",
            Verdict::Unknown => "unknown",
        })
    }
}
