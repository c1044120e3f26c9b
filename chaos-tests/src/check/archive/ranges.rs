//! The archive has one timeline, from its first reported point to the last write. Only an overflow of the log excuses a gap.

use super::{acknowledged_before, noted};
use crate::check::evidence::{Evidence, Injected, Mark};
use crate::check::verdict::Findings;
use crate::fault::archive::{OUTAGE, UNARCHIVED_MIB_MAX};
use crate::history::Phase;
use crate::history::archive::{GAPS_REPORTED, Restorable};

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
    for pair in ranges.windows(2) {
        let (from, to) = (pair[0].last_revision, pair[1].first_revision);
        match unused.iter().position(|outage| explains(evidence, outage, from)) {
            Some(at) => _ = unused.remove(at),
            None => wrong(format!("has a gap between revisions {from} and {to} that no fault explains")),
        }
    }
    let (gaps, reported) = (ranges.len() - 1, noted(evidence, GAPS_REPORTED).map_or(0, |(_, gaps)| gaps));
    if reported < gaps {
        wrong(format!("has {gaps} gaps, but the members' metrics count {reported}"));
    }
    unused.first().map_or(Ok(()), |outage| Err(format!("fault {} ({OUTAGE}) caused no gap", outage.id)))
}

/// Whether a range that ends at `revision` was cut off by this outage.
fn explains(evidence: &Evidence<'_>, outage: &Injected<'_>, revision: i64) -> bool {
    let began_ms = outage.figure("began_ms").unwrap_or(0).unsigned_abs();
    let archived = acknowledged_before(evidence, began_ms.saturating_sub(UNARCHIVED_MS_MAX).saturating_mul(1_000_000));
    (archived..=acknowledged_before(evidence, outage.healed.map_or(evidence.end, |mark| mark.at))).contains(&revision)
}
