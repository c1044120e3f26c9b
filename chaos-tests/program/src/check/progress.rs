//! Progress: what the program has to show after a fault. The run waits for the same predicate that is checked here.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Rule, Violation};
use crate::history::{Act, DATA, Event, Record, acts, cache_revision, caches, changes, replica_name};

const STALLED: &str = "A call without a deadline, a loop that ends at its first error, a client that uses only one endpoint, \
    an election key without a lease, or a key of a failed campaign whose lease is still renewed.";
const STALE: &str =
    "The watch ended, and was not opened again. After a compaction, list again and watch from the list's revision.";
const UNAWARE: &str = "The leader does not notice that its lease or its key is gone. Stop its work when the session ends, or when \
    a fenced write fails.";

/// One act or write may have been in flight during the fault, so it takes two to show progress.
#[derive(Clone, Debug)]
pub(crate) enum Demand {
    /// One process reports two acts, from the record with this index on.
    Acts { since: usize },
    /// The program writes twice after this revision.
    Writes { after: i64 },
    /// Some cache passes this revision.
    AnyCache { after: i64 },
    /// A replica acts with a later token.
    Successor { election: String, token: i64 },
    /// The cache of this replica reaches this revision.
    Cache { replica: usize, revision: i64 },
    /// There has been no act with this token, whose key is gone, for the time `quiet`.
    Stops { election: String, token: i64, quiet: Duration },
}

impl Demand {
    pub(crate) fn is_met(&self, records: &[Record]) -> bool {
        match self {
            Demand::Acts { since } => {
                let mut seen = BTreeSet::new();
                acts(&records[*since..]).any(|act| !seen.insert(act.process))
            }
            Demand::Writes { after } => {
                let later = changes(records).rev().take_while(|(_, change)| change.revision > *after);
                let mut revisions = later.filter(|(_, change)| change.is_work()).map(|(_, change)| change.revision);
                revisions.next().is_some_and(|last| revisions.any(|revision| revision != last))
            }
            Demand::AnyCache { after } => caches(records).any(|cache| cache.revision > *after),
            Demand::Successor { election, token } => {
                acts(records).any(|act| act.election == election && act.token > *token)
            }
            Demand::Cache { replica, revision } => cache_revision(records, *replica) >= Some(*revision),
            Demand::Stops { election, token, quiet } => {
                // The suite's own writes keep the last record recent.
                let now = records.last().map_or(Duration::ZERO, |record| record.at);
                last_act(records, election, *token).is_none_or(|act| act.at + *quiet <= now)
            }
        }
    }

    /// What is missing while it is not met.
    pub(crate) fn shortfall(&self, records: &[Record]) -> String {
        match self {
            Demand::Acts { .. } => "no replica went on acting as the leader".to_owned(),
            Demand::Writes { .. } => "no replica went on writing to the store".to_owned(),
            Demand::AnyCache { after } => format!("no cache got beyond revision {after}"),
            Demand::Successor { election, token } => format!("no replica took over {election} from token {token}"),
            Demand::Cache { replica, revision } => match cache_revision(records, *replica) {
                Some(reached) => format!(
                    "the cache of {} stayed at revision {reached}, although {DATA} changed at revision {revision}",
                    replica_name(*replica)
                ),
                None => format!("{} reported no cache", replica_name(*replica)),
            },
            Demand::Stops { election, token, .. } => {
                let who = last_act(records, election, *token).map(|act| act.process.to_string()).unwrap_or_default();
                format!("{who} never stopped acting as the leader of {election} with token {token}, whose key is gone")
            }
        }
    }
}

fn last_act<'h>(records: &'h [Record], election: &str, token: i64) -> Option<Act<'h>> {
    acts(records).rfind(|act| act.election == election && act.token == token)
}

pub(super) fn count(records: &[Record]) -> usize {
    records.iter().filter(|record| matches!(record.event, Event::Due { .. })).count()
}

pub(super) fn check(records: &[Record]) -> Option<Violation> {
    records.iter().enumerate().find_map(|(index, record)| {
        let (Event::Due { demand, after, idle }, before) = (&record.event, &records[..index]) else { return None };
        if demand.is_met(before) {
            return None;
        }
        let (rule, cause) = match demand {
            Demand::Cache { .. } | Demand::AnyCache { .. } => (Rule::Cache, STALE),
            Demand::Stops { .. } => (Rule::Election, UNAWARE),
            _ => (Rule::Progress, STALLED),
        };
        let what =
            format!("After {after}, {}. The program was idle for {} s.", demand.shortfall(before), idle.as_secs());
        Some(Violation { rule, at: record.at, what, likely_cause: Some(cause) })
    })
}
