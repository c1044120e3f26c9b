//! I-46: a promoted standby begins with the history's keys at the revision that its promotion names, and that is no older than
//! one which it has served. Afterwards the sites share nothing: no revision and no write.
//!
//! The old site is checked by the other guarantees, to which a write of the standby would be one that nobody has sent.

use std::collections::BTreeSet;

use super::agree::{Agreement, read_agreement};
use super::archive::{acknowledged_before, noted};
use super::evidence::{Evidence, Op};
use super::verdict::{Findings, Verdict};
use crate::history::incident::{KEYS, PROMOTED, PROMOTED_MEMBER, Promoted};
use crate::history::{Answer, Range, Request};

pub(super) fn check(evidence: &Evidence<'_>) -> Verdict {
    let mut findings = Findings::default();
    let Some((mark, promoted)) = noted::<Result<Promoted, String>>(evidence, PROMOTED) else {
        return findings.verdict();
    };
    let ops: Vec<_> = evidence.restored.ops.iter().filter(|op| op.member == PROMOTED_MEMBER).collect();
    findings.judged();
    match promoted.and_then(|promoted| compare(evidence, promoted, &ops).map(|()| promoted)) {
        Err(problem) => findings.broken(mark, &[], || format!("the standby failed: {problem}")),
        Ok(promoted) if acknowledged_before(evidence, ops[0].invoked.at) <= promoted.kept => {
            return Verdict::Unknown { why: "the standby had not fallen behind".to_owned() };
        }
        Ok(_) => {}
    }
    findings.verdict()
}

fn compare(evidence: &Evidence<'_>, promoted: Promoted, ops: &[&Op<'_>]) -> Result<(), String> {
    let Promoted { served, kept, bumped } = promoted;
    if kept < served {
        return Err(format!("it has served revision {served}, and was promoted with {kept}"));
    }
    let mut first = None;
    let mut last = None;
    let mut sent = BTreeSet::new();
    let mut acknowledged = BTreeSet::new();
    for op in ops {
        let response = op.ok().map(|(_, response)| response);
        if let Some(shared) = response.filter(|it| it.revision <= evidence.settled.store.revision()) {
            return Err(format!("it is at revision {}, which the old site has used", shared.revision));
        }
        match (op.request, response.map(|it| &it.answer)) {
            (Request::Put(put), answer) => {
                sent.insert(&put.key);
                acknowledged.extend(answer.map(|_| &put.key));
            }
            (Request::Range(range), Some(answer @ Answer::Range(read))) if range.revision == bumped => {
                let request = Request::Range(Range { revision: 0, ..range.clone() });
                if let Agreement::Differs(how) = read_agreement(&evidence.settled, &request, kept, answer) {
                    return Err(format!("it differs from the history at revision {kept}: {how}"));
                }
                first = Some(read);
            }
            (Request::Range(range), Some(Answer::Range(read))) if range.revision == 0 => last = Some(read),
            (Request::Range(range), Some(_)) => return Err(format!("it serves the old revision {}", range.revision)),
            _ => {}
        }
    }
    let (first, last) = first.zip(last).ok_or("it was not read")?;
    let inherited = first.kvs.iter().map(|it| &it.key).filter(|key| key.starts_with(KEYS));
    acknowledged.extend(inherited.clone());
    sent.extend(inherited);
    let found: BTreeSet<_> = last.kvs.iter().map(|it| &it.key).collect();
    match (acknowledged.difference(&found).next(), found.difference(&sent).next()) {
        (Some(key), _) => Err(format!("it has lost {key:?} since its promotion")),
        (_, Some(key)) => Err(format!("it has {key:?}, which only the old site was sent")),
        (None, None) => Ok(()),
    }
}
