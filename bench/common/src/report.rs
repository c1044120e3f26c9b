//! The parts of a report that do not depend on the benchmark: targets, medians and the machine.

use std::fmt;

use serde::Serialize;

/// A bound on the ratio of our figure to the baseline's.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Target {
    /// An upper bound, for a cost.
    AtMost(f64),
    /// A lower bound, for a rate.
    AtLeast(f64),
}

impl Target {
    /// Whether `ratio` is within the bound.
    pub fn is_met(self, ratio: f64) -> bool {
        match self {
            Target::AtMost(bound) => ratio <= bound,
            Target::AtLeast(bound) => ratio >= bound,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::AtMost(bound) => write!(f, "≤ {bound} ×"),
            Target::AtLeast(bound) => write!(f, "≥ {bound} ×"),
        }
    }
}

/// The median, or `None` if there are no values.
pub fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    Some(f64::midpoint(sorted[(sorted.len() - 1) / 2], upper))
}

/// The machine at the start of a run.
#[derive(Debug, Serialize)]
#[non_exhaustive]
pub struct Machine {
    /// The cores that this process may use.
    pub cores: usize,
    /// The kernel's release.
    pub kernel: String,
    /// The load average of the last minute.
    pub load_average: Option<f64>,
}

impl Machine {
    /// Reads the current values.
    pub fn read() -> Machine {
        let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
        Machine {
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            load_average: load.split(' ').next().and_then(|load| load.parse().ok()),
        }
    }

    /// The load average with two decimals, or `?`.
    pub fn load(&self) -> String {
        self.load_average.map_or_else(|| "?".to_owned(), |load| format!("{load:.2}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_the_middle() {
        assert_eq!(
            [median(&[]), median(&[9.0, 1.0, 2.0]), median(&[9.0, 1.0, 2.0, 4.0])],
            [None, Some(2.0), Some(3.0)]
        );
    }
}
