//! Restores points of a history's archive, and compares each with what its cluster had.

use std::path::PathBuf;
use std::sync::Arc;

use rand::RngExt as _;

use super::World;
use super::site::{INTERVAL, RETENTION, Site};
use crate::archive::{Archive, Extracted, Point, ReadOptions};
use crate::base::time::Time;
use crate::offline::migration;
use crate::state::mvcc::{self, Mvcc};
use crate::storage::engine::mem::MemEngine;

/// The changes that may be unarchived: two intervals, and the time in which a leader asks for the last writer.
const LAG_MICROSECONDS: i64 = 2 * INTERVAL.as_micros() as i64 + 13_000_000;

impl World {
    pub(super) fn open(&self, timeline: Option<String>) -> std::io::Result<Archive> {
        let options = ReadOptions { keys: self.keys.clone(), timeline, progress: None };
        let mut archive = Archive::open(self.ground.archive.clone(), options)?;
        archive.now = self.now();
        Ok(archive)
    }

    /// Returns what was restored, if it is right, or the error of a refusal.
    pub(super) fn restore(
        &self,
        timeline: Option<String>,
        point: Point,
    ) -> Result<Result<(Extracted, PathBuf), String>, String> {
        let (mut file, path) = tempfile::NamedTempFile::new_in(&self.ground.scratch).unwrap().keep().unwrap();
        let extracted = match self.open(timeline).and_then(|it| it.extract(point, &self.ground.scratch, &mut file)) {
            Ok(extracted) => extracted,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let wrong = |what: String| format!("{point} was restored as {extracted:?}, but {what}");
        let site = self.sites.iter().find(|it| it.timeline() == extracted.timeline);
        let site = site.ok_or_else(|| wrong("no cluster has that timeline".to_owned()))?;
        let (state, revision) = (site.cluster.state(), extracted.revision);
        let archived = state.revision_at(site.stopped.unwrap_or(self.now()).plus(-LAG_MICROSECONDS));
        // Only the record shows that the newest files are gone.
        let is_excused = site.has_lost_files && extracted.warnings.iter().any(|it| it.contains("has no record"));
        let expected = match point {
            Point::Revision(revision) => revision,
            Point::Time(time) => state.revision_at(time),
            Point::Newest if !is_excused => revision.max(archived),
            _ => revision,
        };
        if revision != expected {
            return Err(wrong(format!("the cluster had revision {expected}")));
        }
        let engine = Arc::new(MemEngine::new());
        migration::load_snapshot(&path, &*engine, None, None).unwrap();
        let hash = |mvcc: &Mvcc| mvcc.read(|view| view.hash_kv(revision)).ok();
        if hash(&Mvcc::open(engine, mvcc::Config::default()).unwrap().0) != hash(&state.mvcc) {
            return Err(wrong("the cluster had other data".to_owned()));
        }
        Ok(Ok((extracted, path)))
    }

    /// The times at which the files of a site are whole, and not due to expire.
    fn whole(&self, site: &Site) -> (Time, Time) {
        let end = site.stopped.unwrap_or(self.now());
        let kept = if site.is_production { RETENTION.seconds.cast_signed() * 1_000_000 } else { 0 };
        (site.whole_from.max(end.plus(-kept)), end.plus(-LAG_MICROSECONDS))
    }

    pub(super) fn judge(&mut self, at: usize) -> Result<(), String> {
        let Some(timeline) = self.sites[at].timeline() else { return Ok(()) };
        let (from, to) = self.whole(&self.sites[at]);
        let mut times: Vec<Time> = (0..2).map(|_| Time(self.rng.random_range(from.min(to).0..=to.0))).collect();
        times.push(self.now().plus(-self.rng.random_range(0..300_000_000)));
        // Those that a wrong clock has shown, or has hidden.
        let doubtful = self.sites[at].doubtful.iter().rev().take(2);
        times.extend(doubtful.map(|(from, to)| Time(from.0.midpoint(to.0))));
        let site = &self.sites[at];
        // Only the record says where a wrong clock's stretch begins and ends.
        let has_record = self.ground.archive.exists(&format!("{timeline}/record.json")).unwrap();
        let mut points = vec![(Point::Newest, site.whole_from <= to)];
        for time in times.into_iter().map(|it| Time(it.0 / 1000 * 1000 + 500)) {
            let is_whole = from <= time && time <= to;
            let is_clear = !site.doubtful.iter().any(|(from, to)| !has_record || (*from..=*to).contains(&time));
            points.push((Point::Time(time), is_whole && is_clear));
            // Entries have several requests, so the revision before one's last is often inside it.
            let revision = site.cluster.state().revision_at(time) - self.rng.random_range(0..2);
            points.push((Point::Revision(revision), is_whole && revision > site.cluster.state().revision_at(from)));
        }
        for (point, is_required) in points {
            let chosen = (is_required || self.rng.random_bool(0.7)).then_some(timeline.clone());
            match self.restore(chosen, point)? {
                Err(error) if is_required => {
                    let listed = self.open(Some(timeline.clone())).map(|it| it.timelines);
                    return Err(format!("{point} of {timeline} was refused: {error}\n{listed:?}"));
                }
                Err(_) => self.tally.refused += 1,
                Ok((first, _)) => {
                    self.tally.restored += 1;
                    if self.rng.random_bool(0.3) {
                        self.restore_again(&first)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// As the other members do, with the point that the first has printed.
    fn restore_again(&self, first: &Extracted) -> Result<(), String> {
        let point: crate::archive::NamedPoint = first.point().unwrap().to_string().parse()?;
        let (again, _) = self.restore(Some(point.timeline), Point::Position(point.position))??;
        if (again.revision, again.point()) == (first.revision, first.point()) {
            return Ok(());
        }
        Err(format!("the printed point of {first:?} was restored as {again:?}"))
    }
}
