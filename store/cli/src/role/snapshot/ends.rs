//! A brief look at where an archive's timelines end, for a command that restores from another source.
//!
//! The archive may be as lost as the cluster, so a failure or a silence is only reported.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use fairlead_destination::Destination;
use fairlead_store::archive::{End, visit_ends};

use crate::program;

const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Ends {
    /// Of all timelines that were read, or 0.
    pub(crate) revision: i64,
    /// The timeline of the recovered cluster.
    own: Option<End>,
    others: Vec<End>,
}

impl Ends {
    /// Prints a warning if it cannot read all timelines.
    pub(crate) fn read(destination: io::Result<Destination>, own: Option<&str>) -> Ends {
        let (mut ends, deadline) = (Ends::default(), Instant::now() + WAIT_MAX);
        let ((sender, receiver), first) = (mpsc::sync_channel(0), own.map(str::to_owned));
        // Nothing joins it, because a hung mount cannot be interrupted.
        std::thread::spawn(move || {
            let mut send = |end: End| drop(sender.send(Ok(end)));
            if let Err(error) = destination.and_then(|it| visit_ends(&it, first.as_deref(), &mut send)) {
                sender.send(Err(error)).ok();
            }
        });
        let failure = loop {
            match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(Ok(end)) => {
                    ends.revision = ends.revision.max(end.revision);
                    if Some(end.timeline.as_str()) == own { ends.own = Some(end) } else { ends.others.push(end) }
                }
                Ok(Err(error)) => break error.to_string(),
                Err(RecvTimeoutError::Timeout) => break format!("it has taken over {} s", WAIT_MAX.as_secs()),
                Err(RecvTimeoutError::Disconnected) => return ends,
            }
        };
        eprintln!("warning: going on without all of the archive's revisions: {failure}");
        ends
    }

    /// The timeline that ends highest among the own one and those that have continued it.
    fn newest(&self) -> Option<&End> {
        let (mut family, mut rest) = (vec![self.own.as_ref()?], Vec::from_iter(&self.others));
        while let Some(at) =
            rest.iter().position(|it| family.iter().any(|known| it.parent.as_ref() == Some(&known.timeline)))
        {
            family.push(rest.swap_remove(at));
        }
        family.into_iter().rev().max_by_key(|it| it.revision)
    }

    /// Whether the archive has changes of keys that a member with `revision` lacks.
    pub(crate) fn is_newer_than(&self, revision: i64) -> bool {
        self.newest().is_some_and(|end| end.revision > revision)
    }

    /// A sentence on whether the archive is a better source than a member with `revision` and `entries`. `page` says how to restore it.
    pub(crate) fn compare(&self, revision: i64, entries: u64, page: &str) -> String {
        match self.newest() {
            Some(End { timeline, revision: last, .. }) if *last > revision => format!(
                "THE ARCHIVE IS NEWER: {timeline} ends at revision {last}, and this member at {revision}. To keep those \
                 writes, restore that timeline instead; see {page}"
            ),
            Some(End { timeline, entries: archived, .. }) if *archived > entries => format!(
                "THE ARCHIVE MAY BE NEWER: {timeline} has no newer keys, but {} more log entries, which may change users, \
                 roles or leases. To keep those, restore that timeline instead; see {page}",
                archived - entries
            ),
            Some(End { timeline, revision: last, .. }) => {
                format!("the archive is not newer: {timeline} ends at revision {last}")
            }
            None => format!(
                "not compared with an archive. If this cluster has one, run `{} snapshot ls ARCHIVE`; if its timeline ends \
                 above revision {revision}, restore that instead; see {page}",
                program::name()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(timeline: &str, parent: Option<&str>, revision: i64, entries: u64) -> End {
        let mut end = End::default();
        (end.timeline, end.parent, end.revision, end.entries) =
            (timeline.to_owned(), parent.map(str::to_owned), revision, entries);
        end
    }

    #[test]
    fn further_entries_and_a_successor_are_newer_and_a_neighbour_is_not() {
        let compare =
            |entries, others| Ends { revision: 0, own: Some(end("own", None, 5, 20)), others }.compare(5, entries, "");
        assert!(compare(20, vec![end("neighbour", None, 9, 90)]).starts_with("the archive is not newer: own "));
        assert!(compare(16, Vec::new()).contains("own has no newer keys, but 4 more log entries"));
        let successors = vec![end("third", Some("second"), 7, 30), end("second", Some("own"), 5, 25)];
        assert!(compare(20, successors).starts_with("THE ARCHIVE IS NEWER: third ends at revision 7"));
    }
}
