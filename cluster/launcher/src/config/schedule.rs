//! Turns k3s's cron schedule of snapshots into the store's interval of backups.
//!
//! The numbers of retained backups stay, and so does the disk space. The interval is the shortest with which they always reach as far
//! back as the schedule's snapshots would. A schedule without `TZ=` is taken in UTC. Times are in seconds.

use fairlead_batch::Schedule;

use crate::archive::RETAIN_ALL;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// The defaults of k3s, and of the store.
pub(super) const INTERVAL_DEFAULT: i64 = 12 * HOUR;
pub(super) const COUNT_DEFAULT: i64 = 5;
/// A schedule is sampled from 2024 on, for at most this many times. That is over a week, even with one in each minute.
const SAMPLES_MAX: usize = 11_000;
const SAMPLES_FROM: i64 = 1_704_067_200;
const SAMPLES_UNTIL: i64 = SAMPLES_FROM + 9 * 366 * DAY;

/// How many backups are retained. Each is at least 1.
#[derive(Clone, Copy)]
pub(super) struct Counts {
    pub(super) local: i64,
    pub(super) archive: i64,
}

/// The mean of the gaps in the longest stretch of `gaps` gaps, rounded up.
fn widest_mean(times: &[i64], gaps: i64) -> Option<i64> {
    let gaps = usize::try_from(gaps).unwrap_or(usize::MAX).min(times.len().checked_sub(1)?);
    let longest = times.windows(gaps + 1).map(|window| window[gaps] - window[0]).max()?;
    (longest + gaps as i64 - 1).checked_div(gaps as i64)
}

pub(super) fn interval(cron: &str, counts: Counts) -> Result<i64, String> {
    let schedule = Schedule::parse(cron.trim(), "")?;
    let next = |time: &i64| schedule.next(*time).filter(|_| *time < SAMPLES_UNTIL);
    let times: Vec<_> = std::iter::successors(schedule.next(SAMPLES_FROM), next).take(SAMPLES_MAX).collect();
    // The oldest of N backups is N - 1 intervals old after a backup, and N before the next. The archive always has N intervals.
    let means = [counts.local - 1, counts.local, counts.archive].map(|gaps| widest_mean(&times, gaps));
    let exact = means.into_iter().flatten().max().ok_or("the schedule does not repeat")?;
    Ok(if exact > HOUR { (exact + 59) / 60 * 60 } else { exact })
}

/// In Go's syntax.
pub(super) fn flag_value(interval: i64) -> String {
    match interval {
        _ if interval % HOUR == 0 => format!("{}h", interval / HOUR),
        _ if interval % 60 == 0 => format!("{}m", interval / 60),
        _ => format!("{interval}s"),
    }
}

/// Rounded down.
fn span(seconds: i64) -> String {
    if seconds >= 3 * DAY { format!("{} days", seconds / DAY) } else { flag_value(seconds) }
}

impl Counts {
    /// What is kept with this interval.
    pub(super) fn describe(self, interval: i64) -> String {
        let kept = |count: i64, what: &str| match count {
            RETAIN_ALL.. => "all of them".to_owned(),
            _ => format!("{what} {}", span(interval.saturating_mul(count))),
        };
        format!(
            "a backup is saved every {}, at no fixed time of day; a server keeps {}, and an archive keeps {}",
            flag_value(interval),
            kept(self.local, &format!("{}, for up to", self.local)),
            kept(self.archive, "every moment of the last"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_schedule_becomes_its_period() {
        let counts = Counts { local: 5, archive: RETAIN_ALL };
        for (cron, expected) in [
            ("*/15 * * * *", "15m"),
            ("@every 90s", "90s"),
            ("0 */6 * * *", "6h"),
            ("0 3,15 * * *", "12h"),
            ("30 2 * * *", "24h"),
            ("@weekly", "168h"),
            ("0 3 * * sun", "168h"),
        ] {
            assert_eq!(flag_value(interval(cron, counts).unwrap()), expected, "{cron}");
        }
        for cron in ["", "daily", "0 0 30 2 *"] {
            assert!(interval(cron, counts).is_err(), "{cron}");
        }
    }

    #[test]
    fn no_schedule_keeps_a_shorter_span_than_in_k3s() {
        for cron in
            ["@monthly", "@yearly", "0 3 * * 1-5", "0 9-17 * * 1-5", "0 */5 * * *", "0 0 1,15 * *", "0 0 */2 * *"]
        {
            let schedule = Schedule::parse(cron, "").unwrap();
            let times: Vec<_> =
                std::iter::successors(schedule.next(1_800_000_000), |it| schedule.next(*it)).take(99).collect();
            let longest = |gaps: i64| times.iter().zip(&times[gaps as usize..]).map(|(a, b)| b - a).max().unwrap();
            for (local, archive) in [(1, 1), (5, 2), (3, 8)] {
                let interval = interval(cron, Counts { local, archive }).unwrap();
                assert!([local - 1, local, archive].iter().all(|gaps| interval * gaps >= longest(*gaps)), "{cron}");
                assert!(interval <= longest(1), "{cron}");
            }
        }
    }

    #[test]
    fn the_warning_says_what_is_kept() {
        assert_eq!(
            Counts { local: 5, archive: 8 }.describe(7 * DAY),
            "a backup is saved every 168h, at no fixed time of day; a server keeps 5, for up to 35 days, and an archive keeps \
             every moment of the last 56 days"
        );
    }
}
