//! The archive has one timeline, from its first reported point to the last write. Only an overflow of the log excuses a gap.
//!
//! A member that installs a snapshot and leads at once also causes a gap. That is not a pass, because the snapshot may itself
//! come from a log that was purged too early.

use std::collections::BTreeSet;

use super::{acknowledged_before, noted};
use crate::check::evidence::{Evidence, Injected, Mark};
use crate::check::verdict::Findings;
use crate::fault::archive::{OUTAGE, UNARCHIVED_MIB_MAX};
use crate::history::archive::{GAPS_REPORTED, Restorable};
use crate::history::{Event, Phase};

/// How long before an outage a write may still be unarchived.
const UNARCHIVED_MS_MAX: u64 = 10_000;

/// An error says what the run has not exercised.
pub(super) fn check(
    evidence: &Evidence<'_>,
    archive: &Injected<'_>,
    mark: Mark,
    ranges: &[Restorable],
    findings: &mut Findings,
) -> Result<(), String> {
    let mut wrong = |problem: String| findings.broken(mark, &[], || format!("the archive {problem}"));
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
        wrong("has nothing to restore".to_owned());
        return Ok(());
    };
    if ranges.iter().any(|range| range.timeline != first.timeline) {
        wrong("has several timelines, but the cluster was never restored".to_owned());
    }
    if let Some(reported) = archive.figure("restorable_revision").filter(|it| *it < first.first_revision) {
        wrong(format!("begins at revision {}, but {reported} was reported as restorable", first.first_revision));
    }
    let written = acknowledged_before(evidence, evidence.phase(Phase::End).unwrap_or(mark).at);
    if last.last_revision < written {
        wrong(format!("ends at revision {}, but {written} was acknowledged", last.last_revision));
    }
    let overflows = |it: &&Injected<'_>| it.kind == OUTAGE && it.figure("flood_mib") > Some(UNARCHIVED_MIB_MAX.into());
    let mut unused: Vec<_> = evidence.faults.iter().filter(overflows).collect();
    let mut gaps = 0;
    let mut doubt = None;
    for pair in ranges.windows(2) {
        let from = pair[0].last_revision;
        let to = pair[1].first_revision;
        match unused.iter().position(|outage| explains(evidence, outage, from)) {
            Some(at) => {
                unused.remove(at);
                gaps += 1;
            }
            None if has_snapshot(evidence, from, to) => {
                doubt = Some(format!("a snapshot install may explain the gap between revisions {from} and {to}"));
            }
            None => wrong(format!("has a gap between revisions {from} and {to} that no fault explains")),
        }
    }
    let reported: u64 = noted(evidence, GAPS_REPORTED).map_or(0, |(_, gaps)| gaps);
    if reported < gaps {
        wrong(format!("has {gaps} gaps, but the members' metrics count {reported}"));
    }
    doubt.or(unused.first().map(|outage| format!("fault {} ({OUTAGE}) caused no gap", outage.id))).map_or(Ok(()), Err)
}

/// Whether a member's log begins anew between two revisions.
fn has_snapshot(evidence: &Evidence<'_>, from: i64, to: i64) -> bool {
    let entry = |event: &Event| if let Event::Entry(entry) = event { Some((entry.member, entry.index)) } else { None };
    let index = |revision| entry(&evidence.history.line(evidence.settled.causes.get(&revision)?.entry?)?.event);
    let (Some((_, from)), Some((_, to))) = (index(from), index(to)) else { return false };
    let held: BTreeSet<_> = evidence.history.records().iter().filter_map(|record| entry(&record.event)).collect();
    held.iter().any(|&(member, index)| index > from && index - 1 <= to && !held.contains(&(member, index - 1)))
}

/// Whether a range that ends at `revision` was cut off by this outage.
fn explains(evidence: &Evidence<'_>, outage: &Injected<'_>, revision: i64) -> bool {
    let began_ms = outage.figure("began_ms").unwrap_or(0).unsigned_abs();
    let archived = acknowledged_before(evidence, began_ms.saturating_sub(UNARCHIVED_MS_MAX).saturating_mul(1_000_000));
    (archived..=acknowledged_before(evidence, outage.healed.map_or(evidence.end, |mark| mark.at))).contains(&revision)
}
