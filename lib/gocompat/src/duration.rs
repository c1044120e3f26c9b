//! Durations in the syntax of Go's `time.ParseDuration` and `Duration.String`.

use std::fmt;

use thiserror::Error;

use crate::quote;

/// Nanoseconds, printed as Go prints a `time.Duration`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Duration(pub i64);

/// Text that is no duration.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadDuration {
    /// Not of the form.
    #[error("time: invalid duration {0}")]
    Form(String),
    /// A number without a unit.
    #[error("time: missing unit in duration {0}")]
    NoUnit(String),
    /// An unknown unit.
    #[error("time: unknown unit {0} in duration {1}")]
    Unit(String, String),
}

const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

impl Duration {
    /// Of text, as in `1h30m`.
    ///
    /// # Errors
    /// When Go would refuse it, with Go's text.
    pub fn parse(text: &str) -> Result<Duration, BadDuration> {
        let bad = || BadDuration::Form(quote(text));
        let negative = text.starts_with('-');
        let mut rest = text.trim_prefix(['-', '+']);
        if rest == "0" {
            return Ok(Duration(0));
        }
        if rest.is_empty() {
            return Err(bad());
        }
        let mut total = 0u64;
        while !rest.is_empty() {
            let whole = rest.bytes().take_while(u8::is_ascii_digit).count();
            let fraction = match rest[whole..].strip_prefix('.') {
                Some(after) => 1 + after.bytes().take_while(u8::is_ascii_digit).count(),
                None => 0,
            };
            if whole == 0 && fraction <= 1 {
                return Err(bad());
            }
            let (number, after) = rest.split_at(whole + fraction);
            let unit_end = after.find(|letter: char| letter == '.' || letter.is_ascii_digit()).unwrap_or(after.len());
            let (unit, after) = after.split_at(unit_end);
            if unit.is_empty() {
                return Err(BadDuration::NoUnit(quote(text)));
            }
            let (_, scale) = UNITS
                .iter()
                .find(|(name, _)| *name == unit)
                .ok_or_else(|| BadDuration::Unit(quote(unit), quote(text)))?;
            total = Duration::term(&number[..whole], &number[whole..], *scale)
                .and_then(|term| total.checked_add(term))
                .filter(|total| *total <= 1 << 63)
                .ok_or_else(bad)?;
            rest = after;
        }
        match (negative, i64::try_from(total)) {
            (false, Ok(nanos)) => Ok(Duration(nanos)),
            (true, Ok(nanos)) => Ok(Duration(-nanos)),
            (true, Err(_)) => Ok(Duration(i64::MIN)),
            (false, Err(_)) => Err(bad()),
        }
    }

    fn term(whole: &str, fraction: &str, scale: u64) -> Option<u64> {
        let whole = if whole.is_empty() { 0 } else { whole.parse::<u64>().ok().filter(|number| *number <= 1 << 63)? };
        let whole = whole.checked_mul(scale).filter(|nanos| *nanos <= 1 << 63)?;
        // Go goes through a float here, on the digits that fit.
        let (mut digits, mut power) = (0u64, 1f64);
        for digit in fraction.bytes().skip(1) {
            if digits > ((1 << 63) - 1) / 10 {
                break;
            }
            digits = digits * 10 + u64::from(digit - b'0');
            power *= 10.0;
        }
        whole.checked_add((digits as f64 * (scale as f64 / power)) as u64)
    }
}

impl fmt::Display for Duration {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.unsigned_abs();
        let sign = if self.0 < 0 { "-" } else { "" };
        // A number of units with its decimals, without zeros at the end.
        let decimal = |nanos: u64, unit: u64| {
            let width = unit.ilog10() as usize;
            let fraction = format!("{:0width$}", nanos % unit);
            let fraction = if width == 0 { "" } else { fraction.trim_end_matches('0') };
            match fraction.is_empty() {
                true => format!("{}", nanos / unit),
                false => format!("{}.{fraction}", nanos / unit),
            }
        };
        match nanos {
            0 => to.write_str("0s"),
            1..1_000 => write!(to, "{sign}{nanos}ns"),
            1_000..1_000_000 => write!(to, "{sign}{}µs", decimal(nanos, 1_000)),
            1_000_000..1_000_000_000 => write!(to, "{sign}{}ms", decimal(nanos, 1_000_000)),
            _ => {
                let minutes = nanos / 60_000_000_000;
                let seconds = decimal(nanos % 60_000_000_000, 1_000_000_000);
                match minutes {
                    0 => write!(to, "{sign}{seconds}s"),
                    1..60 => write!(to, "{sign}{minutes}m{seconds}s"),
                    _ => write!(to, "{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
                }
            }
        }
    }
}

/// Parses a duration for a setting that cannot be negative.
///
/// # Errors
/// When the text is not a duration, or is negative.
pub fn parse_duration(text: &str) -> Result<std::time::Duration, String> {
    let nanos = Duration::parse(text).map_err(|error| error.to_string())?.0;
    u64::try_from(nanos).map(std::time::Duration::from_nanos).map_err(|_| "must not be negative".to_owned())
}
