//! I-30 on an external store: the keys of an abandoned lease are deleted within the bound after its TTL, in fault-free time.
//!
//! Only a request proves that a lease is late: a linearizable read that returns one of its keys, or a read or write at a
//! revision before their deletion. So a slow watch is not taken for a late expiry.
//!
//! The TTL is the requested one, or the smallest that the store granted in the run if that is larger. A new leader starts it
//! again and adds an election timeout, which is less than etcd's smallest TTL.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{FaultFreeClock, SECOND, seconds};
use crate::check::evidence::{Evidence, Mark, Op};
use crate::check::lease::{ends, sightings};
use crate::check::verdict::{Findings, Verdict};
use crate::external::Sample;
use crate::history::{Answer, Phase, Request};

/// What is known of a lease that was granted.
struct Lease<'e, 'h> {
    /// Nanoseconds.
    ttl: u64,
    /// The end of the grant or of the last renewal, whatever its outcome.
    renewed: Mark,
    /// The last request that proves that the lease existed when the request was sent.
    witness: Option<&'e Op<'h>>,
    /// When a client first saw the revision that deleted its keys.
    deleted: Option<Mark>,
    may_be_revoked: bool,
}

impl Lease<'_, '_> {
    /// How long after its TTL it expired.
    fn expiry(&self) -> Option<Duration> {
        let deleted = self.deleted.filter(|_| !self.may_be_revoked)?;
        Some(Duration::from_nanos(deleted.at.saturating_sub(self.renewed.at.saturating_add(self.ttl))))
    }

    /// Whether the final reads returned one of its keys.
    fn has_outlived(&self, evidence: &Evidence<'_>) -> bool {
        let witness = self.witness.filter(|_| self.deleted.is_none());
        let end = evidence.phase(Phase::End);
        witness.zip(end).is_some_and(|(witness, end)| witness.invoked > end)
    }
}

pub(super) fn check(evidence: &Evidence<'_>, calm: &FaultFreeClock, bound: u64) -> Verdict {
    let mut findings = Findings::default();
    let leases = leases(evidence);
    let elections = elections(evidence);
    for (id, lease) in &leases {
        let Some(witness) = lease.witness else { continue };
        let elected = elections[..elections.partition_point(|at| *at <= witness.shown_at().at)].last();
        let (since, ttl) = match elected.filter(|at| **at > lease.renewed.at) {
            Some(elected) => (*elected, lease.ttl.saturating_mul(2)),
            None => (lease.renewed.at, lease.ttl),
        };
        if calm.between(since, witness.invoked.at) > ttl.saturating_add(bound) {
            findings.broken(witness.shown_at(), &[lease.renewed.line, witness.invoked.line], || {
                format!(
                    "lease {id} still existed {} after its last renewal, but its TTL is {}, and it has to expire within {} more",
                    seconds(witness.invoked.at - lease.renewed.at),
                    seconds(lease.ttl),
                    seconds(bound)
                )
            });
        } else if lease.expiry().is_some() {
            findings.judged();
        }
    }
    let why = match leases.iter().find(|(_, lease)| lease.has_outlived(evidence)) {
        _ if !findings.clean() => return findings.verdict(),
        Some((id, lease)) => format!(
            "not checked: lease {id}, with a TTL of {}, had neither expired nor become overdue when the run ended",
            seconds(lease.ttl)
        ),
        None if leases.values().any(|lease| lease.expiry().is_some()) => return findings.verdict(),
        None => "not checked: no abandoned lease was seen to expire".to_owned(),
    };
    Verdict::Unknown { why }
}

/// The time from the end of each abandoned lease's TTL to its expiry, faults included, and each lease that outlived the run.
pub(super) fn samples(evidence: &Evidence<'_>) -> Vec<Sample> {
    let sample = |lease: &Lease<'_, '_>| {
        lease.expiry().map(Sample::Succeeded).or(lease.has_outlived(evidence).then_some(Sample::Unanswered))
    };
    leases(evidence).values().filter_map(sample).collect()
}

/// When each higher term was first seen.
fn elections(evidence: &Evidence<'_>) -> Vec<u64> {
    let mut terms: Vec<_> = evidence.ops.iter().filter_map(Op::ok).map(|(mark, it)| (mark.at, it.term)).collect();
    terms.sort_unstable();
    terms.dedup_by(|next, kept| next.1 <= kept.1);
    terms.into_iter().skip(1).map(|(at, _)| at).collect()
}

fn leases<'e, 'h>(evidence: &'e Evidence<'h>) -> BTreeMap<i64, Lease<'e, 'h>> {
    let granted = |op: &Op<'_>| match &op.ok()?.1.answer {
        Answer::Granted(granted) => Some(granted.ttl),
        _ => None,
    };
    let ttl_min = evidence.ops.iter().filter_map(granted).min().unwrap_or(0);
    let mut leases = BTreeMap::new();
    // Linearizable requests with their revisions.
    let mut ordered: Vec<(i64, &Op<'_>)> = Vec::new();
    for op in &evidence.ops {
        match (op.request, op.ok()) {
            (Request::Grant(grant), Some((renewed, _))) => {
                let ttl = grant.ttl.max(ttl_min).unsigned_abs().saturating_mul(SECOND);
                leases.insert(grant.lease, Lease { ttl, renewed, witness: None, deleted: None, may_be_revoked: false });
            }
            (Request::KeepAlive(renewal), _) => {
                leases.entry(renewal.lease).and_modify(|lease| lease.renewed = op.shown_at());
            }
            (Request::Revoke(revoke), _) if op.refused().is_none() => {
                leases.entry(revoke.lease).and_modify(|lease| lease.may_be_revoked = true);
            }
            (_, Some((_, response))) if op.is_linearizable_read() || response.answer.changed_keys() => {
                ordered.push((response.revision, op));
                for kv in response.answer.shown().into_iter().filter(|kv| evidence.settled.leased.contains(&kv.key)) {
                    leases.entry(kv.lease).and_modify(|lease| lease.witness = Some(op));
                }
            }
            _ => {}
        }
    }
    ordered.sort_by_key(|(revision, op)| (*revision, op.invoked));
    let sightings = sightings(evidence);
    for end in ends(evidence) {
        let Some(lease) = leases.get_mut(&end.lease) else { continue };
        let before = ordered[..ordered.partition_point(|(revision, _)| *revision < end.revision)].last();
        lease.witness = before.map(|(_, op)| *op).into_iter().chain(lease.witness).max_by_key(|op| op.invoked);
        let seen = sightings.partition_point(|(_, revision)| *revision < end.revision);
        lease.deleted = sightings.get(seen).map(|(mark, _)| *mark);
    }
    leases
}
