//! What is wrong with an archive: by its listing and its records, and by reading every file.

use std::io;
use std::path::Path;
use std::time::Instant;

use super::catalog::{Part, Timeline};
use super::fetch::PROGRESS_EVERY;
use super::locate::Stretches;
use super::segment::is_damage;
use super::{Archive, Point, audit, retention};

impl Archive {
    /// What the listing shows beside [`Archive::problems`]: gaps, clocks that were set back, and missing records.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let gaps = self.timelines.iter().flat_map(Timeline::gaps).map(|(.., text)| text);
        gaps.chain(self.timelines.iter().flat_map(Timeline::damage))
            .chain(self.without_backup().map(|it| it.1))
            .chain(self.timelines.iter().flat_map(|it| self.doubts(it)))
            .collect()
    }

    /// What makes a timeline's newest point or its times less certain.
    pub(super) fn doubts(&self, timeline: &Timeline) -> Vec<String> {
        let stretches = Stretches::of(timeline, self.now);
        let first = timeline.parts().map(|it| it.end).min().unwrap_or(0);
        let steps = stretches.steps_back().filter(|it| it.0 >= first).map(|(index, from, to)| {
            let revision = timeline.revision_before(index).unwrap_or_default();
            format!("in {}, the clock went back from {from} to {to}, near revision {revision}", timeline.name)
        });
        timeline.record_problem.iter().cloned().chain(steps).collect()
    }

    /// The files that a record lists and the destination lacks, and the timelines whose newest point cannot be restored.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (at, timeline) in self.timelines.iter().enumerate() {
            problems.extend(timeline.record.iter().flat_map(|record| audit::losses(timeline, record, 0)));
            let chain = timeline.chain_to(Point::Newest);
            // A timeline that ended before its first backup has lost nothing.
            if chain.as_ref().map_or(at + 1 == self.timelines.len(), |chain| chain.end < timeline.newest_end()) {
                let after =
                    chain.map_or("it has no backup".to_owned(), |it| format!("it ends at revision {}", it.revision));
                problems.push(format!("the newest point of {} cannot be restored: {after}", timeline.name));
            }
        }
        problems
    }

    /// Reads every file, and returns what is wrong with each damaged one. The ranges then leave those out.
    ///
    /// # Errors
    /// Those of the destination and of `scratch`, and if a key is missing.
    pub fn verify(&mut self, scratch: &Path) -> io::Result<Vec<String>> {
        let mut problems: Vec<String> = self.timelines.iter().flat_map(Timeline::damage).collect();
        for at in 0..self.timelines.len() {
            let mut failed = self.read_all(&self.timelines[at], scratch)?;
            if failed.iter().any(|(_, error)| error.kind() == io::ErrorKind::NotFound) {
                let now = Timeline::read(&self.fetcher.destination, self.timelines[at].name.clone())?;
                let kept_from = now.record.as_ref().map(|it| it.kept_from).or(now.backups.first().map(|it| it.end));
                let expired = retention::expired(&self.timelines[at], kept_from.unwrap_or(0));
                failed.retain(|(part, _)| !expired.contains(part));
                expired.iter().for_each(|part| self.timelines[at].remove(part));
                self.timelines[at].record.iter_mut().for_each(|it| it.keep_from(kept_from.unwrap_or(0)));
            }
            for (part, error) in failed {
                problems.push(error.to_string());
                self.timelines[at].remove(&part);
            }
        }
        Ok(problems)
    }

    /// The files that are damaged or gone.
    fn read_all(&self, timeline: &Timeline, scratch: &Path) -> io::Result<Vec<(Part, io::Error)>> {
        let backups = timeline.backups.iter().map(|it| self.fetcher.backup(&timeline.name, it, scratch).err());
        let segments = self.fetcher.segments(&timeline.name, &timeline.segments).map(Result::err);
        let total = timeline.parts().fold(1_u64, |sum, it| sum.saturating_add(it.bytes));
        let (mut failed, mut done, mut reported) = (Vec::new(), 0_u64, Instant::now());
        for (part, error) in timeline.parts().zip(backups.chain(segments)) {
            match error {
                // The leader replaces an empty segment with the next one.
                Some(error) if part.is_empty() && error.kind() == io::ErrorKind::NotFound => {}
                Some(error) if is_damage(&error) => failed.push((*part, error)),
                Some(error) => return Err(error),
                None => {}
            }
            done = done.saturating_add(part.bytes);
            if let Some(progress) = self.fetcher.progress.filter(|_| reported.elapsed() >= PROGRESS_EVERY) {
                progress("verifying a timeline", done.saturating_mul(100) / total);
                reported = Instant::now();
            }
        }
        Ok(failed)
    }
}
