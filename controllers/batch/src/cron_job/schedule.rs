//! Cron schedules: five fields or a descriptor, in a time zone.
//!
//! A local time that a change of the zone's offset skips does not occur, and one that it repeats occurs twice, as upstream.
//! Times are seconds since the Unix epoch.

use fairlead_api::cron::{self, Field, Rule};
use jiff::Timestamp;
use jiff::tz::TimeZone;

const DAY: i64 = 86_400;
/// How far ahead a matching day is searched. February 29 can be eight years away.
const HORIZON: i64 = 9 * 366 * DAY;

/// The schedule of a CronJob.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    zone: TimeZone,
}

/// An IANA time zone. The empty name and `Local` mean UTC.
pub(super) fn time_zone(name: &str) -> Result<TimeZone, String> {
    match name {
        "" | "UTC" | "Local" => Ok(TimeZone::UTC),
        _ => TimeZone::get(name).map_err(|_| format!("unknown time zone {name}")),
    }
}

impl Schedule {
    /// Parses a schedule in the time zone named `zone`, unless it has a `TZ=` or `CRON_TZ=` prefix.
    ///
    /// # Errors
    /// If the schedule is malformed or the zone is unknown.
    pub fn parse(text: &str, zone: &str) -> Result<Schedule, String> {
        let (zone, text) = match text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) {
            Some(rest) => rest.split_once(' ').ok_or("expected a schedule after the time zone")?,
            None => (zone, text),
        };
        Ok(Schedule { zone: time_zone(zone)?, rule: cron::parse(text.trim())? })
    }

    /// The first scheduled time after `time`, both in Unix seconds; `None` if there is none, as for February 30.
    pub fn next(&self, time: i64) -> Option<i64> {
        let calendar = match &self.rule {
            Rule::Every(interval) => return time.checked_add(*interval),
            Rule::Calendar(calendar) => calendar,
        };
        // Local time is linear between two transitions of the zone, so each such period is searched on its own.
        let (mut start, horizon) = (time.checked_add(1)?, time.checked_add(HORIZON)?);
        while start < horizon {
            let at = Timestamp::from_second(start).ok()?;
            let offset = i64::from(self.zone.to_offset(at).seconds());
            let transition = self.zone.following(at).next().map(|each| each.timestamp().as_second());
            let end = transition.filter(|end| *end > start).unwrap_or(horizon).min(horizon);
            if let Some(local) = first(calendar, start + offset, end + offset) {
                return Some(local - offset);
            }
            start = end;
        }
        None
    }

    /// The last scheduled time after `since` and up to `now`. Its cost does not grow with the number of missed times.
    pub(super) fn latest(&self, since: i64, now: i64) -> Option<i64> {
        let first = self.next(since).filter(|first| *first <= now)?;
        if let Rule::Every(interval) = self.rule {
            return Some(now - (now - first) % interval);
        }
        // Bisects for the last time whose successor is not in the future.
        let (mut latest, mut bound) = (first, now);
        while latest < bound {
            let middle = latest + (bound - latest) / 2;
            match self.next(middle).filter(|time| *time <= now) {
                Some(time) => latest = time,
                None => bound = middle,
            }
        }
        Some(latest)
    }

    /// The zone's offset from UTC at a time, in seconds.
    pub(super) fn offset(&self, time: i64) -> i64 {
        Timestamp::from_second(time).map_or(0, |at| self.zone.to_offset(at).seconds().into())
    }
}

/// The first matching minute in `start..end`, in local seconds.
fn first(calendar: &[Field; 5], start: i64, end: i64) -> Option<i64> {
    let [minutes, hours, ..] = *calendar;
    let days = (start.div_euclid(DAY)..=end.div_euclid(DAY)).filter(|day| has_day(calendar, *day));
    let hours = days.flat_map(|day| hours.values().map(move |hour| day * DAY + hour * 3600));
    let hours = hours.filter(|hour| hour + 3600 > start);
    let mut times = hours.flat_map(|hour| minutes.values().map(move |minute| hour + minute * 60));
    // Without this, a field such as "," would have every hour up to the horizon searched.
    minutes.values().next()?;
    times.find(|time| *time >= start).filter(|time| *time < end)
}

fn has_day([_, _, days, months, weekdays]: &[Field; 5], day: i64) -> bool {
    let Ok(midnight) = Timestamp::from_second(day * DAY) else { return false };
    let date = TimeZone::UTC.to_datetime(midnight);
    // Day 0 was a Thursday.
    let (by_date, by_weekday) = (days.has(date.day().into()), weekdays.has((day + 4).rem_euclid(7)));
    let needs_both = days.is_wildcard || weekdays.is_wildcard;
    months.has(date.month().into()) && if needs_both { by_date && by_weekday } else { by_date || by_weekday }
}

#[cfg(test)]
mod tests {
    use fairlead_api::time::{Instant, Precision};

    use super::*;

    fn seconds(time: &str) -> i64 {
        Instant::parse(&format!("{time}:00Z"), Precision::Seconds).unwrap().seconds
    }

    #[test]
    fn next_times_follow_the_calendar_and_the_zone() {
        for (text, zone, from, expected) in [
            ("*/20 * * * *", "", "2030-01-01T00:00", &["2030-01-01T00:20", "2030-01-01T00:40", "2030-01-01T01:00"][..]),
            ("50/5 1 * FEB ?", "", "2030-01-01T00:00", &["2030-02-01T01:50", "2030-02-01T01:55", "2030-02-02T01:50"]),
            ("0 0 13 * fri", "", "2030-01-05T00:00", &["2030-01-11T00:00", "2030-01-13T00:00"]),
            ("0 0 */10 * mon", "", "2030-01-01T00:00", &["2030-01-07T00:00", "2030-01-11T00:00"]),
            ("0 0 29 2 *", "Europe/Paris", "2030-01-01T00:00", &["2032-02-28T23:00"]),
            ("@weekly", "", "2030-01-01T00:00", &["2030-01-06T00:00"]),
            ("@every 1h30m", "", "2030-01-01T00:07", &["2030-01-01T01:37"]),
            ("TZ=Asia/Kolkata @daily", "Europe/Paris", "2030-01-01T00:00", &["2030-01-01T18:30"]),
            // 02:30 does not exist on March 10, and 01:30 occurs twice on November 3.
            ("30 2 * * *", "America/New_York", "2030-03-09T00:00", &["2030-03-09T07:30", "2030-03-11T06:30"]),
            ("30 1 * * *", "America/New_York", "2030-11-03T00:00", &["2030-11-03T05:30", "2030-11-03T06:30"]),
        ] {
            let (schedule, mut time) = (Schedule::parse(text, zone).unwrap(), seconds(from));
            for expected in expected {
                time = schedule.next(time).unwrap();
                assert_eq!(time, seconds(expected), "{text}: {expected}");
                assert_eq!(schedule.latest(seconds(from), time + 59), Some(time), "{text}");
            }
        }
    }

    #[test]
    fn impossible_and_malformed_schedules_have_no_times() {
        assert_eq!(Schedule::parse("0 0 30 2 *", "").unwrap().next(0), None);
        assert_eq!(Schedule::parse("* * * * *", "").unwrap().next(i64::MAX - 5), None);
        for text in
            ["", "* * * *", "60 * * * *", "*/0 * * * *", "1-2-3 * * * *", "* * * * 7", "@now", "TZ=0", "TZ=X @daily"]
        {
            assert!(Schedule::parse(text, "").is_err(), "{text}");
        }
    }
}
