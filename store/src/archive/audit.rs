//! Compares a timeline's files with its record.

use super::catalog::Timeline;
use super::record::Record;

/// The entries from `from` to before `to` that are neither in a segment nor in one of `excused`.
pub(super) fn holes(timeline: &Timeline, (from, to): (u64, u64), excused: &[(u64, u64)]) -> Vec<(u64, u64)> {
    let present = timeline.segments.iter().filter(|it| !it.is_empty()).map(|it| (it.first, it.end));
    let mut covered: Vec<(u64, u64)> = present.chain(excused.iter().copied()).chain([(to, u64::MAX)]).collect();
    covered.sort_unstable();
    let (mut next, mut holes) = (from, Vec::new());
    for (first, end) in covered {
        holes.extend((next < first.min(to)).then_some((next, first.min(to))));
        next = next.max(end);
    }
    holes
}

/// A sentence about each backup and each run of segments that should exist and does not. Segments are listed from `listed_from`.
pub(super) fn losses(timeline: &Timeline, record: &Record, listed_from: u64) -> Vec<String> {
    let name = &timeline.name;
    let missing = record.backups.iter().filter(|it| !timeline.backups.iter().any(|file| file.end == it.end));
    let backups = missing.map(|it| {
        format!("the backup of revision {}, {name}/backups/{:016x}-*, is missing or cut", it.revision, it.end)
    });
    let from = record.backups.first().map_or(record.end, |it| it.end).max(listed_from);
    let segments = holes(timeline, (from, record.end), &record.gaps).into_iter().map(|(first, end)| {
        let after = timeline.revision_before(first).map(|it| format!(", after revision {it},")).unwrap_or_default();
        format!("the segments of {name}/changes with entries {first:016x} to {end:016x}{after} are missing or cut")
    });
    backups.chain(segments).collect()
}

#[cfg(test)]
mod tests {
    use super::super::catalog::Kind;
    use super::super::catalog::tests::part;
    use super::*;

    #[test]
    fn only_what_the_record_expects_is_a_loss() {
        let mut timeline = Timeline::default();
        timeline.insert(part(Kind::Backup, 0, 5));
        for (first, end) in [(2, 8), (10, 12), (11, 14), (20, 22), (25, 25)] {
            timeline.insert(part(Kind::Segment, first, end));
        }
        let mut record = Record { end: 25, gaps: vec![(14, 20)], ..Record::default() };
        record.add_backup(5, 5);
        record.add_backup(20, 20);
        assert_eq!(holes(&timeline, (5, 25), &record.gaps), [(8, 10), (22, 25)]);
        let found = losses(&timeline, &record, 0);
        assert!(found.len() == 3 && found[0].contains("revision 20,") && found[1].contains("after revision 8,"));
        assert_eq!(losses(&timeline, &record, 10).len(), 2);
    }
}
