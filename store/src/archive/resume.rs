//! Finds the timeline that a new leader continues.
//!
//! Its name has the cluster's request epoch, which is random at each founding and restore. Copies and rollbacks of a cluster
//! keep the epoch, so a timeline is continued only if its newest segment is shown to be of this member's history.

use std::io;

use fairlead_destination::Destination;

use super::catalog::{self, Kind, Part, TIMELINE_PREFIX, Timeline};
use super::segment::{Segment, is_damage};
use super::task::{Member, detached};
use crate::log::Entry;
use crate::member::version;
use crate::raft::{Feed, History};

/// Damaged segments at the end of a timeline that are passed over.
const DAMAGED_MAX: usize = 8;

struct Candidate {
    /// Without the segments before its newest backup.
    timeline: Timeline,
    /// The newest intact segment.
    head: Part,
    history: History,
    last_entry: Option<Entry>,
}

/// The timeline, and the segment to continue from if it is not new.
pub(super) async fn find(member: &Member) -> io::Result<(Timeline, Option<Part>)> {
    let (ctx, destination) = (&member.ctx, member.target.destination.clone());
    let epoch = ctx.members.request_epoch().filter(|_| ctx.members.cluster_version() >= version::STAMPS);
    let epoch = epoch.ok_or_else(|| {
        io::Error::other("the archive begins once every member runs this version; upgrade, start or remove the others")
    })?;
    let name = format!("{TIMELINE_PREFIX}{epoch:016x}");
    let prefix = name.clone();
    let candidates = detached(move || {
        let mut candidates = Vec::new();
        for name in destination.directories()?.into_iter().filter(|name| name.starts_with(&prefix)) {
            let timeline = list_recent(&destination, name)?;
            if timeline.parts().next().is_some() {
                candidates.push(Candidate::read(&destination, timeline)?);
            }
        }
        Ok(candidates)
    });
    let candidates = candidates.await?;
    // After the listing, so that nothing in it is ahead of this member unless it is from another history.
    ctx.consensus.read_barrier().await.map_err(|error| io::Error::other(format!("no quorum: {error}")))?;
    let (is_fork, feed) = (!candidates.is_empty(), member.feed.clone());
    let own = candidates.into_iter().flatten().filter(move |candidate| candidate.is_continued_by(&feed));
    if let Some(found) = detached(move || Ok(own.max_by_key(|it| (it.head.end, it.head.time)))).await? {
        return Ok((found.timeline, Some(found.head)));
    }
    if !is_fork {
        return Ok((Timeline { name, ..Timeline::default() }, None));
    }
    tracing::warn!(target: "archive", timeline = name, "this cluster is not known to continue its timeline, as after a rollback or a copy; beginning another");
    Ok((Timeline { name: format!("{name}-{:08x}", rand::random::<u32>()), ..Timeline::default() }, None))
}

fn list_recent(destination: &Destination, name: String) -> io::Result<Timeline> {
    let backups = catalog::list(destination, &name, Kind::Backup, "")?.0;
    let after = backups.last().map(|backup| format!("{:016x}", backup.end)).unwrap_or_default();
    let mut segments = catalog::list(destination, &name, Kind::Segment, &after)?.0;
    if segments.len() < 2 && !after.is_empty() {
        segments = catalog::list(destination, &name, Kind::Segment, "")?.0;
    }
    Ok(Timeline { name, backups, segments, cut: Vec::new() })
}

impl Candidate {
    fn read(destination: &Destination, mut timeline: Timeline) -> io::Result<Option<Candidate>> {
        for _ in 0..=DAMAGED_MAX {
            let Some(&head) = timeline.segments.iter().max_by_key(|it| (it.end, it.time)) else { break };
            match Segment::fetch(destination, &timeline.name, &head) {
                Ok(Segment { history, mut entries, .. }) => {
                    return Ok(Some(Candidate { timeline, head, history, last_entry: entries.pop() }));
                }
                // One that has just been replaced is not found, and the next listing has its successor.
                Err(error) if is_damage(&error) && error.kind() != io::ErrorKind::NotFound => {
                    tracing::warn!(target: "archive", %error, "continuing before a damaged segment");
                    timeline.remove(&head);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    fn is_continued_by(&self, feed: &Feed) -> bool {
        let own = feed.history();
        let differs = |entry: &Entry| {
            feed.read(entry.id.index, entry.id.index + 1, 0).is_ok_and(|own| own.first() != Some(entry))
        };
        self.timeline.parts().all(|part| part.end <= own.applied.index + 1)
            && own.agrees_with(&self.history)
            && feed.forced_at() <= Some(self.history.applied.index)
            && !self.last_entry.as_ref().is_some_and(differs)
    }
}
