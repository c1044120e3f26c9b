//! A brief look at where an archive's timelines end, for a command that restores from another source.
//!
//! The archive may be as lost as the cluster, so a failure or a silence is only reported.

use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use fairlead_destination::Destination;
use fairlead_store::archive::visit_ends;

use crate::program;

const WAIT_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Ends {
    /// Of all timelines that were read, or 0.
    pub(crate) revision: i64,
    /// The timeline of the recovered cluster, and its last revision.
    own: Option<(String, i64)>,
}

impl Ends {
    /// Prints a warning if it cannot read all timelines.
    pub(crate) fn read(destination: io::Result<Destination>, own: Option<&str>) -> Ends {
        let (mut ends, deadline) = (Ends::default(), Instant::now() + WAIT_MAX);
        let ((sender, receiver), first) = (mpsc::sync_channel(0), own.map(str::to_owned));
        // Nothing joins it, because a hung mount cannot be interrupted.
        std::thread::spawn(move || {
            let mut send = |name: String, revision: i64| drop(sender.send(Ok((name, revision))));
            if let Err(error) = destination.and_then(|it| visit_ends(&it, first.as_deref(), &mut send)) {
                sender.send(Err(error)).ok();
            }
        });
        let failure = loop {
            match receiver.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(Ok((name, revision))) => {
                    ends.revision = ends.revision.max(revision);
                    if Some(name.as_str()) == own {
                        ends.own = Some((name, revision));
                    }
                }
                Ok(Err(error)) => break error.to_string(),
                Err(RecvTimeoutError::Timeout) => break format!("it has taken over {} s", WAIT_MAX.as_secs()),
                Err(RecvTimeoutError::Disconnected) => return ends,
            }
        };
        eprintln!("warning: going on without all of the archive's revisions: {failure}");
        ends
    }

    /// A sentence on whether the archive is a better source than a member at `revision`. `page` says how to restore it.
    pub(crate) fn compare(&self, revision: i64, page: &str) -> String {
        match &self.own {
            Some((timeline, last)) if *last > revision => format!(
                "THE ARCHIVE IS NEWER: {timeline} ends at revision {last}, and this member at {revision}. To keep those \
                 writes, restore that timeline instead; see {page}"
            ),
            Some((timeline, last)) => format!("the archive is not newer: {timeline} ends at revision {last}"),
            None => format!(
                "not compared with an archive. If this cluster has one, run `{} snapshot ls ARCHIVE`; if its timeline ends \
                 above revision {revision}, restore that instead; see {page}",
                program::name()
            ),
        }
    }
}
