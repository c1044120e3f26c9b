//! The times that leaders write into entries and into the archive.

pub(crate) mod clock;
pub(crate) mod text;

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime};

/// A reading of a leader's clock, in microseconds since 1970. Its text is RFC 3339.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(pub(crate) u64);

impl Time {
    pub(crate) fn now() -> Time {
        Time(SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_micros() as u64))
    }

    /// Zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Time) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }

    pub(crate) fn plus(self, microseconds: i64) -> Time {
        Time(self.0.saturating_add_signed(microseconds))
    }

    pub(crate) fn distance(self, other: Time) -> Duration {
        Duration::from_micros(self.0.abs_diff(other.0))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.6}", jiff::Timestamp::from_microsecond(self.0.cast_signed()).unwrap_or(jiff::Timestamp::MAX))
    }
}

impl FromStr for Time {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Time, Self::Err> {
        let time = text::parse(text, jiff::Timestamp::now(), jiff::tz::TimeZone::system)?;
        Ok(Time(time.as_microsecond().max(0).cast_unsigned()))
    }
}
