//! Instants and durations as upstream's JSON has them.
//!
//! An [`Instant`] is seconds since 1970 and nanoseconds; `metav1.Time` prints whole seconds, `metav1.MicroTime` six
//! decimals, both in UTC. Promises: takes and refuses what Go's `time.Parse` does with upstream's two layouts, with its
//! texts; what is printed is taken again. Does not: know a clock or time zones by name.
//! Source: Go `time/format.go`, apimachinery `pkg/apis/meta/v1/{time,micro_time,duration}.go`.

use thiserror::Error;

use crate::text::quote;

pub use fairlead_gocompat::{BadDuration, Duration};

/// The seconds of Go's zero time, the first of January of year 1, which upstream prints as null.
const ZERO_SECONDS: i64 = -62_135_596_800;

/// A moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Instant {
    /// Seconds since 1970, UTC.
    pub seconds: i64,
    /// The rest, below 1,000,000,000.
    pub nanos: u32,
}

/// Which of upstream's two layouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// `metav1.Time`.
    Seconds,
    /// `metav1.MicroTime`.
    Micros,
}

impl Precision {
    fn layout(self) -> &'static str {
        match self {
            Precision::Seconds => "2006-01-02T15:04:05Z07:00",
            Precision::Micros => "2006-01-02T15:04:05.000000Z07:00",
        }
    }
}

/// Text that is no time.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{0}")]
pub struct BadTime(String);

/// Days since 1970 of a date. Source: Howard Hinnant, "chrono-compatible low-level date algorithms".
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let year = year - i64::from(month <= 2);
    let era = year.div_euclid(400);
    let year_of_era = year.rem_euclid(400);
    let day_of_year = (153 * (month + if month > 2 { -3 } else { 9 }) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let days = days + 719_468;
    let (era, day_of_era) = (days.div_euclid(146_097), days.rem_euclid(146_097));
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    (year_of_era + era * 400 + i64::from(month <= 2), month, day_of_year - (153 * shifted + 2) / 5 + 1)
}

/// Reads the pieces of a layout one after the other.
struct Pieces<'a> {
    layout: &'static str,
    text: &'a str,
    rest: &'a str,
}

impl<'a> Pieces<'a> {
    fn bad(&self, piece: &str) -> BadTime {
        let (text, rest) = (quote(self.text), quote(self.rest));
        BadTime(format!("parsing time {text} as \"{}\": cannot parse {rest} as \"{piece}\"", self.layout))
    }

    fn beyond(&self, what: &str) -> BadTime {
        BadTime(format!("parsing time {}: {what} out of range", quote(self.text)))
    }

    fn literal(&mut self, letter: &str) -> Result<(), BadTime> {
        self.rest = self.rest.strip_prefix(letter).ok_or_else(|| self.bad(letter))?;
        Ok(())
    }

    /// Digits, at least and at most so many.
    fn number(&mut self, piece: &str, least: usize, most: usize) -> Result<i64, BadTime> {
        let digits = self.rest.bytes().take(most).take_while(u8::is_ascii_digit).count();
        if digits < least {
            return Err(self.bad(piece));
        }
        let (number, rest) = self.rest.split_at(digits);
        self.rest = rest;
        Ok(number.parse().expect("four digits at most"))
    }

    /// A number below a bound, after a letter.
    fn below(&mut self, bound: i64, piece: &str, least: usize, name: &str) -> Result<i64, BadTime> {
        let number = self.number(piece, least, 2)?;
        if number >= bound { Err(self.beyond(name)) } else { Ok(number) }
    }

    fn nanos(&mut self, precision: Precision) -> Result<u32, BadTime> {
        let fraction = self.rest.strip_prefix(['.', ',']);
        let digits = fraction.map_or(0, |rest| rest.bytes().take_while(u8::is_ascii_digit).count());
        let taken = match precision {
            Precision::Seconds if digits == 0 => return Ok(0),
            Precision::Seconds => digits,
            Precision::Micros if digits < 6 => return Err(self.bad(".000000")),
            Precision::Micros => 6,
        };
        let fraction = fraction.expect("it has digits");
        self.rest = &fraction[taken..];
        let nanos = fraction.bytes().take(taken.min(9)).fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'));
        Ok(nanos * 10u32.pow(9 - taken.min(9) as u32))
    }

    /// Seconds east of Greenwich.
    fn zone(&mut self) -> Result<i64, BadTime> {
        const PIECE: &str = "Z07:00";
        if let Some(rest) = self.rest.strip_prefix('Z') {
            self.rest = rest;
            return Ok(0);
        }
        let bytes = self.rest.as_bytes();
        let pair = |at: usize| {
            let digits = bytes.get(at..at + 2).filter(|pair| pair.iter().all(u8::is_ascii_digit));
            digits.map(|pair| i64::from(pair[0] - b'0') * 10 + i64::from(pair[1] - b'0'))
        };
        let sign = match (bytes.first(), bytes.get(3)) {
            (Some(b'+'), Some(b':')) => 1,
            (Some(b'-'), Some(b':')) => -1,
            _ => return Err(self.bad(PIECE)),
        };
        let (Some(hours), Some(minutes)) = (pair(1), pair(4)) else { return Err(self.bad(PIECE)) };
        if hours > 24 {
            return Err(self.beyond("time zone offset hour"));
        }
        if minutes > 60 {
            return Err(self.beyond("time zone offset minute"));
        }
        self.rest = &self.rest[6..];
        Ok(sign * (hours * 3_600 + minutes * 60))
    }
}

impl Instant {
    /// Go's zero time.
    pub const ZERO: Instant = Instant { seconds: ZERO_SECONDS, nanos: 0 };

    /// The earliest time that RFC 3339 can express: the start of the year 0.
    pub const MIN: Instant = Instant { seconds: -62_167_219_200, nanos: 0 };

    /// The latest time that RFC 3339 can express: the end of the year 9999.
    pub const MAX: Instant = Instant { seconds: 253_402_300_799, nanos: 999_999_999 };

    /// Of text in one of the layouts; what the layout does not show is dropped.
    ///
    /// # Errors
    /// When Go would refuse it, with Go's text; and when its year in UTC has more than four digits, or a sign.
    pub fn parse(text: &str, precision: Precision) -> Result<Instant, BadTime> {
        Instant::parse_canonical(text, precision).map_or_else(|| Instant::parse_any(text, precision), Ok)
    }

    /// Parses only what [`Instant::format`] writes.
    pub(crate) fn parse_canonical(text: &str, precision: Precision) -> Option<Instant> {
        let layout: &[u8] = match precision {
            Precision::Seconds => b"0000-00-00T00:00:00Z",
            Precision::Micros => b"0000-00-00T00:00:00.000000Z",
        };
        let bytes = text.as_bytes();
        let fits = |(byte, wanted): (&u8, &u8)| if *wanted == b'0' { byte.is_ascii_digit() } else { byte == wanted };
        (bytes.len() == layout.len() && bytes.iter().zip(layout).all(fits)).then_some(())?;
        let number = |at: usize, digits: usize| {
            bytes[at..at + digits].iter().fold(0, |sum, digit| sum * 10 + u32::from(digit - b'0'))
        };
        let year = i64::from(number(0, 4));
        let [month, day, hour, minute, second] = [5, 8, 11, 14, 17].map(|at| i64::from(number(at, 2)));
        let is_date = (1..=12).contains(&month) && (1..=fairlead_gocompat::days_in(year, month)).contains(&day);
        (is_date && hour < 24 && minute < 60 && second < 60).then(|| Instant {
            seconds: days_from_civil(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second,
            nanos: if precision == Precision::Micros { number(20, 6) * 1_000 } else { 0 },
        })
    }

    fn parse_any(text: &str, precision: Precision) -> Result<Instant, BadTime> {
        let mut pieces = Pieces { layout: precision.layout(), text, rest: text };
        let year = pieces.number("2006", 4, 4)?;
        pieces.literal("-")?;
        let month = pieces.number("01", 2, 2)?;
        if !(1..=12).contains(&month) {
            return Err(pieces.beyond("month"));
        }
        pieces.literal("-")?;
        let day = pieces.number("02", 2, 2)?;
        pieces.literal("T")?;
        let hour = pieces.below(24, "15", 1, "hour")?;
        pieces.literal(":")?;
        let minute = pieces.below(60, "04", 2, "minute")?;
        pieces.literal(":")?;
        let second = pieces.below(60, "05", 2, "second")?;
        let nanos = pieces.nanos(precision)?;
        let offset = pieces.zone()?;
        if !pieces.rest.is_empty() {
            let (text, rest) = (quote(text), quote(pieces.rest));
            return Err(BadTime(format!("parsing time {text}: extra text: {rest}")));
        }
        if day < 1 || day > fairlead_gocompat::days_in(year, month) {
            return Err(pieces.beyond("day"));
        }
        let seconds = days_from_civil(year, month, day) * 86_400 + hour * 3_600 + minute * 60 + second - offset;
        // A zone can move it into a year that is printed, in UTC, and never read again.
        if !(days_from_civil(0, 1, 1)..days_from_civil(10_000, 1, 1)).contains(&seconds.div_euclid(86_400)) {
            return Err(pieces.beyond("year"));
        }
        let nanos = if precision == Precision::Micros { nanos } else { 0 };
        Ok(Instant { seconds, nanos })
    }

    /// In a layout, in UTC. Clamped to [`Instant::MIN`] and [`Instant::MAX`], because no client parses a time beyond them.
    pub fn format(self, precision: Precision) -> String {
        let Instant { seconds, nanos } = self.clamp(Instant::MIN, Instant::MAX);
        let (days, second) = (seconds.div_euclid(86_400), seconds.rem_euclid(86_400));
        let (year, month, day) = civil_from_days(days);
        let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
        let mut out = String::with_capacity(27);
        let micros = i64::from(nanos / 1_000);
        let date = [("", year / 100), ("", year), ("-", month), ("-", day), ("T", hour), (":", minute), (":", second)];
        let fraction = [(".", micros / 10_000), ("", micros / 100), ("", micros)];
        for (before, number) in date.iter().chain(fraction.iter().filter(|_| precision == Precision::Micros)) {
            out.push_str(before);
            out.extend([number / 10 % 10, number % 10].map(|digit| char::from(b'0' + digit as u8)));
        }
        out.push('Z');
        out
    }

    /// Whether it is Go's zero time.
    pub fn is_zero(self) -> bool {
        self == Instant::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `table/generate/golden.go` prints the rows: what Go says.
    #[test]
    fn text_becomes_what_go_makes_of_it() {
        for line in include_str!("../tests/fixtures/times.txt").lines() {
            let (what, row) = line.split_once(' ').unwrap();
            let (text, expected) = row.split_once(" => ").unwrap();
            let time = |precision| match Instant::parse(text, precision) {
                Ok(instant) => instant.format(precision),
                Err(error) => format!("error: {error}"),
            };
            let ours = match what {
                "time" => time(Precision::Seconds),
                "micro" => time(Precision::Micros),
                _ => Duration::parse(text).map_or_else(|error| format!("error: {error}"), |found| found.to_string()),
            };
            assert_eq!(ours, expected, "{what} {text:?}");
        }
    }

    #[test]
    fn format_clamps_to_years_of_four_digits() {
        for (seconds, text) in [(i64::MIN, "0000-01-01T00:00:00Z"), (i64::MAX, "9999-12-31T23:59:59Z")] {
            assert_eq!(Instant { seconds, nanos: 0 }.format(Precision::Seconds), text);
        }
    }

    #[test]
    fn go_zero_time_is_zero() {
        assert!(Instant::parse("0001-01-01T00:00:00Z", Precision::Seconds).unwrap().is_zero());
    }

    #[test]
    fn the_canonical_parser_takes_exactly_what_is_printed() {
        let (seconds, micros) = (Precision::Seconds, Precision::Micros);
        for (valid, precision) in [("2024-02-29T23:59:50Z", seconds), ("0000-12-31T00:00:00.123456Z", micros)] {
            for (at, letter) in (0..valid.len()).flat_map(|at| "0123456789-:.TZ".chars().map(move |it| (at, it))) {
                let text = format!("{}{letter}{}", &valid[..at], &valid[at + 1..]);
                let expected = Instant::parse_any(&text, precision).ok().filter(|it| it.format(precision) == text);
                assert_eq!(Instant::parse_canonical(&text, precision), expected, "{text}");
            }
        }
    }
}
