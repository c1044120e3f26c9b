//! Durations as Go writes them (`1h30m`, `250ms`), for flags and files.
//!
//! Promises: what `format` writes, `parse` reads back exactly. Does not: negative durations, which no setting has.
//! Source: Go `time.ParseDuration`.

use std::time::Duration;

/// Reads a Go duration: decimal numbers, each with a unit, or a bare `0`. `None` when it is none.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    fairlead_gocompat::parse_duration(text).ok()
}

/// Writes a duration so that [`parse`] reads it back: hours, minutes, seconds, then the largest small unit that is exact.
#[must_use]
pub fn format(duration: Duration) -> String {
    if duration.is_zero() {
        return "0s".into();
    }
    let seconds = duration.as_secs();
    let nanos = duration.subsec_nanos();
    let mut text = String::new();
    for (count, unit) in [(seconds / 3_600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")] {
        if count > 0 {
            text.push_str(&format!("{count}{unit}"));
        }
    }
    match nanos {
        0 => {}
        n if n % 1_000_000 == 0 => text.push_str(&format!("{}ms", n / 1_000_000)),
        n if n % 1_000 == 0 => text.push_str(&format!("{}us", n / 1_000)),
        n => text.push_str(&format!("{n}ns")),
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn durations_read_as_go_reads_them() {
        let ok = [
            ("0", 0),
            ("5ns", 5),
            ("1.5s", 1_500_000_000),
            (".5ms", 500_000),
            ("1h30m", 5_400_000_000_000),
            ("1m0.25s", 60_250_000_000),
            ("3us", 3_000),
            ("3µs", 3_000),
            ("+2m", 120_000_000_000),
        ];
        for (text, nanos) in ok {
            assert_eq!(parse(text), Some(Duration::from_nanos(nanos)), "{text}");
        }
        for text in ["", "5", "-1s", "s", "1x", "1.2.3s", ".s", "1 s", "9999999h", "1h30"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn what_is_written_reads_back(nanos in 0..i64::MAX) {
            let duration = Duration::from_nanos(nanos.unsigned_abs());
            prop_assert_eq!(parse(&format(duration)), Some(duration));
        }

        #[test]
        fn any_text_is_read_or_refused_without_a_panic(text in ".{0,40}") {
            let _ = parse(&text);
        }
    }
}
