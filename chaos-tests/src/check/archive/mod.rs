//! I-42: the archive covers the run, and a restore to a point in it has exactly the history's keys and leases there.
//!
//! The verdict is unknown unless the log is complete, the planned points were restored, and one was inside a log entry.

#[cfg(test)]
mod archive_test;
mod points;
mod ranges;

use serde::de::DeserializeOwned;

use super::evidence::{Evidence, Mark};
use super::verdict::{Findings, Verdict};
use crate::fault::archive::ARCHIVE;
use crate::history::archive::{LISTING, Listing};

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    let Some(fault) = evidence.faults.iter().find(|fault| fault.kind == ARCHIVE) else { return findings.verdict() };
    let checked = match noted::<Result<Listing, String>>(evidence, LISTING) {
        None => Err("the archive was not listed".to_owned()),
        Some((mark, Err(error))) => {
            findings.broken(mark, &[], || format!("the archive cannot be listed: {error}"));
            return findings.verdict();
        }
        Some((mark, Ok(listing))) => {
            let ranges = ranges::check(evidence, fault, mark, &listing.ranges, &mut findings);
            ranges.and(points::check(evidence, fault, &mut findings))
        }
    };
    match checked {
        Err(why) if findings.clean() => Verdict::Unknown { why },
        checked => findings.verdict_with(checked.ok()),
    }
}

/// The last value of a register.
pub(super) fn noted<T: DeserializeOwned>(evidence: &Evidence<'_>, register: &str) -> Option<(Mark, T)> {
    let write = evidence.registers.under(register).find(|(rest, _)| rest.is_empty())?.1.last()?;
    Some((write.invoked, serde_json::from_str(write.value?).ok()?))
}

/// The highest revision that a response showed before a time.
pub(super) fn acknowledged_before(evidence: &Evidence<'_>, at: u64) -> i64 {
    let responses = evidence.ops.iter().filter_map(|op| op.ok()).filter(|(mark, _)| mark.at < at);
    responses.map(|(_, response)| response.revision).max().unwrap_or(0)
}
