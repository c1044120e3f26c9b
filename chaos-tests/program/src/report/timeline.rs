//! The few records that tell a run's story: the fault's steps, starts and exits, election keys, and each change of token.

use std::collections::{BTreeSet, HashMap};

use serde::Serialize;

use crate::check::Violation;
use crate::history::{Event, Record, shown};
use crate::line::Line;

/// Of the store's and the replicas' entries. The later ones are left out.
const ENTRIES_MAX: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Lane {
    Fault,
    Store,
    Replica,
    Violation,
}

impl Lane {
    pub(super) fn name(self) -> &'static str {
        match self {
            Lane::Fault => "fault",
            Lane::Store => "store",
            Lane::Replica => "program",
            Lane::Violation => "VIOLATION",
        }
    }
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Entry {
    /// When the suite learned of it.
    pub(super) seconds: f64,
    pub(super) lane: Lane,
    pub(super) text: String,
}

pub(super) fn timeline(records: &[Record], violations: &[Violation]) -> Vec<Entry> {
    let (mut terms, mut caching, mut leased) = (BTreeSet::new(), BTreeSet::new(), HashMap::new());
    let (mut entries, mut last_token) = (Vec::new(), None);
    for Record { at, event } in records {
        let (lane, text) = match event {
            Event::Fault(text) => (Lane::Fault, text.clone()),
            _ if entries.len() >= ENTRIES_MAX => continue,
            Event::Started(process) => (Lane::Replica, format!("{process} starts")),
            Event::Exited(process, status) => (Lane::Replica, format!("{process} exits ({status})")),
            Event::Line(process, Line::Act { election, token }) if terms.insert((*process, *token)) => {
                (Lane::Replica, format!("{process} acts as the leader of {election} with token {token}"))
            }
            Event::Line(process, Line::Cache { revision, .. }) if caching.insert(*process) => {
                (Lane::Replica, format!("{process} has a cache, at revision {revision}"))
            }
            Event::Change(change) => {
                let lease = change.put.as_ref().map(|put| put.lease);
                let what = if change.is_candidacy() {
                    leased.insert(&change.key, (change.revision, lease));
                    "is created with a lease".to_owned()
                } else if let Some((token, own)) = leased.get_mut(&change.key)
                    && lease.is_some()
                    && std::mem::replace(own, lease) != lease
                {
                    format!("(token {token}) is overwritten with another lease")
                } else if let Some(token) = change.token().filter(|token| last_token != Some(*token)) {
                    last_token = Some(token);
                    format!("is written with token {token}")
                } else if change.put.is_none()
                    && let Some((token, _)) = leased.remove(&change.key)
                {
                    format!("(token {token}) is deleted")
                } else {
                    continue;
                };
                (Lane::Store, format!("revision {}: {} {what}", change.revision, shown(&change.key)))
            }
            _ => continue,
        };
        entries.push(Entry { seconds: at.as_secs_f64(), lane, text });
    }
    for Violation { at, rule, .. } in violations {
        entries.push(Entry { seconds: at.as_secs_f64(), lane: Lane::Violation, text: rule.name().to_owned() });
    }
    entries.sort_by(|a, b| a.seconds.total_cmp(&b.seconds));
    entries
}
