//! Durations as Go writes them (`1h30m`, `250ms`), for flags and files.
//!
//! Does not: negative durations, which no setting has.
//! Source: Go `time.ParseDuration`.

use std::time::Duration;

/// Reads a Go duration: decimal numbers, each with a unit, or a bare `0`. `None` when it is none.
#[must_use]
pub fn parse(text: &str) -> Option<Duration> {
    fairlead_gocompat::parse_duration(text).ok()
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
        fn any_text_is_read_or_refused_without_a_panic(text in ".{0,40}") {
            let _ = parse(&text);
        }
    }
}
