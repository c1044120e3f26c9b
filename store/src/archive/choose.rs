//! Chooses among an archive's timelines, and explains to the operator why a point is not there.

use std::fmt::Write as _;
use std::io;

use super::catalog::{TIMELINE_PREFIX, Timeline};
use super::locate::{Located, Stretches};
use super::{Archive, NamedPoint, Point, Position, Range, Time, audit};

/// What a timeline's record says about it. Without a record, only the name and `follows` are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimelineInfo {
    /// The name of its directory.
    pub name: String,
    /// The cluster's `--archive-name`, or the names of its members.
    pub cluster: Option<String>,
    /// The point that it was restored or copied from.
    pub parent: Option<String>,
    /// The timeline that had ended when this one began from it. A copy beside a running cluster follows none.
    pub follows: Option<String>,
    /// The member and the machine that wrote it last.
    pub writer: Option<String>,
    /// The number of backups and the seconds that it keeps.
    pub retention: Option<(u64, u64)>,
    /// The public keys of its newest files.
    pub recipients: Vec<String>,
}

impl std::fmt::Display for TimelineInfo {
    /// All but the name. It is empty without a record.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Some((cluster, writer)) = self.cluster.as_ref().zip(self.writer.as_ref()) else { return Ok(()) };
        write!(f, "cluster {}, written by {}", cluster.escape_debug(), writer.escape_debug())?;
        match (&self.parent, &self.follows) {
            (Some(parent), Some(_)) => write!(f, ", the successor of {}", parent.escape_debug()),
            (Some(parent), None) => write!(f, ", a branch from {}", parent.escape_debug()),
            _ => Ok(()),
        }
    }
}

pub(super) fn is_named(timeline: &str, name: &str) -> bool {
    timeline == name || timeline.strip_prefix(TIMELINE_PREFIX) == Some(name)
}

/// Whether `fork` is a copy or a rollback of `parent`'s cluster, and `parent` has more than they share. Either may be the wanted one.
fn has_diverged(fork: &Timeline, parent: &Timeline) -> bool {
    let epoch = |it: &Timeline| it.name.split('-').nth(1).map(str::to_owned);
    let point = fork.record.as_ref().and_then(|it| it.parent.as_ref()?.point.parse::<NamedPoint>().ok());
    let has_more = |point: NamedPoint| point.timeline == parent.name && point.position.entry < parent.newest_end();
    epoch(fork) == epoch(parent) && point.is_some_and(has_more)
}

impl Archive {
    /// In the order of [`Archive::ranges`].
    #[must_use]
    pub fn timelines(&self) -> Vec<TimelineInfo> {
        let info = |timeline: &Timeline| {
            let (name, follows) = (timeline.name.clone(), self.predecessor(timeline).map(|it| it.name.clone()));
            let Some(record) = &timeline.record else {
                return TimelineInfo { name, follows, ..TimelineInfo::default() };
            };
            TimelineInfo {
                name,
                cluster: Some(record.cluster.clone()),
                parent: record.parent.as_ref().map(|it| it.point.clone()),
                follows,
                writer: Some(format!("{} on {}", record.writer.member, record.writer.host)),
                retention: record.retention.map(|it| (it.backups, it.seconds)),
                recipients: record.recipients.clone(),
            }
        };
        self.timelines.iter().map(info).collect()
    }

    fn predecessor(&self, timeline: &Timeline) -> Option<&Timeline> {
        if let Some(parent) = timeline.record.as_ref().and_then(|it| it.parent.as_ref()) {
            let name = parent.point.parse::<NamedPoint>().ok()?.timeline;
            let found = self.timelines.iter().find(|it| it.name == name)?;
            let has_run = found.record.as_ref().zip(parent.generation).is_some_and(|(it, then)| it.generation > then);
            return Some(found).filter(|it| !has_run && it.head().map(|head| head.name()) == parent.last_segment);
        }
        // A restore from a file or by an earlier release names no parent, but it begins at a higher revision.
        let first = timeline.backups.first()?;
        let has_ended =
            |it: &&Timeline| it.parts().all(|part| part.time < first.time && part.revision < first.revision);
        self.timelines
            .iter()
            .filter(|it| it.head().is_some())
            .filter(has_ended)
            .max_by_key(|it| it.head().map(|it| it.time))
    }

    /// Ignores all other timelines.
    ///
    /// # Errors
    /// If there is none of that name.
    pub fn select(&mut self, name: &str) -> io::Result<()> {
        if !self.timelines.iter().any(|it| is_named(&it.name, name)) {
            return Err(self.with_ranges(format!("there is no timeline {name:?}; choose one of these")));
        }
        self.timelines.retain(|it| is_named(&it.name, name));
        Ok(())
    }

    /// Whether a timeline has `point`, or would have it if no file were lost.
    pub(super) fn may_have(&self, timeline: &Timeline, point: Point) -> bool {
        let revisions = || timeline.parts().filter(|it| !it.is_marker()).map(|it| it.revision);
        match point {
            Point::Time(time) => Stretches::of(timeline, self.now).locate(time) != Located::Outside,
            Point::Revision(revision) => {
                let recorded =
                    timeline.record.iter().flat_map(|it| it.backups.iter().map(|it| it.revision).chain([it.revision]));
                let all: Vec<i64> = revisions().chain(recorded).collect();
                all.iter().any(|it| *it <= revision) && all.iter().any(|it| *it >= revision)
            }
            _ => true,
        }
    }

    /// Selects the one timeline that `fits`. If another ran at the same time, it may be the wrong cluster's.
    pub(super) fn choose(&mut self, point: Point, fits: &dyn Fn(&Archive, &Timeline) -> bool) -> io::Result<()> {
        let has_backup = |it: &&Timeline| !it.backups.is_empty();
        let Some(found) = self.timelines.iter().filter(has_backup).find(|it| fits(self, it)) else {
            return Err(self.unreachable(point, &[]));
        };
        let lifetime = |it: &Timeline| it.parts().map(|it| it.time).min().zip(it.parts().map(|it| it.time).max());
        let (first, last) = lifetime(found).unwrap_or_default();
        let is_rival = |other: &Timeline| match lifetime(other) {
            _ if other.name == found.name => false,
            _ if has_diverged(other, found) => true,
            Some((from, to)) if has_backup(&other) => fits(self, other) || (from <= last && first <= to),
            // It has lost its backups, or has ended before its first one.
            times => {
                let has_lost = other.record.as_ref().is_some_and(|it| !it.backups.is_empty());
                (has_lost && (times.is_none() || fits(self, other)))
                    || (point == Point::Newest && times.is_some_and(|it| it.1 > first))
            }
        };
        if self.timelines.iter().any(is_rival) {
            return Err(self.with_ranges("the archive has several timelines; choose one with --timeline".to_owned()));
        }
        let name = found.name.clone();
        self.select(&name)
    }

    /// The last time of each timeline that has only segments, and a sentence about it.
    pub(super) fn without_backup(&self) -> impl Iterator<Item = (Time, String)> {
        self.timelines.iter().filter(|it| it.backups.is_empty()).filter_map(|timeline| {
            let time = timeline.segments.last()?.time;
            Some((time, format!("{} ran until {time}, but has no backup to restore it from", timeline.name)))
        })
    }

    fn with_ranges(&self, mut text: String) -> io::Error {
        for (timeline, info) in self.timelines.iter().zip(self.timelines()) {
            for Range { timeline, first, last, .. } in timeline.ranges() {
                write!(text, "\n  {timeline}: revisions {} to {}, {} to {}", first.0, last.0, first.1, last.1).ok();
            }
            text.extend(info.cluster.is_some().then(|| format!("\n    {} is of {info}", info.name)));
        }
        text.extend(self.without_backup().map(|(_, line)| format!("\n  {line}")));
        io::Error::other(text)
    }

    /// The error for a point without a chain, with the nearest points before and after it.
    pub(super) fn unreachable(&self, point: Point, damage: &[String]) -> io::Error {
        let order = |(revision, time): (i64, Time), end: u64| match point {
            Point::Revision(wanted) => i128::from(revision) - i128::from(wanted),
            Point::Time(wanted) => i128::from(time.0) - i128::from(wanted.0),
            Point::Position(wanted) => {
                2 * (i128::from(end) - i128::from(wanted.entry)) - i128::from(wanted.request.min(1))
            }
            Point::Newest => i128::from(end) - i128::from(u64::MAX),
        };
        let ranges = self.ranges();
        let before = ranges.iter().map(|it| (order(it.last, it.entries.1), it.last, it.entries.1, &it.timeline));
        let after = ranges.iter().map(|it| (order(it.first, it.entries.0), it.first, it.entries.0, &it.timeline));
        let (before, after) = (before.filter(|it| it.0 < 0).max(), after.filter(|it| it.0 > 0).min());
        let is_between = |at| before.map_or(at <= 0, |it| it.0 <= at) && after.is_none_or(|it| at <= it.0);
        let cut = self.timelines.iter().flat_map(|timeline| timeline.cut.iter().zip(timeline.damage()));
        let cut = cut.filter(|(it, _)| is_between(order((it.revision, it.time), it.end))).map(|(_, text)| text);
        let damage: Vec<String> = damage.iter().cloned().chain(cut).collect();
        let mut gaps = self.timelines.iter().flat_map(Timeline::gaps);
        let gap = gaps.find(|gap| before.is_some_and(|(_, last, ..)| last.1 == gap.0));
        let losses = |it: &Timeline| it.record.as_ref().map(|record| audit::losses(it, record, 0)).unwrap_or_default();
        let loss = self.timelines.iter().filter(|it| self.may_have(it, point)).flat_map(losses).last();
        let mut text = match (gap, loss) {
            _ if !damage.is_empty() => format!("{point} cannot be restored: {}", damage.join("; ")),
            (Some((.., gap)), _) => format!("{point} cannot be restored: {gap}, where segments are missing"),
            (None, Some(loss)) => format!("{point} cannot be restored: {loss}"),
            (None, None) => format!("{point} is outside the archive"),
        };
        for (side, nearest) in [("earlier", before), ("later", after)] {
            let Some((_, (revision, time), end, timeline)) = nearest else { continue };
            let named = NamedPoint { timeline: timeline.clone(), position: Position::before(end) };
            write!(text, "\n  the nearest {side} point is revision {revision}, at {time}: --to-point {named}").ok();
        }
        io::Error::other(text)
    }
}
