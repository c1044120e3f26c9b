//! Each restored member against the history at its point.
//!
//! A time allows every revision from the last that was acknowledged before it, up to the first that was requested after it.
//! Of an extract only the revision is checked here; I-14 compares its keys and events.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use super::{acknowledged_before, noted};
use crate::check::agree::{Agreement, read_agreement};
use crate::check::evidence::{Evidence, Fate, Injected, Mark};
use crate::check::verdict::Findings;
use crate::history::admin::register;
use crate::history::archive::{BUMPED_FROM, LEASES, POINT, Point};
use crate::history::{Answer, MemberStep, Range, Request};
use crate::model::log_facts::LogFacts;

/// Returns what was compared, or as an error what the run has not exercised.
pub(super) fn check(
    evidence: &Evidence<'_>,
    archive: &Injected<'_>,
    findings: &mut Findings,
) -> Result<String, String> {
    evidence.log.unusable.clone().map_or(Ok(()), Err)?;
    let facts = LogFacts::of(&evidence.log.entries.iter().map(|logged| logged.entry).collect::<Vec<_>>());
    let mut revisions = BTreeSet::new();
    let mut times = 0;
    for id in evidence.registers.under(POINT).filter_map(|(id, _)| id.parse::<u64>().ok()) {
        let (noted_at, point) = noted(evidence, &register(POINT, id)).ok_or("a point cannot be read")?;
        let restored = Restored { evidence, id, facts: &facts };
        let ended = restored.steps().rfind(|(_, step)| matches!(step, MemberStep::Ended { .. }));
        let (ended, _) = ended.ok_or_else(|| format!("the restore with {point} did not finish"))?;
        findings.judged();
        if let Err(problem) = restored.check(allowed(evidence, &point)) {
            findings.broken(ended, &[noted_at.line], || format!("member {id}, restored with {point}, {problem}"));
        }
        match point {
            Point::Revision(revision) => revisions.extend((id >= BUMPED_FROM).then_some(revision)),
            Point::Time { .. } => times += 1,
        }
    }
    let count = revisions.len() as i64;
    let inside = revisions.intersection(&facts.inside_entries).count();
    let done = format!("{times} times and {count} revisions were restored, {inside} of them inside a log entry");
    let is_enough = Some(count) >= archive.figure("revisions") && Some(times) >= archive.figure("times") && inside > 0;
    if is_enough { Ok(done) } else { Err(format!("only {done}")) }
}

fn allowed(evidence: &Evidence<'_>, point: &Point) -> RangeInclusive<i64> {
    match point {
        Point::Revision(revision) => *revision..=*revision,
        Point::Time { earliest, latest, .. } => {
            let later = evidence.ops.iter().zip(&evidence.settled.fates).filter_map(|(op, fate)| match fate {
                Fate::At(revision) if op.invoked.at > *latest => Some(revision - 1),
                _ => None,
            });
            acknowledged_before(evidence, *earliest)..=later.min().unwrap_or(evidence.settled.store.revision())
        }
    }
}

struct Restored<'e> {
    evidence: &'e Evidence<'e>,
    id: u64,
    facts: &'e LogFacts,
}

impl Restored<'_> {
    fn steps(&self) -> impl DoubleEndedIterator<Item = (Mark, &MemberStep)> {
        let own = self.evidence.restored.members.iter().filter(|(_, member)| member.id == self.id);
        own.map(|(mark, member)| (*mark, &member.step))
    }

    fn check(&self, allowed: RangeInclusive<i64>) -> Result<(), String> {
        for (_, step) in self.steps() {
            match step {
                MemberStep::Ended { expected: false, status } => return Err(format!("failed: {status}")),
                MemberStep::Status { revision, .. } if !allowed.contains(revision) => {
                    return Err(format!("is at revision {revision}"));
                }
                _ => {}
            }
        }
        if self.id < BUMPED_FROM {
            return Ok(());
        }
        let read = self.evidence.restored.ops.iter().find(|op| op.member == self.id);
        let Some((Request::Range(range), Some((_, response)))) = read.map(|op| (op.request, op.ok())) else {
            return Err("cannot be read".to_owned());
        };
        if range.revision <= self.evidence.settled.store.revision() {
            return Err(format!("serves revision {}, which the old cluster has used", range.revision));
        }
        let request = Request::Range(Range { revision: 0, ..range.clone() });
        let compare = |revision| self.keys(&request, &response.answer, revision).and_then(|()| self.leases(revision));
        let first = *allowed.start();
        let last = *allowed.end();
        let mut later = self.facts.revisions.range(first + 1..).copied().take_while(|revision| *revision <= last);
        match compare(first) {
            Err(how) if first == last => Err(format!("differs from the history at revision {first}: {how}")),
            Err(how) if later.all(|revision| compare(revision).is_err()) => {
                Err(format!("differs from the history at revisions {first} to {last}; at the first: {how}"))
            }
            _ => Ok(()),
        }
    }

    fn keys(&self, request: &Request, answer: &Answer, revision: i64) -> Result<(), String> {
        match read_agreement(&self.evidence.settled, request, revision, answer) {
            Agreement::Differs(how) => Err(how),
            Agreement::Same | Agreement::Excused => Ok(()),
        }
    }

    fn leases(&self, revision: i64) -> Result<(), String> {
        let listed = noted::<BTreeMap<i64, i64>>(self.evidence, &register(LEASES, self.id));
        let (listed_at, listed) = listed.ok_or("its leases were not listed")?;
        for (id, ttl) in &listed {
            if !self
                .facts
                .leases
                .iter()
                .any(|life| (life.id, life.ttl) == (*id, *ttl) && life.during.contains(&revision))
            {
                return Err(format!("it has lease {id} with a TTL of {ttl} s, which did not exist then"));
            }
        }
        // A lease may expire on the restored member, a full TTL after its start.
        let started = self.steps().next().map_or(listed_at, |(mark, _)| mark);
        let seconds = (listed_at.at.saturating_sub(started.at) / 1_000_000_000) as i64;
        let mut due = self.facts.leases.iter().filter(|life| life.throughout.contains(&revision) && life.ttl > seconds);
        due.find(|life| !listed.contains_key(&life.id))
            .map_or(Ok(()), |life| Err(format!("it lacks lease {}", life.id)))
    }
}
