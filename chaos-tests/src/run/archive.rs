//! The end of a run with an archive: lists it, draws points from the seed, and restores each into a cluster of one.
//!
//! It only records, as [`crate::history::archive`] describes; the checker of I-42 judges.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::{Instant, sleep};

use super::restore::{self, Source};
use super::{Error, Plan};
use crate::fault::Ground;
use crate::fault::archive::{by_process, location};
use crate::history::Entry;
use crate::history::admin::register;
use crate::history::archive::{BUMPED_FROM, EXTRACTED_FROM, GAPS_REPORTED, LISTING, Listing, POINT, Point, Restorable};
use crate::model::log_facts::LogFacts;
use crate::model::random::Random;
use crate::operate::note_json;
use crate::record::Recorder;

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// For so many random revisions there is one extract, and one further revision inside a log entry.
const REVISIONS_PER_EXTRA: usize = 10;
/// The ranges whose first and last revisions are restored.
const RANGES_MAX: usize = 8;

/// Waits until the running members have archived `revision`, and records what the archive holds then.
pub(super) async fn list(ground: &Ground, revision: i64, within: Duration) -> Listing {
    let until = Instant::now() + within;
    loop {
        let mut ls = Command::new(ground.program.program());
        ls.args(["snapshot", "ls", "-w", "json"]).arg(location(ground.cluster.dir()));
        let output = restore::output(ls, "snapshot ls").await;
        let listed = output.and_then(|json| serde_json::from_slice::<Listing>(&json).map_err(|it| it.to_string()));
        let gaps: u64 = by_process(ground, "fairlead_archive_gaps_total").await.into_values().sum();
        let is_behind = listed.as_ref().is_ok_and(|listing| is_behind(&listing.ranges, revision, gaps));
        if !is_behind || Instant::now() > until {
            note_json(&ground.recorder, GAPS_REPORTED.to_owned(), &gaps);
            note_json(&ground.recorder, LISTING.to_owned(), &listed);
            return listed.unwrap_or_default();
        }
        sleep(LOOK_EVERY).await;
    }
}

/// A backup can overtake a backlog of segments. Until they arrive, the listing has a gap that no member reports.
fn is_behind(ranges: &[Restorable], revision: i64, gaps_reported: u64) -> bool {
    ranges.iter().all(|range| range.last_revision < revision) || ranges.len() as u64 > gaps_reported + 1
}

/// Restores the plan's points. `log` has all members' entries, in the order of their indexes.
pub(super) async fn restore_points(
    ground: &Ground,
    plan: &Plan,
    listing: &Listing,
    log: &[Entry],
) -> Result<(), Error> {
    let Some((revisions, times)) = plan.archive_points() else { return Ok(()) };
    let (mut random, ranges) = (Random::new(plan.seed ^ 0x0061_7263_6869_7665), &listing.ranges);
    let mut log: Vec<&Entry> = log.iter().collect();
    log.dedup_by_key(|entry| entry.index);
    let LogFacts { revisions: made, inside_entries: inside, .. } = LogFacts::of(&log);
    let is_listed = |revision: &i64| ranges.iter().any(|it| (it.first_revision..=it.last_revision).contains(revision));
    let all: Vec<i64> = made.into_iter().filter(is_listed).collect();
    let inside = all.iter().copied().filter(|revision| inside.contains(revision)).collect();

    let extras = revisions.div_ceil(REVISIONS_PER_EXTRA);
    let mut chosen = draw(&mut random, all.clone(), revisions);
    chosen.extend(draw(&mut random, inside, extras));
    chosen.extend(ranges.iter().take(RANGES_MAX).flat_map(|range| [range.first_revision, range.last_revision]));
    let mut points: Vec<Point> = chosen.into_iter().map(Point::Revision).collect();
    points.extend(draw_times(&mut random, ranges, times, &ground.recorder));

    for (id, point) in (BUMPED_FROM..).zip(&points) {
        note_json(&ground.recorder, register(POINT, id), point);
        restore::restore_alone(ground, 0, id, Source::Archive(point)).await?;
    }
    for (id, revision) in (EXTRACTED_FROM..).zip(draw(&mut random, all, extras)) {
        let point = Point::Revision(revision);
        note_json(&ground.recorder, register(POINT, id), &point);
        restore::restore_alone(ground, 0, id, Source::Extract(&point)).await?;
    }
    Ok(())
}

/// `count` different revisions, or all if there are fewer.
fn draw(random: &mut Random, mut from: Vec<i64>, count: usize) -> BTreeSet<i64> {
    (0..count.min(from.len())).map(|_| from.swap_remove(random.below(from.len() as u64) as usize)).collect()
}

/// Times that are spread evenly over the ranges.
fn draw_times(random: &mut Random, ranges: &[Restorable], count: usize, recorder: &Recorder) -> Vec<Point> {
    let (before, now, after) = (recorder.now(), Timestamp::now(), recorder.now());
    let age = |time: &Option<String>| {
        u64::try_from(now.as_nanosecond() - time.as_ref()?.parse::<Timestamp>().ok()?.as_nanosecond()).ok()
    };
    let ages: Vec<_> =
        ranges.iter().filter_map(|range| Some(age(&range.last_time)?..age(&range.first_time)?)).collect();
    let total = ages.iter().map(|ages| ages.end.saturating_sub(ages.start)).sum();
    let point = |_| {
        let age = ages.iter().cloned().flatten().nth(random.below(total) as usize)?;
        let time = now.checked_sub(Duration::from_nanos(age)).ok()?.to_string();
        Some(Point::Time { time, earliest: before.checked_sub(age)?, latest: after - age })
    };
    (0..count).filter_map(point).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_run_waits_for_segments_that_a_backup_has_overtaken() {
        let ranges = [5, 9].map(|last_revision| Restorable { last_revision, ..Restorable::default() });
        assert!(is_behind(&ranges, 9, 0) && is_behind(&ranges, 10, 1));
        assert!(!is_behind(&ranges, 9, 1));
    }
}
