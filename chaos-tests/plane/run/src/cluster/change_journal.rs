//! Reads the apiservers' change journal at the end of a run, for the guarantee `writes-are-journaled`.

use std::time::{SystemTime, UNIX_EPOCH};

use fairlead_journal::{GapReason, PATH, Page, Query};
use fairlead_plane_history::ChangeJournal;

use super::Cluster;
use crate::Error;
use crate::error::During as _;

/// The most entries of each query, so that all fit into one record. Older entries count as expired.
const ENTRIES_MAX: usize = 50_000;

impl Cluster {
    /// The merged journal, from the first apiserver. `None` if the apiservers have none.
    pub(crate) async fn change_journal(&self) -> Result<Option<ChangeJournal>, Error> {
        let apiservers = self.apiservers();
        if !apiservers[0].flags.iter().any(|flag| flag.starts_with("--journal-dir")) {
            return Ok(None);
        }
        let mut journal = ChangeJournal { at: self.recorder().now(), ..ChangeJournal::default() };
        let origin = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64 - journal.at;
        let time = |micros: u64| micros.saturating_mul(1_000).saturating_sub(origin);
        for resource in ["", "leases.coordination.k8s.io", "events"] {
            let (mut query, limit) = (Query::default(), journal.entries.len() + ENTRIES_MAX);
            let gaps = if resource.is_empty() { &mut journal.gaps } else { &mut journal.routine_gaps };
            query.resource = resource.to_owned();
            loop {
                let body = self.admin().get_raw(PATH.to_owned(), query.encode(), "application/json").await;
                let page: Page = serde_json::from_slice(&body.during("read the change journal")?)
                    .during("decode the change journal")?;
                journal
                    .entries
                    .extend(page.entries.into_iter().map(|entry| (entry.revision, entry.name, time(entry.time))));
                for gap in page.gaps {
                    let owner =
                        apiservers.iter().find(|each| each.address().is_some_and(|it| it.to_string() == gap.apiserver));
                    // Only the gap of expired entries starts at 0.
                    let since = time(gap.since).max(u64::from(gap.reason != GapReason::Expired));
                    gaps.extend(owner.map(|owner| (owner.name().to_owned(), since, time(gap.until))));
                }
                query.before = page.next;
                if page.next == 0 {
                    break;
                }
                if journal.entries.len() >= limit {
                    gaps.extend(apiservers.iter().map(|each| (each.name().to_owned(), 0, time(page.next))));
                    break;
                }
            }
        }
        Ok(Some(journal))
    }
}
