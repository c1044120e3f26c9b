//! Reads a time as people type it. One without a zone is rejected, because the members may be in another zone than their operator.

use jiff::fmt::{rfc2822, strtime};
use jiff::tz::TimeZone;
use jiff::{Span, SpanRelativeTo, Timestamp, civil};

const EXPECTED: &str = "expected a date and time with Z or an offset, such as 2026-05-04T13:20:59Z or \
                        '2026-05-04 15:20:59 +0200'; or the output of `date`, @SECONDS, or '10m ago'";

const TEXT_BYTES_MAX: usize = 100;

/// What is left of ISO 8601 and of the output of `date` without the zone.
const CIVIL_FORMATS: [&str; 4] =
    ["%a %b %e %H:%M:%S %Y", "%a %b %e %I:%M:%S %p %Y", "%a %e %b %Y %H:%M:%S", "%a %e %b %Y %I:%M:%S %p"];

/// `local` is asked for only if the text has a zone's abbreviation.
pub(crate) fn parse(text: &str, now: Timestamp, local: fn() -> TimeZone) -> Result<Timestamp, &'static str> {
    let text = Some(text.trim()).filter(|it| it.len() <= TEXT_BYTES_MAX).ok_or(EXPECTED)?;
    let exact = || text.parse().ok().or_else(|| Some(rfc2822::parse(text).ok()?.timestamp()));
    exact().or_else(|| since_1970(text)).or_else(|| ago(text, now)).or_else(|| with_zone(text, local)).ok_or(EXPECTED)
}

fn since_1970(text: &str) -> Option<Timestamp> {
    let seconds = text.strip_prefix('@')?;
    Timestamp::from_duration(format!("PT{seconds}S").parse().ok()?).ok()
}

/// `10m`, `-10m` and `10 minutes ago` are all in the past. A day has 24 hours.
fn ago(text: &str, now: Timestamp) -> Option<Timestamp> {
    // `13:20:59` is a duration too, but nobody means that.
    let span: Span = Some(text).filter(|it| !it.contains([':', '+']))?.parse().ok()?;
    now.checked_sub(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.abs()).ok()
}

/// The zone is a word of its own: the last one, or the one before the year.
fn with_zone(text: &str, local: fn() -> TimeZone) -> Option<Timestamp> {
    let mut words: Vec<&str> = text.split_whitespace().collect();
    // Go prints an offset and an abbreviation.
    if matches!(words[..], [.., offset, _] if offset.starts_with(['+', '-']) && words.len() == 4) {
        words.pop();
    }
    let ends_with_year = words.last()?.bytes().all(|byte| byte.is_ascii_digit());
    let zone = words.remove(words.len().checked_sub(1 + usize::from(ends_with_year))?);
    let rest = words.join(" ");
    let formatted = |format: &&str| strtime::parse(format, &rest).ok()?.to_datetime().ok();
    // The parser of ISO 8601 would drop an offset, and take a bare date.
    let is_plain = rest.contains(':') && rest.parse::<Timestamp>().is_err();
    let iso = is_plain.then_some(&rest).and_then(|it| it.parse::<civil::DateTime>().ok());
    let time = iso.or_else(|| CIVIL_FORMATS.iter().find_map(formatted))?;
    match zone.to_ascii_uppercase().as_str() {
        "UTC" | "GMT" | "Z" => format!("{time}Z").parse().ok(),
        offset if offset.starts_with(['+', '-']) => format!("{time}{offset}").parse().ok(),
        name => {
            let local = local();
            let ambiguous = local.to_ambiguous_timestamp(time);
            let both = [ambiguous.earlier().ok()?, ambiguous.later().ok()?];
            both.into_iter().find(|it| local.to_offset_info(*it).abbreviation() == name)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Option<String> {
        let berlin = || TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        parse(text, "2026-05-04T13:30:59Z".parse().unwrap(), berlin).ok().map(|time| time.to_string())
    }

    #[test]
    fn times_are_read_as_people_type_them() {
        for text in [
            " 2026-05-04T13:20:59Z\r\n",
            "2026-05-04 15:20:59+02:00",
            "2026-05-04 13:20:59 UTC",
            "2026-05-04 15:20:59 +0200",
            "2026-05-04 15:20:59 +0200 CEST",
            "2026-05-04 15:20:59 CEST",
            "Mon May  4 13:20:59 UTC 2026",
            "Mon May  4 03:20:59 PM CEST 2026",
            "Mon May  4 10:20:59 -03 2026",
            "Mon 04 May 2026 01:20:59 PM UTC",
            "Mon, 04 May 2026 15:20:59 +0200",
            "@1777900859",
            "10m",
            "-10m",
            "10 minutes ago",
        ] {
            assert_eq!(parsed(text).as_deref(), Some("2026-05-04T13:20:59Z"), "{text}");
        }
        assert_eq!(parsed("@1777900859.25").as_deref(), Some("2026-05-04T13:20:59.25Z"));
        assert_eq!(parsed("1d ago").as_deref(), Some("2026-05-03T13:30:59Z"));
        assert_eq!(parsed("2026-10-25 02:30:00 CET").as_deref(), Some("2026-10-25T01:30:00Z"));
    }

    #[test]
    fn what_could_mean_another_time_is_rejected() {
        for text in [
            "",
            "2026-05-04T13:20:59",
            "2026-05-04 13:20:59",
            "2026-05-04 UTC",
            "13:20:59",
            "1777900859",
            "2026-05-04 13:20:59 CET",
            "2026-05-04 13:20:59 EST",
            "2026-05-04T13:20:59+02:00 UTC",
            "Tue May  4 13:20:59 UTC 2026",
            "+10m",
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
